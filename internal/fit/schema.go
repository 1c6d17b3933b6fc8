// Package fit decides how rows fit a super table: which columns and tags must be added or widened,
// which numbers are converted, and which rows can never be stored. It does no I/O, and the cost of
// checking a row does not depend on the width of the table.
//
// Ingest calls Schema.Extend for each point. Restore and UNDROP call Schema.Adopt for each table. Pipes
// use only SameType and Widens: they convert and rename nothing, because both clusters must end up equal.
package fit

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// SameType reports whether two columns differ at most in their name and their text length.
func SameType(a, b col.Column) bool {
	if a.Type == col.TypeDecimal && a.Length != b.Length {
		return false
	}
	return a.Type == b.Type && a.Scale == b.Scale
}

// Widens reports whether to is a longer text column of the same type as from. Length zero is unlimited.
func Widens(from, to col.Column) bool {
	isText := from.Type.Storage() == col.StoreBytes && from.Type != col.TypeDecimal
	return isText && from.Type == to.Type && cmp.Or(to.Length, math.MaxInt) > cmp.Or(from.Length, math.MaxInt)
}

// Converts reports whether MODIFY COLUMN can change the type of a column, and keep its values.
func Converts(from, to col.Type) bool { return from.Integer() && to == col.TypeDouble }

// A Schema is a super table with its planned changes.
type Schema struct {
	Columns, Tags List
	// Full, if set, is the error for a row that needs a new column or tag. Widening remains possible.
	Full error
	// Frozen, if set, is the error for a row that needs any change.
	Frozen error
}

// A List is either the columns or the tags of a Schema.
type List struct {
	tags      bool
	stored    []col.Column
	planned   []col.Column     // starts with stored, possibly widened; shares its memory until the first change
	finder    sql.ColumnFinder // finds the stored columns; may be nil
	byName    map[string]int   // the columns that finder lacks
	freeText  int              // that remains of sql.MaxDeclarationBytes
	maxCount  int
	freeBytes int // that can be declared before the schema is wide; negative afterwards
	allowWide bool
	changing  bool // beginChanges has run; until then, freeBytes and freeText ignore the stored columns

	bySpelledForm map[string]string // cache of otherSpelling
}

// New returns a Schema without changes. columns starts with the timestamp. allowWide says whether the
// schema may become wide (sql.IsWide).
func New(columns, tags []col.Column, allowWide bool) *Schema {
	return NewIndexed(columns, nil, tags, allowWide)
}

// NewIndexed is like New. If finder is not nil, it saves building an index of the columns.
func NewIndexed(columns []col.Column, finder sql.ColumnFinder, tags []col.Column, allowWide bool) *Schema {
	s := &Schema{
		Columns: List{stored: columns, finder: finder, maxCount: sql.NarrowColumns, freeBytes: sql.NarrowRowBytes},
		Tags:    List{stored: tags, maxCount: sql.NarrowTags, freeBytes: sql.NarrowTagBytes, tags: true},
	}
	if allowWide {
		s.Columns.maxCount, s.Tags.maxCount = sql.MaxColumns, sql.MaxTags
	}
	for _, l := range []*List{&s.Columns, &s.Tags} {
		l.allowWide, l.planned, l.byName = allowWide, l.stored, map[string]int{}
		if l.finder == nil {
			for i, c := range l.stored {
				l.byName[c.Name] = i
			}
		}
	}
	return s
}

// index returns the index in l.planned of the column with a name.
func (l *List) index(name string) (i int, ok bool) {
	i, ok = l.byName[name]
	if ok || l.finder == nil {
		return i, ok
	}
	i = sql.FindColumn(l.stored, l.finder, name)
	return i, i >= 0
}

// beginChanges copies and measures the stored columns, once. Rows that fit already do not need that.
func (l *List) beginChanges() {
	if l.changing {
		return
	}
	l.changing, l.planned, l.freeText = true, slices.Clone(l.stored), sql.MaxDeclarationBytes
	for _, c := range l.stored {
		l.freeBytes -= c.MaxBytes()
		l.freeText -= c.DeclarationBytes()
	}
}

// LearnLimit takes an alteration that the leader has refused as over a limit. If a new column seems to
// fit nevertheless, dropped columns use up the limit, and no column can be added.
func (s *Schema) LearnLimit(refused sql.Alteration) {
	l := &s.Columns
	if refused.Tag {
		l = &s.Tags
	}
	l.beginChanges()
	isNew := refused.Action == sql.AlterAdd && !l.Has(refused.Column.Name)
	if isNew && l.allows(l.freeBytes-l.growth(refused.Column)) {
		l.maxCount = len(l.planned)
	}
}

// Extend adds or widens the columns and tags of one row, whose names must be distinct. If it returns an
// error, s is unchanged.
func (s *Schema) Extend(columns, tags []col.Column) error {
	spareRowBytes, err := s.Columns.check(columns, &s.Tags)
	if err != nil {
		return err
	}
	spareTagBytes, err := s.Tags.check(tags, &s.Columns)
	if err != nil {
		return err
	}
	if s.Frozen != nil {
		if slices.ContainsFunc(columns, s.Columns.needsChange) || slices.ContainsFunc(tags, s.Tags.needsChange) {
			return s.Frozen
		}
	}
	grows := !s.Columns.hasAll(columns) || !s.Tags.hasAll(tags)
	if grows && s.Full != nil {
		return s.Full
	}
	s.Columns.extend(columns, spareRowBytes)
	s.Tags.extend(tags, spareTagBytes)
	return nil
}

// CanHold reports whether the type and length of one column fit s, after adding or widening it if necessary.
func (s *Schema) CanHold(c col.Column) bool {
	if s.Frozen != nil && s.Columns.needsChange(c) {
		return false
	}
	_, err := s.Columns.check([]col.Column{c}, &s.Tags)
	return err == nil
}

// Alterations returns the changes that turn the stored schema into the planned one.
func (s *Schema) Alterations() (list []sql.Alteration) {
	for _, l := range []*List{&s.Columns, &s.Tags} {
		if !l.changing {
			continue
		}
		for i, c := range l.planned {
			switch {
			case i >= len(l.stored):
				list = append(list, sql.Alteration{Action: sql.AlterAdd, Tag: l.tags, Column: c})
			case c != l.stored[i]:
				list = append(list, sql.Alteration{Action: sql.AlterModify, Tag: l.tags, Column: c})
			}
		}
	}
	return list
}

// Planned returns the columns of l with all changes. The caller must not modify the result.
func (l *List) Planned() []col.Column { return l.planned }

// Has reports whether a stored or planned column has the name.
func (l *List) Has(name string) bool {
	_, ok := l.index(name)
	return ok
}

func (l *List) hasAll(columns []col.Column) bool {
	return !slices.ContainsFunc(columns, func(c col.Column) bool { return !l.Has(c.Name) })
}

// needsChange reports whether c is new, or wider than its column.
func (l *List) needsChange(c col.Column) bool { return !l.Has(c.Name) || l.growth(c) > 0 }

// HasStored reports whether a stored column has the name.
func (l *List) HasStored(name string) bool {
	i, ok := l.index(name)
	return ok && i < len(l.stored)
}

// TypeFor returns the type in which the named column stores a value of type t. If that differs from t,
// the value must pass Number.
func (l *List) TypeFor(name string, t col.Type) col.Type {
	if i, ok := l.index(name); ok && t.Numeric() && l.planned[i].Type.Numeric() {
		return l.planned[i].Type
	}
	return t
}

// TagTypeFor returns the type in which the named tag stores a collector's value of type t. A VARCHAR
// holds any NCHAR, so lines can reach a super table that was created in SQL.
func (l *List) TagTypeFor(name string, t col.Type) col.Type {
	if i, ok := l.index(name); ok && t == col.TypeNChar && l.planned[i].Type == col.TypeVarchar {
		return col.TypeVarchar
	}
	return t
}

// Kind returns "field" or "tag".
func (l *List) Kind() string {
	if l.tags {
		return "tag"
	}
	return "field"
}

func (l *List) allows(freeBytes int) bool { return freeBytes >= 0 || l.allowWide }

// growth returns the bytes that l needs in addition to hold c.
func (l *List) growth(c col.Column) int {
	i, ok := l.index(c.Name)
	switch {
	case !ok:
		return c.MaxBytes()
	case Widens(l.planned[i], c):
		return max(0, c.MaxBytes()-l.planned[i].MaxBytes())
	}
	return 0
}

// put adds a column, or replaces it with a wider one.
func (l *List) put(c col.Column) {
	l.beginChanges()
	l.freeBytes -= l.growth(c)
	if i, ok := l.index(c.Name); ok {
		l.planned[i] = c
	} else {
		l.freeText -= c.DeclarationBytes()
		l.byName[c.Name], l.planned = len(l.planned), append(l.planned, c)
	}
}

// A TypeError reports a value whose column or tag has another type.
type TypeError struct {
	Column col.Column
	Sent   col.Type
	kind   string
}

func (e *TypeError) Error() string {
	return fmt.Sprintf("%s type conflict: %q is %s, not %s", e.kind, e.Column.Name, e.Column.Type, e.Sent)
}

// check returns the bytes that would stay free if l held the needed columns, or why it cannot hold them.
func (l *List) check(needed []col.Column, other *List) (spareBytes int, err error) {
	if slices.ContainsFunc(needed, l.needsChange) {
		l.beginChanges()
	}
	count, spareBytes, spareText := len(l.planned), l.freeBytes, l.freeText
	for _, c := range needed {
		switch i, ok := l.index(c.Name); {
		case ok && !SameType(l.planned[i], c):
			return 0, &TypeError{Column: l.planned[i], Sent: c.Type, kind: l.Kind()}
		case !ok && other.Has(c.Name):
			return 0, fmt.Errorf("%q is a %s, not a %s", c.Name, other.Kind(), l.Kind())
		case !ok && len(l.planned) > 0 && l.planned[0].Type == col.TypeJSON:
			return 0, fmt.Errorf("tag %q cannot be added, because a JSON tag must be the only one", c.Name)
		case !ok:
			count++
			spareText -= c.DeclarationBytes()
		}
		spareBytes -= l.growth(c)
		if !l.allows(spareBytes) || count > l.maxCount || spareText < 0 || c.CheckType() != nil {
			return 0, fmt.Errorf("%s %q of type %s exceeds the limits of a table", l.Kind(), c.Name, c.Declaration())
		}
	}
	return spareBytes, nil
}

// minTextLength is the initial length of a text column.
const minTextLength = 16

// extend adds or widens columns that have passed check. To make ALTER rare, it rounds the lengths of
// texts up to a power of two. That takes at most half of the spare bytes of a schema that is not wide,
// so that rounding alone does not make it wide.
func (l *List) extend(needed []col.Column, spareBytes int) {
	for _, c := range needed {
		if l.growth(c) == 0 {
			continue
		}
		rounded := c
		rounded.Length = max(minTextLength, 1<<bits.Len(uint(c.Length-1)))
		extra := rounded.MaxBytes() - c.MaxBytes()
		affordable := extra <= spareBytes/2 || spareBytes < 0
		if affordable && rounded.CheckType() == nil { // fails for fixed widths
			c, spareBytes = rounded, spareBytes-extra
		}
		l.put(c)
	}
}

// Length returns the smallest length of a column of type t that holds text.
func Length(t col.Type, text []byte) int {
	switch t {
	case col.TypeJSON:
		return sql.NarrowTagBytes
	case col.TypeNChar:
		return max(1, utf8.RuneCount(text))
	}
	return max(1, len(text))
}
