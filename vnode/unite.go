package vnode

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// ConflictError reports that two clusters have definitions of one name that cannot be merged.
type ConflictError struct {
	Table        string // or super table
	Why          string // the cause and the remedy
	Source, Sink string // the definitions
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s is %s at the source and %s at the sink: %s", e.Table, e.Source, e.Sink, e.Why)
}

// text formats the columns and tags as in a CREATE statement.
func (s *Schema) text() string {
	list := func(columns []sql.Column) string {
		words := make([]string, len(columns))
		for i, c := range columns {
			words[i] = c.String()
		}
		return "(" + strings.Join(words, ", ") + ")"
	}
	if len(s.tags) == 0 {
		return list(s.all)
	}
	return list(s.all) + " TAGS " + list(s.tags)
}

// union is the result of merging two definitions of a table.
type union struct {
	next *Schema // nil if the local schema does not change
	// resync is set if clusters may have stored earlier rows under different columns. The
	// pipes then compare all rows.
	resync bool
}

// unite merges another cluster's schema into s. It returns a *ConflictError if that is impossible.
//
// Invariant: the set of fields does not depend on the order in which schemas are merged. Only
// their positions in the table do.
func (s *Schema) unite(table string, theirs *Schema) (union, error) {
	own, retired := s.fields(), s.naming.retired.with(theirs.naming.retired)
	kept, brought := retired.resolve(own), retired.resolve(theirs.fields())
	all, why := uniteFields(kept, brought)
	newlyRetired := len(retired) > len(s.naming.retired)
	merged := s.incarnation.merge(theirs.incarnation)
	if why == "" && slices.Equal(all, own) && !newlyRetired && merged == s.incarnation {
		return union{}, nil
	}
	next := s.withFields(all)
	next.incarnation, next.naming.retired = merged, retired
	switch {
	case why != "":
	case len(next.Live()) == 0, len(next.tags) == 0 && len(s.tags) > 0:
		why = "each has dropped what the other has left; ADD a column or tag on either side"
	case !next.withinLimits():
		why = "together they are more than a table can have; " + ErrTableLimit.Error()
	default:
		resync := newlyRetired && !s.naming.retired.onlyDropsFollow(theirs.naming.retired, kept)
		return union{next, resync || slices.ContainsFunc(brought, retired.withheld)}, nil
	}
	return union{}, &ConflictError{Table: table, Why: why, Source: theirs.text(), Sink: s.text()}
}

// uniteFields returns the local fields, followed by the remote ones with new names. If the two
// lists conflict, it returns own and the reason.
func uniteFields(own, brought []field) (all []field, why string) {
	all, places := slices.Clone(own), placesOf(own)
	for _, f := range brought {
		switch i, known := places[f.Name]; {
		case f.Name == "":
		case !known && f.role == roleTime:
			return own, "the timestamps have different names; RENAME COLUMN on one side (the schema owner) makes them equal"
		case !known:
			all = append(all, f)
		case !all[i].like(f):
			return own, f.Name + " has two types; RENAME it on one side (the schema owner), and both are kept"
		default:
			all[i].incarnation = all[i].merge(f.incarnation)
			all[i].span = 0 // only UNDROP needs it, and a field cannot be undropped
			if widens(all[i].Column, f.Column) {
				all[i].Column = f.Column
			}
		}
	}
	return all, ""
}

func placesOf(fields []field) map[string]int {
	places := make(map[string]int, len(fields))
	for i, f := range fields {
		places[f.Name] = i
	}
	return places
}

// withFields returns a copy of s with other fields. The first of them replace the existing
// fields, in order, and one without a name drops its field. The rest are added.
func (s *Schema) withFields(fields []field) *Schema {
	next := *s
	next.Time, next.Columns, next.tags, next.vacant = fields[0].Column, slices.Clone(s.Columns), nil, slices.Clone(s.vacant)
	next.naming.later = nil
	live := s.liveColumns()
	for i, f := range fields {
		next.naming.set(f.Name, f.incarnation)
		switch {
		case f.role == roleTime:
		case f.role == roleTag && f.Name == "":
			next.vacant = append(next.vacant, s.slot(i-len(s.all)))
		case f.role == roleTag:
			next.tags = append(next.tags, f.Column)
		case i >= len(s.all):
			next.Version = s.Version + 1
			next.Columns = append(next.Columns, Column{Column: f.Column, ID: uint16(len(next.Columns) + 1), Added: next.Version})
		case f.Name == "":
			next.Version = s.Version + 1
			next.Columns[live[i-1].ID-1].Dropped = next.Version
		default:
			next.Columns[live[i-1].ID-1].Column = f.Column
		}
	}
	slices.Sort(next.vacant)
	return next.complete()
}

// sources returns, for each field of s, the index of the same field in another cluster's
// schema, or -1 if that schema lacks it.
func (s *Schema) sources(theirs *Schema) []int {
	brought := s.naming.retired.resolve(theirs.fields())
	own, places := s.fields(), placesOf(brought)
	from := slices.Repeat([]int{-1}, len(own))
	for i, f := range own {
		if j, known := places[f.Name]; known && f.like(brought[j]) {
			from[i] = j
		}
	}
	return from
}
