package query

import (
	"fmt"
	"iter"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file merges the schemas of the members of a pattern. Columns and tags are matched by name, and
// have their greatest length. Where members disagree on a type, the majority decides. The others have a
// conflict, which fails only a query that reads that column of that member. So one site cannot break
// the queries of the other columns, and WHERE can exclude it.

// majority finds the value that more than half of the votes have, or else any of them, in constant
// space (Boyer and Moore, "MJRTY: A Fast Majority Vote Algorithm").
type majority[T comparable] struct {
	winner T
	lead   int
}

func (m *majority[T]) vote(v T) {
	if m.lead == 0 {
		m.winner = v
	}
	if v == m.winner {
		m.lead++
	} else {
		m.lead--
	}
}

// columnForm is what the members must agree on for a name.
type columnForm struct {
	col.Type
	isTag bool
}

func (f columnForm) String() string {
	if f.isTag {
		return "a tag of type " + f.Type.String()
	}
	return "a column of type " + f.Type.String()
}

// timeForm is what the members must agree on for their first column.
type timeForm struct {
	name      string
	precision col.Precision
}

func (f timeForm) String() string { return fmt.Sprintf("%s with precision %s", f.name, f.precision) }

func (m *member) timeForm() timeForm { return timeForm{m.Columns[0].Name, m.db.Options.TimeUnit()} }

// forms iterates over the columns and tags of m, without the timestamp. It omits those with the name of a
// pseudo column, so that no site can pose as another one, and those with the name of the merged timestamp.
func (m *member) forms(timeName string) iter.Seq2[col.Column, columnForm] {
	return func(yield func(col.Column, columnForm) bool) {
		for i, list := range [][]col.Column{m.Columns[1:], m.Tags} {
			for _, c := range list {
				reserved := c.Name == sql.DatabaseColumn || c.Name == "tbname" || c.Name == timeName
				if !reserved && !yield(c, columnForm{c.Type, i == 1}) {
					return
				}
			}
		}
	}
}

// mergedColumn is a column or tag while the schemas are merged.
type mergedColumn struct {
	name   string
	form   majority[columnForm]
	length int
}

// mergeMembers returns the merged schema and precision of at least one member, and sets the members' conflicts.
// Columns and tags are in the order of their first appearance.
func mergeMembers(memory *alloc.Allocator, members []*member) (route.Schema, col.Precision) {
	var times majority[timeForm]
	for _, m := range members {
		times.vote(m.timeForm())
	}
	time := times.winner

	var columns []mergedColumn
	indexes := map[string]int{}
	for _, m := range members {
		for c, form := range m.forms(time.name) {
			if _, ok := indexes[c.Name]; !ok {
				alloc.Put(memory, indexes, c.Name, len(columns))
				columns = alloc.Append(memory, columns, mergedColumn{name: c.Name})
			}
			columns[indexes[c.Name]].form.vote(form)
		}
	}

	// The winners are known only after all members have voted, so a second pass finds the conflicts and lengths.
	merged := route.Schema{Merged: true, Columns: []col.Column{members[0].Columns[0]}}
	merged.Columns[0].Name = time.name
	for _, m := range members {
		merged.Super = merged.Super || m.Super
		if m.timeForm() != time {
			m.addConflict(memory, time.name, "the timestamp", m.timeForm(), time)
		}
		for c, form := range m.forms(time.name) {
			if u := &columns[indexes[c.Name]]; form == u.form.winner {
				u.length = max(u.length, c.Length)
			} else {
				m.addConflict(memory, c.Name, c.Name, form, u.form.winner)
			}
		}
	}

	for _, u := range columns {
		c := col.Column{Name: u.name, Type: u.form.winner.Type, Length: u.length}
		if u.form.winner.isTag {
			merged.Tags = alloc.Append(memory, merged.Tags, c)
		} else {
			merged.Columns = alloc.Append(memory, merged.Columns, c)
		}
	}
	return merged, time.precision
}

func (m *member) addConflict(memory *alloc.Allocator, column, subject string, own, others fmt.Stringer) {
	if m.conflicts == nil {
		m.conflicts = map[string]string{}
	}
	text := fmt.Sprintf("%s is %s in database %s, but %s in others", subject, own, m.db.Name, others)
	memory.Charge(int64(len(text)))
	alloc.Put(memory, m.conflicts, column, text)
}

// checkConflicts returns an error if m has a conflict in one of the columns or tags of used.
func (m *member) checkConflicts(used *route.Schema) error {
	if m.conflicts == nil {
		return nil
	}
	for _, c := range slices.Concat(used.Columns, used.Tags) {
		if conflict, ok := m.conflicts[c.Name]; ok {
			return &sql.Error{Code: errcode.ValueType, Text: fmt.Sprintf(
				"Invalid value type: %s: add WHERE dbname <> %s, and query %s separately", conflict, text(m.db.Name).SQL(), m.Name)}
		}
	}
	return nil
}

// usedPart returns the timestamp of a merged schema, and the columns and tags that a fragment names.
func usedPart(memory *alloc.Allocator, merged route.Schema, fragment *sql.Select) *route.Schema {
	names := map[string]bool{merged.Columns[0].Name: true}
	fragment.Exprs(func(e sql.Expr) {
		sql.Walk(e, func(e sql.Expr) bool {
			if ref, ok := e.(*sql.Ref); ok {
				alloc.Put(memory, names, ref.Name, true)
			}
			return true
		})
	})
	named := func(all []col.Column) (used []col.Column) {
		for _, c := range all {
			if names[c.Name] {
				used = alloc.Append(memory, used, c)
			}
		}
		return used
	}
	return &route.Schema{Merged: true, Super: merged.Super, Columns: named(merged.Columns), Tags: named(merged.Tags)}
}
