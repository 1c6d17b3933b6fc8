package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// model is what clients were told, and what follows from that by docs/pipes.md. It knows no states,
// floors or retirements: only which statement may explain that a value is gone, and which forbids that
// it is there. What lies between has only to be equal in all clusters.
type model struct {
	writes  []*write // by their values, which are numbers
	changes []*change
	// settled is the moments at which every cluster had heard of all that was done.
	settled []uint64
	// disturbed says that a cluster has lost entries, or that a pipe was removed.
	disturbed bool

	offers     []offer
	deliveries map[delivery]bool
}

type version struct {
	stamp  hlc.Stamp
	origin id.Cluster
}

func (v version) above(o version) bool {
	return cmp.Or(cmp.Compare(v.stamp, o.stamp), cmp.Compare(v.origin, o.origin)) > 0
}

func (v version) String() string { return v.stamp.Time().Sub(epoch).String() }

// event is a statement that was acknowledged.
type event struct {
	cluster *cluster
	began   uint64 // a world.number
	version
	lost bool // by its cluster: it may have reached others, or not
}

// table is a plain table, or a child of a super table.
type table struct{ name, under string }

func tableOf(t *vnode.Table) table {
	if t.Stable == nil {
		return table{name: t.Name}
	}
	return table{t.Name, t.Stable.Name}
}

// definer is the name under which its columns are defined.
func (t table) definer() string { return cmp.Or(t.under, t.name) }

// tagTime stands for the timestamp in the place of a tag.
const tagTime = math.MaxInt64

// place is where a value stands. Without a field it is the row itself.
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

// write is one value. Without a cluster it was not acknowledged.
type write struct {
	event
	place
	value int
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
)

// change is any other statement, at one vgroup.
type change struct {
	event
	kind changeKind
	table
	span      vnode.Range
	field, to string
	seen      map[int]bool // the values that it has dropped there, or brought back
	binding   bool         // pipes have left its cluster ever since
	private   bool         // its cluster had never been joined
}

// draft is the values of a statement that is being made.
type draft struct {
	m *model
	table
	writes []*write
}

func (m *model) draft(t table) *draft { return &draft{m: m, table: t} }

// value is one that was never written before. A text is as long as it may be.
func (d *draft) value(time int64, c sql.Column) sql.Value {
	x := &write{place: place{d.table, time, c.Name}, value: len(d.m.writes)}
	d.writes, d.m.writes = append(d.writes, x), append(d.m.writes, x)
	if c.Type == sql.TypeVarchar {
		return sql.Value{Type: c.Type, Text: fmt.Sprintf("%0*d", c.Length, x.value)}
	}
	return sql.Value{Type: c.Type, Int: int64(x.value)}
}

func (d *draft) end(e event, refusal error) {
	for _, x := range d.writes {
		if refusal == nil {
			x.event = e
		}
	}
}

// lose notes that a cluster has gone back to a moment.
func (m *model) lose(c *cluster, moment uint64) {
	for _, x := range m.writes {
		x.lost = x.lost || x.cluster == c && x.began > moment
	}
	for _, x := range m.changes {
		x.lost = x.lost || x.cluster == c && x.began > moment
	}
	m.settled = slices.DeleteFunc(m.settled, func(at uint64) bool { return at > moment })
	clear(m.deliveries)
	m.part(c)
}

// part notes that a cluster may have fewer pipes than its logs say. With the last one it forgets all drops.
func (m *model) part(c *cluster) {
	if m.disturbed = true; len(c.pipes) == 0 {
		for _, x := range m.changes {
			x.binding = false
		}
	}
}

// before reports whether the cluster of b had surely heard of a.
func (m *model) before(a, b event) bool {
	return a.began < b.began && !a.lost &&
		(a.cluster == b.cluster || slices.ContainsFunc(m.settled, func(at uint64) bool { return a.began < at && at < b.began }))
}

func (m *model) any(is func(*change) bool) bool { return slices.ContainsFunc(m.changes, is) }

// names is those that the field of a value may have by now.
func (m *model) names(x *write) []string {
	names := []string{x.field}
	for i := 0; i < len(names); i++ {
		for _, c := range m.changes {
			if c.kind != renamed || c.name != x.definer() {
				continue
			}
			if c.field == names[i] && !slices.Contains(names, c.to) {
				names = append(names, c.to)
			}
			if c.to == names[i] && !slices.Contains(names, c.field) { // an older statement may overrule it
				names = append(names, c.field)
			}
		}
	}
	return names
}

// erases reports whether a change is a DELETE or DROP TABLE that means a value.
func (c *change) erases(x *write) bool {
	return (c.kind == droppedTable || c.kind == deleted && c.span.From <= x.time && x.time < c.span.To) &&
		c.table == x.table && !x.above(c.version)
}

// mayRemove reports whether a change explains that a value is not in a cluster.
func (m *model) mayRemove(c *change, x *write, in *cluster) bool {
	switch {
	case c.private && c.cluster != x.cluster:
		return false
	case c.kind == droppedField:
		return c.name == x.definer() && slices.Contains(m.names(x), c.field) && (!m.outlives(x, c) || m.crossed(c) || m.returned(x, c))
	case c.kind == undropped: // of a namesake it keeps the rows only
		return x.time == tagTime && (c.name == x.name || c.name == x.under) && !x.above(c.version) && !c.seen[x.value]
	case c.kind == deleted:
		return c.erases(x)
	case c.erases(x), c.kind == droppedStable && c.name == x.under && !m.outlives(x, c):
		return !m.any(func(u *change) bool {
			return u.kind == undropped && u.name == c.name && u.seen[x.value] && !u.lost && (c.binding || c.private) &&
				m.before(c.event, u.event) && u.cluster.reaches(in, x.time)
		})
	}
	return false
}

// outlives reports whether a value was written to a namesake of what a change has dropped.
func (m *model) outlives(x *write, c *change) bool {
	return m.before(c.event, x.event) && (c.binding || c.private)
}

// returned reports whether a value was written to the very field that a change had dropped: its table was
// dropped, too, and has come back from a cluster that had not heard of the change. A limit in docs/pipes.md.
func (m *model) returned(x *write, c *change) bool {
	between := func(after, o *change) bool { return o.name == c.name && after.began < o.began && o.began < x.began }
	return m.any(func(drop *change) bool {
		return (drop.kind == droppedTable || drop.kind == droppedStable) && between(c, drop) && !m.any(func(own *change) bool {
			return (own.kind == undropped || own.kind == created && cmp.Or(own.field, c.field) == c.field) && own.cluster == x.cluster && between(drop, own)
		})
	})
}

// crossed reports whether a field may have got a name elsewhere while a change dropped that name.
func (m *model) crossed(c *change) bool {
	return m.any(func(r *change) bool {
		return r.kind == renamed && r.name == c.name && r.to == c.field && !m.before(r.event, c.event) && !m.before(c.event, r.event)
	})
}

// forbids reports whether a value must be gone wherever a change has come.
func (m *model) forbids(c *change, x *write) bool {
	byVersion := c.erases(x) && x.time != tagTime // a table that outlives its drop keeps its tags
	if !c.binding || c.lost || !byVersion && (c.kind == undropped || !c.seen[x.value]) {
		return false
	}
	return !m.any(func(o *change) bool { // a cause to return
		if o == c || o.name != x.name && o.name != x.under || m.before(o.event, c.event) {
			return false
		}
		switch o.kind {
		case undropped:
			return true
		case created, renamed:
			return !byVersion && !m.before(c.event, o.event)
		case droppedStable, droppedTable: // what it drops can't tell of the change, and may live on elsewhere
			return c.kind == droppedField || c.kind == deleted && o.kind == droppedStable
		}
		return false
	})
}
