package catalog

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file computes the schema that results from ALTER TABLE or ALTER STABLE. It changes only a copy
// of the schema, and stored rows and tags need no rewriting:
//
//   - Adding or dropping a column starts a new schema version. A dropped column stays in Schema.Columns,
//     so that older blocks can be decoded. The other columns are called live.
//   - Converting an integer column to DOUBLE starts a new version too. The decoder converts older blocks.
//   - A child table stores each tag value at a fixed index, the tag's slot. A dropped tag's slot stays
//     unused.

// WithAlteration returns the schema after an alteration, or the fault that refuses it. The fault depends
// only on s and x, so all vgroups of a super table reach the same result.
func (s *Schema) WithAlteration(x sql.Alteration) (*Schema, fault.Code) {
	next := *s
	next.Columns, next.tags = slices.Clone(s.Columns), slices.Clone(s.tags)

	c := next.find(x.Column.Name, x.Tag)
	refusal := fault.None
	switch {
	case x.Action == sql.AlterAdd && s.hasName(x.Column.Name), x.Action == sql.AlterRename && c != nil && s.hasName(x.NewName):
		refusal = fault.ColumnExists
	case x.Action == sql.AlterAdd && x.Tag:
		next.tags = append(next.tags, x.Column)
	case x.Action == sql.AlterAdd:
		next.Version++
		next.Columns = append(next.Columns, Column{Column: x.Column, ID: uint16(len(s.Columns) + 1), Added: next.Version})
	case c == nil && x.Tag:
		refusal = fault.NoTag
	case c == nil:
		refusal = fault.NoColumn
	case x.Action == sql.AlterDrop:
		refusal = next.drop(c.Name, x.Tag)
	case x.Action == sql.AlterRename:
		c.Name = x.NewName
	case *c == x.Column, fit.Widens(*c, x.Column): // MODIFY
		*c = x.Column
	default:
		refusal = fault.NotWider
	}

	if refusal == fault.None && !next.complete().withinLimits() {
		refusal = fault.TableLimit
	}
	return &next, refusal
}

// WithConversion is like WithAlteration, for a MODIFY COLUMN that may turn an integer column into DOUBLE.
func (s *Schema) WithConversion(x sql.Alteration) (*Schema, fault.Code) {
	i := s.IndexInLive(x.Column.Name)
	if i < 0 || !fit.Converts(s.Live()[i].Type, x.Column.Type) {
		return s.WithAlteration(x)
	}
	fields := s.fields()
	f := &fields[1+i]
	f.Column = x.Column
	// An earlier DROP or RENAME of another cluster's DOUBLE column of this name must not cover it.
	for _, r := range s.Naming.Retired {
		if r.covers(*f) {
			f.Since = r.Next.Since + 1
		}
	}
	next := s.withFields(fields)
	if !next.withinLimits() {
		return nil, fault.TableLimit
	}
	return next, fault.None
}

// Extend returns the schema after adding or widening columns and tags at the time now. It skips those
// whose name is in use with another type or role. ok is false if the result exceeds the limits. Unlike
// a series of WithAlteration, it takes linear time and starts at most one version.
func (s *Schema) Extend(columns, tags []col.Column, now hlc.Timestamp) (_ *Schema, ok bool) {
	fields := s.fields()
	indexes := indexByName(fields)
	newIncarnation := s.Naming.newIncarnations(now)
	extend := func(list []col.Column, role Role) {
		for _, c := range list {
			switch i, known := indexes[c.Name]; {
			case !known:
				indexes[c.Name] = len(fields)
				fields = append(fields, Field{Column: c, Role: role, Incarnation: newIncarnation(c.Name)})
			case fields[i].Role == role && fit.Widens(fields[i].Column, c):
				fields[i].Column = c
			}
		}
	}
	extend(columns, RoleColumn)
	extend(tags, RoleTag)
	next := s.withFields(fields)
	return next, next.withinLimits()
}

// find returns the live column or tag with the given name, or nil.
func (s *Schema) find(name string, tag bool) *col.Column {
	if tag {
		if i := IndexOf(s.tags, name); i >= 0 {
			return &s.tags[i]
		}
		return nil
	}
	if i := s.LiveIndex(name); i >= 0 {
		return &s.Columns[i].Column
	}
	if name == s.Time.Name {
		return &s.Time
	}
	return nil
}

// hasName reports whether a live column or tag has the given name.
func (s *Schema) hasName(name string) bool {
	return s.find(name, false) != nil || s.find(name, true) != nil
}

// IndexOf returns the index of the column with the given name, or -1.
func IndexOf(columns []col.Column, name string) int {
	return slices.IndexFunc(columns, func(c col.Column) bool { return c.Name == name })
}

// drop removes a column or tag. s must not be shared yet.
func (s *Schema) drop(name string, tag bool) fault.Code {
	switch {
	case name == s.Time.Name, tag && len(s.tags) == 1, !tag && len(s.Live()) == 1:
		return fault.CannotDrop
	case tag:
		i := IndexOf(s.tags, name)
		s.droppedSlots = append(slices.Clone(s.droppedSlots), s.Slot(i))
		slices.Sort(s.droppedSlots)
		s.tags = slices.Delete(s.tags, i, i+1)
	default:
		i := s.LiveIndex(name)
		s.Version++
		s.Columns[i].Dropped = s.Version
	}
	return fault.None
}
