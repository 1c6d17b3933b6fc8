package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// model records the acknowledged statements and what docs/internals/pipes.md promises about them. It does not
// model incarnations or retirements. It only decides which statements may explain a missing value
// and which forbid a present one. Everything else must be equal in all clusters.
type model struct {
	writes  []*write // indexed by value
	changes []*change
	// settled lists the moments at which every cluster had received all statements.
	settled []uint64
	// firstPipes lists the moments at which a cluster without pipes got one.
	firstPipes []event
	// joins lists both ends of every pipe that has existed.
	joins []join
	// disturbed is true once a cluster has lost entries or a pipe was removed.
	disturbed bool
	// writer is the only cluster that has taken statements, not counting "harm" steps on sinks. It is
	// nil before the first statement and once mixed is set.
	writer *cluster
	// mixed is true once several clusters have taken statements, the writer has lost entries, or a
	// pipe was removed. A one-way sink may then differ from its source.
	mixed bool

	// expired holds the series that have expired in any cluster, which removes their tags there.
	expired map[table]bool

	offers     []offer
	deliveries map[delivery]bool
}

// wrote records that a cluster has taken a statement.
func (m *model) wrote(c *cluster) {
	if m.writer != nil && m.writer != c {
		m.mix()
	} else if !m.mixed {
		m.writer = c
	}
}

func (m *model) mix() { m.writer, m.mixed = nil, true }

type version struct {
	timestamp hlc.Timestamp
	origin    id.Cluster
}

func (v version) newerThan(o version) bool {
	return cmp.Or(cmp.Compare(v.timestamp, o.timestamp), cmp.Compare(v.origin, o.origin)) > 0
}

func (v version) String() string { return v.timestamp.Time().Sub(epoch).String() }

// event is a statement that was acknowledged.
type event struct {
	cluster *cluster
	began   uint64 // from world.nextSerial
	ended   uint64 // the last serial when it returned; above began if another step was interleaved
	version
	lost bool // its cluster has lost it; it may still have reached others
}

// join is the creation of a pipe, for one of its clusters.
type join struct {
	cluster *cluster
	serial  uint64
	at      hlc.Timestamp // by the source's clock; for the source itself, later than all statements
}

// table is a plain table, or a child of a super table.
type table struct{ name, stable string }

func tableOf(t *catalog.Table) table {
	if t.Stable == nil {
		return table{name: t.Name}
	}
	return table{t.Name, t.Stable.Name}
}

// schemaOwner returns the name of the table or super table that defines the columns of t.
func (t table) schemaOwner() string { return cmp.Or(t.stable, t.name) }

// tagTime is the time in the place of a tag.
const tagTime = math.MaxInt64

// place identifies a cell. With an empty field it identifies the row itself.
type place struct {
	table
	time  int64
	field string
}

func (p place) String() string {
	if p.time == tagTime {
		return fmt.Sprintf("tag %s.%s", p.name, p.field)
	}
	return fmt.Sprintf("%s.%s[%d]", p.name, p.field, p.time%10000)
}

// write is one written value. Its cluster is nil if it was not acknowledged.
type write struct {
	event
	place
	value int
	with  valueSet // the values in its table just after the write
}

// valueSet is a set of values.
type valueSet map[int]bool

func (s valueSet) intersects(o valueSet) bool {
	for value := range s {
		if o[value] {
			return true
		}
	}
	return false
}

func (x *write) String() string {
	return fmt.Sprintf("%s = %d of %v at %s", x.place, x.value, x.cluster, x.version)
}

type changeKind uint8

const (
	created changeKind = iota // a table, a super table or a field
	deleted
	droppedTable
	droppedStable
	droppedField
	renamed
	undropped
	purged
)

// change is a statement other than a write, at one vgroup.
type change struct {
	event
	kind changeKind
	table
	span      block.Range
	field, to string
	number    uint64 // of the statement, if it is about a super table; the same in all vgroups
	// seen holds the table's values before a DROP or DELETE, or after an UNDROP. For a dropped field
	// it holds only the values of that field.
	seen    valueSet
	final   bool // it is a PURGE, or a DROP without a grace period
	binding bool // its cluster has had outgoing pipes ever since
	private bool // its cluster had never been part of a pipe
	chosen  bool // it is an UNDROP, and the cluster has dropped several tables of that name
}

// draft collects the values of a statement under construction.
type draft struct {
	m *model
	table
	writes []*write
}

func (m *model) draft(t table) *draft { return &draft{m: m, table: t} }

// value returns a value that was never written before. A string has the column's maximum length.
func (d *draft) value(time int64, c col.Column) col.Value {
	x := &write{place: place{d.table, time, c.Name}, value: len(d.m.writes)}
	d.writes, d.m.writes = append(d.writes, x), append(d.m.writes, x)
	if c.Type == col.TypeVarchar {
		return col.Value{Type: c.Type, Text: fmt.Sprintf("%0*d", c.Length, x.value)}
	}
	return col.Value{Type: c.Type, Int: int64(x.value)}
}

func (d *draft) end(e event, refusal error) {
	if refusal != nil || len(d.writes) == 0 {
		return
	}
	with := e.cluster.groupOf(d.name).values(d.name, "")
	if !with[d.writes[0].value] { // an interleaved statement has replaced the table
		with = nil
	}
	for _, x := range d.writes {
		x.event, x.with = e, with
	}
}

// created records that a statement has created a child table.
func (m *model) created(e event, name string) {
	m.changes = append(m.changes, &change{event: e, kind: created, table: table{name: name}})
}

// lose records that a cluster has rolled back to the serial number seq.
func (m *model) lose(c *cluster, seq uint64) {
	for _, x := range m.writes {
		x.lost = x.lost || x.cluster == c && x.began > seq
	}
	for _, x := range m.changes {
		x.lost = x.lost || x.cluster == c && x.began > seq
	}
	m.settled = slices.DeleteFunc(m.settled, func(at uint64) bool { return at > seq })
	clear(m.deliveries)
	if m.disconnect(c); m.writer == c {
		m.mix()
	}
}

// disconnect records that a cluster may have fewer pipes than its logs indicate. Without any pipe
// it forgets all drops.
func (m *model) disconnect(c *cluster) {
	if m.disturbed = true; len(c.pipes) == 0 {
		for _, x := range m.changes {
			x.binding = false
		}
	}
}

// before reports whether the cluster of b had certainly received a when b began.
func (m *model) before(a, b event) bool {
	return a.began < b.began && !a.lost &&
		(a.cluster == b.cluster || slices.ContainsFunc(m.settled, func(at uint64) bool { return a.began < at && at < b.began }))
}

func (m *model) any(is func(*change) bool) bool { return slices.ContainsFunc(m.changes, is) }

// names returns the names that the field of a value may have by now.
func (m *model) names(x *write) []string {
	names := []string{x.field}
	for i := 0; i < len(names); i++ {
		for _, c := range m.changes {
			if c.kind != renamed || c.name != x.schemaOwner() {
				continue
			}
			if c.field == names[i] && !slices.Contains(names, c.to) {
				names = append(names, c.to)
			}
			if c.to == names[i] && !slices.Contains(names, c.field) { // an older statement may undo the rename
				names = append(names, c.field)
			}
		}
	}
	return names
}

// drops reports whether a change is a DROP of the table of a value, or of its super table.
func (c *change) drops(x *write) bool {
	return c.kind == droppedTable && c.table == x.table || c.kind == droppedStable && c.name == x.stable
}

// deletes reports whether a change is a DELETE whose range and version cover a value.
func (c *change) deletes(x *write) bool {
	return c.kind == deleted && c.table == x.table && c.span.From <= x.time && x.time < c.span.To && !x.newerThan(c.version)
}

// refersTo reports whether a change names the table of a value, or its super table.
func (c *change) refersTo(x *write) bool { return c.name == x.name || c.name == x.stable }

func (c *change) createsTable() bool { return c.kind == created && c.field == "" }

func (m *model) concurrent(a, b event) bool { return !m.before(a, b) && !m.before(b, a) }

// mayRemove reports whether a change explains that a value is not in a cluster.
func (m *model) mayRemove(c *change, x *write, in *cluster) bool {
	switch {
	case c.private && c.cluster != x.cluster, in == x.cluster && m.precedesJoin(c, x):
		return false
	case c.kind == droppedField:
		return c.name == x.schemaOwner() && slices.Contains(m.names(x), c.field) && (!m.outlives(x, c) || m.crossed(c) || m.delayed(c, x))
	case c.drops(x):
		return !m.outlives(x, c) && !m.any(func(u *change) bool { return m.undoes(u, c, x) && u.cluster.reaches(in, x.time) })
	}
	return c.deletes(x)
}

// precedesJoin reports whether a change of another cluster and a value both precede all pipes of the value's
// cluster. The change must then not remove the value there (P11).
func (m *model) precedesJoin(c *change, x *write) bool {
	return c.cluster != x.cluster && !slices.ContainsFunc(m.joins, func(j join) bool {
		return j.cluster == x.cluster && (j.serial <= max(c.ended, x.ended) || j.at <= c.timestamp)
	})
}

// outlives reports whether a value was written after a DROP, to a new table or field of that name.
func (m *model) outlives(x *write, c *change) bool {
	return m.before(c.event, x.event) && (c.binding || c.private)
}

// undoes reports whether an UNDROP must bring back a value that a DROP has hidden. The
// undropping cluster need not have had the value, as long as the cluster that wrote it kept its copy.
func (m *model) undoes(u, drop *change, x *write) bool {
	if u.kind != undropped || u.name != drop.name || u.lost || !drop.binding && !drop.private || !m.before(drop.event, u.event) {
		return false
	}
	return u.seen[x.value] || drop.binding && u.seen.intersects(x.with) && m.revives(u, x.cluster, x, x.event) && !m.choseOlderCopy(u, x, x.event)
}

// choseOlderCopy reports whether an UNDROP may have restored another copy of a value's table than the
// one that its own cluster changed in an event. An earlier DROP leaves such a copy in the trash if
// the table lives on: because the DROP was local, or because of a concurrent CREATE.
func (m *model) choseOlderCopy(u *change, x *write, changed event) bool {
	return u.chosen && u.cluster == changed.cluster && m.any(func(earlier *change) bool {
		return earlier.drops(x) && earlier.began < changed.began && (!earlier.binding || m.any(func(o *change) bool {
			return o.name == earlier.name && o.createsTable() && m.concurrent(o.event, earlier.event)
		}))
	})
}

// choseUnmergedCopy reports whether, after a DELETE, another cluster undropped an older copy that
// still had the value. Such a copy stays in the trash if its name is in use when an UNDROP arrives,
// and a DELETE in the merged table does not change it. See the limits in docs/internals/pipes.md.
func (m *model) choseUnmergedCopy(deletion *change, x *write) bool {
	return m.merged(x.name) && m.any(func(u *change) bool {
		return u.kind == undropped && u.name == x.name && u.chosen && u.cluster != deletion.cluster && u.seen[x.value] && u.began > deletion.began
	})
}

// droppedSameName reports whether a cluster has permanently dropped or purged a table with the
// given name since the serial number after.
func (m *model) droppedSameName(c *cluster, name string, after int64) bool {
	return m.any(func(o *change) bool { return o.cluster == c && o.name == name && o.final && o.began > uint64(after) })
}

// merged reports whether two tables of a name may have become one while a copy of either stayed in a
// trash. Such a copy has values in common with the merged table, and yet is another table.
func (m *model) merged(name string) bool {
	return m.any(func(a *change) bool {
		return a.name == name && a.createsTable() && m.any(func(b *change) bool {
			return b.name == name && b.kind == undropped && m.concurrent(a.event, b.event)
		})
	})
}

// revives reports whether an UNDROP is certain to make a cluster show the copy of a value's table
// that it had at an event. The copy must not have been purged, nor its name reused by a CREATE or
// by the UNDROP of another table. See the limits in docs/internals/pipes.md.
func (m *model) revives(u *change, at *cluster, x *write, had event) bool {
	ambiguous := u.chosen && m.merged(u.name)
	return u.cluster.reaches(at, tagTime) && !m.disturbed && !ambiguous && !m.any(func(o *change) bool {
		sameName := o.chosen && o.name == u.name && o.cluster != u.cluster && at != u.cluster && m.concurrent(o.event, u.event)
		return o.refersTo(x) && !m.before(o.event, had) && o.began != had.began && (o.final && o.cluster == at || o.createsTable() || sameName)
	})
}

// crossed reports whether a field may have got a name in one cluster while a change dropped that
// name in another. See the limits in docs/internals/pipes.md.
func (m *model) crossed(c *change) bool {
	return m.any(func(r *change) bool {
		return r.kind == renamed && r.name == c.name && r.to == c.field && m.concurrent(r.event, c.event)
	})
}

// forbids reports whether a value must be gone wherever a change has arrived.
func (m *model) forbids(c *change, x *write) bool {
	if !c.binding || c.lost {
		return false
	}
	switch {
	case c.drops(x):
		return (c.seen[x.value] || c.seen.intersects(x.with) && !m.before(c.event, x.event)) && !m.mayReturn(c, x) && !m.precedesRelay(c)
	case c.deletes(x):
		return x.time != tagTime && (c.seen[x.value] || m.sameTable(c, x)) && !m.mayBeLost(c, x) && !m.choseUnmergedCopy(c, x)
	case c.kind == droppedField && c.seen[x.value]:
		return !m.mayBeLost(c, x) && !m.precedesRelay(c) && !m.any(func(o *change) bool {
			local := o.kind == renamed && (!o.binding || o.lost) // the other clusters keep the field under its former name
			return o.name == c.name && (local || (o.kind == created || o.kind == renamed) && m.concurrent(o.event, c.event))
		})
	}
	return false
}

// precedesRelay reports whether a name was dropped and used again before a relay got its first pipe
// to a third cluster. The drop is local at the relay, which may therefore ship the new table or
// field without it. See "Shared and local removals" in docs/internals/pipes.md.
func (m *model) precedesRelay(drop *change) bool {
	return slices.ContainsFunc(m.firstPipes, func(first event) bool {
		relay := first.cluster
		if relay == drop.cluster || first.began < drop.began || m.before(drop.event, first) ||
			!slices.ContainsFunc(relay.pipes, func(p *pipe) bool { return p.sink != drop.cluster }) {
			return false
		}
		return m.any(func(o *change) bool {
			reuses := o.kind == created && o.field == drop.field || o.kind == renamed && o.to == drop.field
			return o.name == drop.name && reuses && drop.began < o.began
		})
	})
}

// sameTable reports whether a DELETE certainly refers to the table of a value that it has not seen.
func (m *model) sameTable(c *change, x *write) bool {
	return c.seen.intersects(x.with) || !m.any(func(d *change) bool {
		return d.drops(x) && (!m.before(d.event, c.event) || !m.before(d.event, x.event))
	})
}

// mayReturn reports whether a value may be visible in spite of a DROP of its table: another cluster
// created that table concurrently, or an UNDROP may have restored it.
func (m *model) mayReturn(drop *change, x *write) bool {
	return m.any(func(o *change) bool {
		switch {
		case !o.refersTo(x) || m.before(o.event, drop.event):
			return false
		case o.name != drop.name && drop.kind == droppedTable && !m.createdTwice(drop.name):
			return false // UNDROP STABLE does not undo the DROP of a child
		case !m.before(drop.event, o.event):
			return o.kind == undropped || o.createsTable() && o.name == drop.name
		}
		return o.kind == undropped && !m.otherTable(o, x)
	})
}

// createdTwice reports whether a name may have belonged to several tables.
func (m *model) createdTwice(name string) bool {
	is := func(c *change) bool { return c.name == name && (c.createsTable() || c.kind == undropped) }
	first := slices.IndexFunc(m.changes, is)
	return slices.ContainsFunc(m.changes[first+1:], is)
}

// otherTable reports whether an UNDROP certainly restored a table other than that of a value.
func (m *model) otherTable(u *change, x *write) bool {
	separates := func(d *change, first, second *write) bool {
		return d.name == u.name && d.drops(first) && d.binding && m.before(first.event, d.event) && m.completedBefore(d, second) &&
			!m.any(func(o *change) bool {
				between := !m.before(o.event, d.event) && (!m.before(second.event, o.event) || o.began <= second.ended)
				return o.name == d.name && (o.kind == undropped && between || o.createsTable() && m.concurrent(o.event, d.event))
			})
	}
	for value := range u.seen {
		y := m.writes[value]
		if y.cluster == nil || !m.any(func(d *change) bool { return separates(d, x, y) || separates(d, y, x) }) {
			return false
		}
	}
	return len(u.seen) > 0
}

// completedBefore reports whether a DROP preceded a write. A DROP STABLE reaches the vgroups one
// by one, and those that it has not reached yet still accept writes to the old table.
func (m *model) completedBefore(drop *change, x *write) bool {
	return m.before(drop.event, x.event) && !m.any(func(o *change) bool {
		return drop.kind == droppedStable && o.kind == droppedStable && o.cluster == drop.cluster && o.number == drop.number && o.seen[x.value]
	})
}

// overtakes reports whether a DROP may have hidden the table of a value before a change of that
// table had reached all clusters. The change then waits in the trash.
func (m *model) overtakes(drop, c *change, x *write) bool {
	shipped := slices.ContainsFunc(m.settled, func(at uint64) bool { return c.began < at && at < drop.began })
	return drop.drops(x) && !shipped && (!m.before(drop.event, c.event) || drop.cluster != c.cluster)
}

// delayed reports whether a change may have waited in the trash until an UNDROP in another cluster,
// and reached the cluster of a value only after that value was written. The change's own cluster
// can lack it only in another table of that name, which a third cluster has merged with the changed one.
func (m *model) delayed(c *change, x *write) bool {
	return (x.cluster != c.cluster || m.merged(c.name)) && m.any(func(d *change) bool { return m.overtakes(d, c, x) }) && m.any(func(u *change) bool {
		return u.kind == undropped && u.refersTo(x) && !m.before(u.event, c.event) && !m.before(x.event, u.event) &&
			!slices.ContainsFunc(m.settled, func(at uint64) bool { return u.began < at && at < x.began })
	})
}

// mayBeLost reports whether a DELETE or a DROP of a field may have stayed in the trash while
// another cluster's copy of the table became visible.
func (m *model) mayBeLost(c *change, x *write) bool {
	return m.any(func(d *change) bool {
		return m.overtakes(d, c, x) && m.any(func(o *change) bool {
			return o.refersTo(x) && (o.createsTable() && m.concurrent(o.event, d.event) ||
				o.kind == undropped && !m.before(o.event, c.event) && m.choseOlderCopy(o, x, c.event) ||
				o.kind == undropped && (o.cluster != c.cluster || o.lost) && !m.before(o.event, c.event) && !m.revives(o, c.cluster, x, c.event))
		})
	})
}
