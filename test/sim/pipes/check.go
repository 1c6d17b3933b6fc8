package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// contents is what clients see in a vgroup or a cluster.
type contents struct {
	tables   map[table]string // the sorted fields of each table and super table
	values   map[place]int    // excludes NULL
	checksum delta.Summary    // set only for a cluster
}

func newContents() contents { return contents{tables: map[table]string{}, values: map[place]int{}} }

func fieldsOf(s *catalog.Schema) (list []string) {
	for _, c := range slices.Concat(s.All(), s.Tags()) {
		list = append(list, sql.Declare(c))
	}
	return list
}

// read adds the contents of a replica.
func (c contents) read(v *replica) contents {
	define := func(t table, s *catalog.Schema) {
		c.tables[t] = strings.Join(slices.Sorted(slices.Values(fieldsOf(s))), ", ")
	}
	for _, s := range v.Stables() {
		define(table{name: s.Name}, s.Schema())
	}
	for _, t := range v.Tables() {
		define(tableOf(t), t.Schema())
		c.tables[tableOf(t)] += sql.TTLClause(t.TTL.Days)
		c.readTable(v, t)
	}
	return c
}

// readTable adds the tags and rows of a table.
func (c contents) readTable(v *replica, t *catalog.Table) {
	for i, value := range t.Tags() {
		c.put(place{tableOf(t), tagTime, t.Schema().Tags()[i].Name}, value)
	}
	q := scan.Query{Name: t.Name, Tables: []*catalog.Table{t}}
	for _, column := range t.Schema().Live() {
		q.Columns = append(q.Columns, column.Name)
	}
	check(v.Visit(ctx, q, scan.Visitor{Rows: func(rows *col.Rows) error {
		for i, ts := range rows.Timestamps {
			c.values[place{tableOf(t), ts, ""}] = -1
			for j := range rows.Columns {
				c.put(place{tableOf(t), ts, rows.Columns[j].Name}, rows.Columns[j].Value(i))
			}
		}
		return nil
	}}))
}

func (c contents) put(at place, v col.Value) {
	if v.Type == col.TypeVarchar {
		c.values[at] = must(strconv.Atoi(v.Text))
	} else if !v.IsNull() {
		c.values[at] = int(v.Int)
	}
}

func (c contents) places() []place {
	return slices.SortedFunc(maps.Keys(c.values), func(a, b place) int {
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.time, b.time), cmp.Compare(a.field, b.field))
	})
}

// values returns the values of a table or super table in a vgroup. If field is not empty, it
// returns those that appear in that field and in no other.
func (g *group) values(name, field string) valueSet {
	found, elsewhere, has := valueSet{}, valueSet{}, newContents()
	for _, t := range g.master.Tables() {
		if x := tableOf(t); x.name == name || x.stable == name {
			has.readTable(g.master, t)
		}
	}
	for at, value := range has.values {
		switch {
		case at.field == "":
		case field == "" || at.field == field:
			found[value] = true
		default: // concurrent RENAMEs leave a value under two names
			elsewhere[value] = true
		}
	}
	maps.DeleteFunc(found, func(value int, _ bool) bool { return elsewhere[value] })
	return found
}

func (c *cluster) keeps(time int64) bool { return time >= c.Now().Add(-c.keep).UnixMilli() }

// reaches reports whether pipes lead from c to another cluster, with time within the KEEP of every
// cluster on the path.
func (c *cluster) reaches(to *cluster, time int64) bool {
	return c.keeps(time) && to.keeps(time) && (c == to || slices.ContainsFunc(c.pipes, func(p *pipe) bool {
		return p.sink == to || p.sink.keeps(time) && p.sink.pipeTo(to) != nil
	}))
}

func (c *cluster) joinedWith(o *cluster, time int64) bool {
	return c.reaches(o, time) && o.reaches(c, time)
}

// mirrors reports whether two clusters must have the same data at a timestamp: they are connected
// in both directions, or both receive everything from the only cluster that takes statements.
func (c *cluster) mirrors(o *cluster, time int64) bool {
	writer := c.w.model.writer
	return c.joinedWith(o, time) || writer != nil && writer.reaches(c, time) && writer.reaches(o, time)
}

// check checks all clusters. The streams must be quiescent.
func (w *world) check() {
	all, connected := map[*cluster]contents{}, true
	for _, c := range w.clusters {
		all[c] = c.checkGroups()
		w.tracef("%s has %v %v", c, all[c].tables, all[c].values)
	}
	for _, c := range w.clusters {
		c.checkPresent(all[c])
		c.checkAbsent(all[c])
		for _, o := range w.clusters {
			if connected = connected && c.joinedWith(o, tagTime); c != o && c.mirrors(o, tagTime) {
				c.checkEqual(o, w.model.withoutExpired(all[c]), w.model.withoutExpired(all[o]))
			}
		}
	}
	if connected {
		w.model.settled = append(w.model.settled, w.nextSerial())
	}
}

// checkGroups checks the internal consistency of a cluster and returns its contents.
func (c *cluster) checkGroups() contents {
	all := newContents()
	for _, g := range c.groups {
		all.read(g.master)
		all.checksum.Add(g.checksum(g.master))
		if a, b := c.groups[0].stables(), g.stables(); a != b {
			c.w.failf("vgroups", "%s has the super tables %s, and %s has %s", c.groups[0], a, g, b)
		}
		if after, held := g.master.LogPin(); held != (len(c.pipes) > 0) || held && after < g.last() {
			c.w.failf("P8", "%s has %d pipes, all in sync, but pins its log after %d of %d", g, len(c.pipes), after, g.last())
		}
	}
	return all
}

// checkReplicas checks at the end of a run that the two replicas of each vgroup are equal.
func (w *world) checkReplicas() {
	defer w.recoverPanic()
	for _, c := range w.clusters {
		for _, g := range c.groups {
			if a, b := g.state(g.master), g.state(g.follower()); a != b {
				w.failf("replicas", "the replicas of %s differ: %s and %s", g, a, b)
			}
		}
	}
}

func (g *group) state(r *replica) string {
	latest, _ := r.LastPipeEntry()
	retained, _ := r.LogPin()
	counts := uint64(0)
	for _, checkpoint := range r.StreamCheckpoints() {
		counts += checkpoint.Count + uint64(checkpoint.Index)
	}
	return fmt.Sprintf("%x %x %d %d %d %d", must(r.Digest(ctx)).Sum, g.checksum(r), len(r.Trashed()), latest, retained, counts)
}

func (g *group) stables() string {
	var list []string
	for _, s := range g.master.Stables() {
		list = append(list, fmt.Sprint(s.Name, fieldsOf(s.Schema())))
	}
	return fmt.Sprint(list)
}

func (g *group) checksum(r *replica) (sum delta.Summary) {
	for at := (delta.Cursor{}); !at.End; {
		sum.Add(must(delta.Summarize(ctx, r, &at, block.Range{From: timeOf(oldSlots), To: math.MaxInt64}, 2000, func(name string) bool { return g.c.groupOf(name) == g })))
	}
	return sum
}

// checkPresent checks that every value was acknowledged for the cell that holds it, and that no
// removed value has reappeared without cause.
func (c *cluster) checkPresent(has contents) {
	m := &c.w.model
	for _, at := range has.places() {
		if at.field == "" {
			continue
		}
		x := m.writes[has.values[at]]
		if x.cluster == nil || x.table != at.table || x.time != at.time || !slices.Contains(m.names(x), at.field) {
			c.w.failf("P1", "%s has %s = %d, which was never acknowledged for that cell", c, at, x.value)
			return
		}
		for _, by := range m.changes {
			if m.forbids(by, x) && by.cluster.reaches(c, x.time) && by.cluster.reaches(x.cluster, x.time) {
				c.w.failf("P7", "%s has %s, which %s has removed at %s", c, x, by.cluster, by.version)
			}
		}
	}
}

// checkAbsent checks that a value is missing only because of a newer value, a DELETE or a DROP.
func (c *cluster) checkAbsent(has contents) {
	m := &c.w.model
	for _, x := range m.writes {
		if x.cluster == nil || x.lost || !c.mustHave(x) {
			continue
		}
		if x.time == tagTime && m.expired[x.table] {
			continue
		}
		present := slices.ContainsFunc(m.names(x), func(field string) bool {
			value, ok := has.values[place{x.table, x.time, field}]
			return ok && !x.newerThan(m.writes[value].version)
		})
		c.had[x.value] = present
		if !present && !m.explains(x, c) {
			c.w.failf("P4", "%s lacks %s", c, x)
		}
	}
}

// explains reports whether x, or a value that replaced it, may have been removed.
func (m *model) explains(x *write, in *cluster) bool {
	removed := func(x *write) bool { return m.any(func(by *change) bool { return m.mayRemove(by, x, in) }) }
	return removed(x) || slices.ContainsFunc(m.writes, func(o *write) bool {
		return o.time == x.time && o.table == x.table && o.newerThan(x.version) && slices.Contains(m.names(x), o.field) && removed(o) &&
			(o.cluster == x.cluster || !m.any(func(by *change) bool { return by.private && m.mayRemove(by, o, in) }))
	})
}

// checkEqual checks that two clusters converge after receiving the same data in different orders.
func (c *cluster) checkEqual(o *cluster, own, theirs contents) {
	if !maps.Equal(own.tables, theirs.tables) {
		c.w.failf("P2", "%s has the tables %v, and %s has %v", c, own.tables, o, theirs.tables)
	}
	for _, at := range own.places() {
		if value, ok := theirs.values[at]; (!ok || value != own.values[at]) && c.mirrors(o, at.time) {
			c.w.failf("P2", "%s has %s = %d, but %s does not", c, at, own.values[at], o)
		}
	}
	if c.name > o.name && own.checksum != theirs.checksum {
		c.w.failf("P10", "%s has the checksum %+v, and %s has %+v", c, own.checksum, o, theirs.checksum)
	}
}
