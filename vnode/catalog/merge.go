package catalog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file merges a schema that a pipe delivers from another cluster into a local one. It treats the
// timestamp, the columns and the tags alike, as fields. Each schema lists the DROPs and RENAMEs of
// its fields (Naming.Retired). A merge applies both lists to both schemas, and then matches the fields
// by name. For example, both clusters start with (ts, a, b):
//
//	local    RENAME a TO x     (ts, x, b)
//	remote   DROP b, ADD c     (ts, a, c)
//	merged                     (ts, x, c)
//
// Names can be reused, so each table and field has an Incarnation, which records when it got its name.
// It keeps an old DROP or RENAME from applying to a newer field of that name (incarnation.go).
//
// During a merge, a dropped field keeps its place in the list and has an empty name. The functions are
// pure. The result must not depend on the order or repetition of deliveries.

// ConflictError reports that two clusters have definitions of one name that cannot be merged.
type ConflictError struct {
	Table        string // or super table
	Reason       string // the cause and the remedy
	Source, Sink string // the definitions
}

// Error names the table, both definitions and the remedy.
func (e *ConflictError) Error() string {
	return fmt.Sprintf("%s is %s at the source and %s at the sink: %s", e.Table, e.Source, e.Sink, e.Reason)
}

// createText formats the columns and tags as in a CREATE statement.
func (s *Schema) createText() string {
	list := func(columns []col.Column) string {
		words := make([]string, len(columns))
		for i, c := range columns {
			words[i] = sql.Declare(c)
		}
		return "(" + strings.Join(words, ", ") + ")"
	}
	if len(s.tags) == 0 {
		return list(s.all)
	}
	return list(s.all) + " TAGS " + list(s.tags)
}

// SchemaMerge is the result of merging two definitions of a table.
type SchemaMerge struct {
	Next *Schema // nil if the local schema does not change
	// Resync is set if clusters may have stored earlier rows under different columns. The
	// pipes then need a full resync.
	Resync bool
}

// Merge merges another cluster's schema into s. It returns a *ConflictError if that is impossible.
//
// Invariant: the set of fields does not depend on the order in which schemas are merged. Only
// their positions in the table do.
func (s *Schema) Merge(table string, remote *Schema) (SchemaMerge, error) {
	if s.knownMatch(remote) != nil {
		return SchemaMerge{}, nil
	}
	local, retired := s.fields(), s.Naming.Retired.with(remote.Naming.Retired)
	kept, incoming := retired.resolve(local), retired.resolve(remote.fields())
	merged, conflict := mergeFields(kept, incoming)
	newlyRetired := len(retired) > len(s.Naming.Retired)
	incarnation := s.Incarnation.Merge(remote.Incarnation)
	if conflict == "" && slices.Equal(merged, local) && !newlyRetired && incarnation == s.Incarnation {
		if remote.lazy != nil {
			remote.lazy.match.Store(&schemaMatch{s, remote, s.RemoteIndexes(remote)})
		}
		return SchemaMerge{}, nil
	}
	next := s.withFields(merged)
	next.Incarnation, next.Naming.Retired = incarnation, retired
	if conflict == "" {
		conflict = s.sizeConflict(next)
	}
	if conflict != "" {
		return SchemaMerge{}, &ConflictError{Table: table, Reason: conflict, Source: remote.createText(), Sink: s.createText()}
	}
	// Rows in transit may have reached the wrong column after a new DROP or RENAME. They are safe if
	// the remote list only appends DROPs to the local one, and has no RENAME (onlyDropsFollow).
	mayMisplaceRows := newlyRetired && !s.Naming.Retired.onlyDropsFollow(remote.Naming.Retired, kept)
	// They are also at risk if a RENAME is withheld: not applied, because its new name is taken.
	return SchemaMerge{Next: next, Resync: mayMisplaceRows || slices.ContainsFunc(incoming, retired.withheld)}, nil
}

// schemaMatch records that merging remote into local changes nothing. Each delivery of a pipe checks
// that several times, so the result is cached for a schema with many columns.
type schemaMatch struct {
	local, remote *Schema
	remoteIndexes []int
}

// knownMatch returns the cached match of s and remote, or nil.
func (s *Schema) knownMatch(remote *Schema) *schemaMatch {
	if remote.lazy == nil {
		return nil
	}
	if m := remote.lazy.match.Load(); m != nil && m.local == s && m.remote == remote { // copies share lazy
		return m
	}
	return nil
}

// sizeConflict returns why next is too small or too large to replace s, or "" if it is neither.
func (s *Schema) sizeConflict(next *Schema) string {
	switch {
	case len(next.Live()) == 0, len(next.tags) == 0 && len(s.tags) > 0:
		return "each side has dropped the columns or tags that remain on the other; ADD a column or tag on either side"
	case !next.withinLimits():
		return "the merged schema exceeds the table limits; " + fault.ErrTableLimit.Error()
	}
	return ""
}

// mergeFields returns the local fields, followed by the remote ones with new names. If the two
// lists conflict, it returns local and the reason.
func mergeFields(local, incoming []Field) (merged []Field, reason string) {
	merged, indexes := slices.Clone(local), indexByName(local)
	for _, f := range incoming {
		switch i, known := indexes[f.Name]; {
		case f.Name == "": // dropped
		case !known && f.Role == RoleTime:
			return local, "the timestamp columns have different names; use RENAME COLUMN on one side (the schema owner) to make them match"
		case !known:
			merged = append(merged, f)
		case !merged[i].holds(f) && !f.holds(merged[i]):
			return local, f.Name + " has conflicting types; RENAME it on one side (the schema owner) to keep both"
		default:
			merged[i].Incarnation = merged[i].Merge(f.Incarnation)
			merged[i].Span = 0 // only UNDROP needs it, and a field cannot be undropped
			if fit.Widens(merged[i].Column, f.Column) || fit.Converts(merged[i].Type, f.Type) {
				merged[i].Column = f.Column
			}
		}
	}
	return merged, ""
}

func indexByName(fields []Field) map[string]int {
	indexes := make(map[string]int, len(fields))
	for i, f := range fields {
		indexes[f.Name] = i
	}
	return indexes
}

// withFields returns a copy of s with other fields. The list starts with one element for each of
// s.fields(), which replaces that field, or drops it if the name is empty. The rest are added.
//
//	index i                field
//	0                      the timestamp
//	1 to len(s.all)-1      live column i-1; its index in s.Columns, which keeps dropped ones, is ID-1
//	the next len(s.tags)   tag i-len(s.all)
//	the rest               new columns and tags
func (s *Schema) withFields(fields []Field) *Schema {
	next := *s
	next.Time = fields[0].Column
	next.Columns = slices.Clone(s.Columns)
	next.tags = nil
	next.droppedSlots = slices.Clone(s.droppedSlots)
	next.Naming.later = nil

	live := s.LiveColumns()
	for i, f := range fields {
		next.Naming.set(f.Name, f.Incarnation)
		switch {
		case f.Role == RoleTime:
		case f.Role == RoleTag && f.Name == "":
			next.droppedSlots = append(next.droppedSlots, s.Slot(i-len(s.all)))
		case f.Role == RoleTag:
			next.tags = append(next.tags, f.Column)
		case i >= len(s.all): // a new column
			next.Version = s.Version + 1
			c := Column{Column: f.Column, ID: uint16(len(next.Columns) + 1), Added: next.Version}
			if f.formerType != col.TypeNull { // a third cluster may still send integers
				c.Converted, c.FormerType = next.Version, f.formerType
			}
			next.Columns = append(next.Columns, c)
		case f.Name == "": // a dropped column
			next.Version = s.Version + 1
			next.Columns[live[i-1].ID-1].Dropped = next.Version
		default:
			// The column may be renamed, wider or converted.
			c := &next.Columns[live[i-1].ID-1]
			if c.Type != f.Type {
				next.Version = s.Version + 1
				c.Converted, c.FormerType = next.Version, c.Type
			}
			c.Column = f.Column
		}
	}

	slices.Sort(next.droppedSlots)
	return next.complete()
}

// RemoteIndexes returns, for each field of s, the index of the same field in another cluster's
// schema, or -1 if that schema lacks it. The caller must not modify the result.
func (s *Schema) RemoteIndexes(remote *Schema) []int {
	if m := s.knownMatch(remote); m != nil {
		return m.remoteIndexes
	}
	incoming := s.Naming.Retired.resolve(remote.fields())
	local, indexes := s.fields(), indexByName(incoming)
	from := slices.Repeat([]int{-1}, len(local))
	for i, f := range local {
		if j, known := indexes[f.Name]; known && f.holds(incoming[j]) {
			from[i] = j
		}
	}
	return from
}

// HasDroppedColumnOf reports whether s has dropped a column that another cluster's schema still has.
func (s *Schema) HasDroppedColumnOf(remote *Schema) bool {
	dropped := func(f Field) bool { return f.Role == RoleColumn && f.Name == "" }
	return len(s.Naming.Retired) > 0 && slices.ContainsFunc(s.Naming.Retired.resolve(remote.fields()), dropped)
}
