package schemaless

import (
	"fmt"
	"math/bits"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file plans the changes of one super table, without I/O. The cost of checking a point
// does not depend on the width of the table.

// A schema is a super table with its planned changes.
type schema struct {
	name          sql.TableName
	stored        route.Schema // zero if the table does not exist
	columns, tags columnList
	catalogFull   error // if set, the reason why no column or tag can be added
}

// A columnList is either the columns or the tags of a schema.
type columnList struct {
	kind      string // "field" or "tag"
	list      []sql.Column
	byName    map[string]int
	maxCount  int
	freeBytes int
}

func newSchema(name sql.TableName, stored route.Schema, timeColumn string) *schema {
	s := &schema{
		name: name, stored: stored,
		columns: columnList{kind: "field", byName: map[string]int{}, maxCount: sql.MaxColumns, freeBytes: sql.MaxRowBytes},
		tags:    columnList{kind: "tag", byName: map[string]int{}, maxCount: sql.MaxTags, freeBytes: catalog.MaxTagBytes},
	}
	if !s.exists() {
		stored.Columns = []sql.Column{{Name: timeColumn, Type: sql.TypeTimestamp, Length: sql.TypeTimestamp.Width()}}
	}
	s.columns.put(stored.Columns...)
	s.tags.put(stored.Tags...)
	return s
}

func (s *schema) exists() bool { return len(s.stored.Columns) > 0 }

// learnLimits takes the alterations that the leader has refused as over a limit. If a new column
// seems to fit nevertheless, dropped columns use up the limit, and no column can be added.
func (s *schema) learnLimits(refused []sql.Alteration) {
	for _, a := range refused {
		l := &s.columns
		if a.Tag {
			l = &s.tags
		}
		if s.exists() && a.Action == sql.AlterAdd && !l.has(a.Column.Name) && l.growth(a.Column) <= l.freeBytes {
			l.maxCount = len(l.list)
		}
	}
}

// extend adds or widens the columns and tags of one point. If it returns an error, s is unchanged.
func (s *schema) extend(fields, tags []sql.Column) error {
	if s.exists() && !s.stored.Super {
		return fmt.Errorf("table %q is not a super table", s.name.Name)
	}
	spareRowBytes, err := s.columns.check(fields, &s.tags)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name.Name, err)
	}
	spareTagBytes, err := s.tags.check(tags, &s.columns)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name.Name, err)
	}
	grows := s.columns.lacksAny(fields) || s.tags.lacksAny(tags)
	if grows && s.catalogFull != nil {
		return s.catalogFull
	}
	s.columns.extend(fields, spareRowBytes)
	s.tags.extend(tags, spareTagBytes)
	return nil
}

// placeholderTag is TDengine's name for the tag of a measurement without tags.
const placeholderTag = "_tag_null"

// statements returns the statements that turn the stored schema into s.
func (s *schema) statements() (list []sql.Statement) {
	if !s.exists() {
		if len(s.columns.list) == 1 { // no point fits
			return nil
		}
		if len(s.tags.list) == 0 { // a super table needs a tag
			s.tags.put(sql.Column{Name: placeholderTag, Type: sql.TypeNChar, Length: 1})
		}
		return []sql.Statement{&sql.CreateTable{Table: s.name, IfNotExists: true, Columns: s.columns.list, Tags: s.tags.list}}
	}
	alter := func(stored, planned []sql.Column, tag bool) {
		for i, c := range planned {
			a := sql.Alteration{Action: sql.AlterModify, Tag: tag, Column: c}
			if i >= len(stored) {
				a.Action = sql.AlterAdd
			} else if c == stored[i] {
				continue
			}
			list = append(list, &sql.AlterTable{Table: s.name, Stable: true, Alteration: a})
		}
	}
	alter(s.stored.Columns, s.columns.list, false)
	alter(s.stored.Tags, s.tags.list, true)
	return list
}

func (l *columnList) has(name string) bool {
	_, ok := l.byName[name]
	return ok
}

// growth returns the bytes that l needs in addition to hold c.
func (l *columnList) growth(c sql.Column) int {
	i, ok := l.byName[c.Name]
	switch {
	case !ok:
		return c.MaxBytes()
	case c.Type.Storage() == sql.StoreBytes:
		return max(0, c.MaxBytes()-l.list[i].MaxBytes())
	}
	return 0
}

// put adds columns, or replaces them with wider ones.
func (l *columnList) put(columns ...sql.Column) {
	for _, c := range columns {
		l.freeBytes -= l.growth(c)
		if i, ok := l.byName[c.Name]; ok {
			l.list[i] = c
		} else {
			l.byName[c.Name], l.list = len(l.list), append(l.list, c)
		}
	}
}

// check returns the bytes that would stay free if l held the needed columns, or why it cannot hold them.
func (l *columnList) check(needed []sql.Column, other *columnList) (spareBytes int, err error) {
	count, spareBytes := len(l.list), l.freeBytes
	for _, c := range needed {
		switch i, ok := l.byName[c.Name]; {
		case ok && l.list[i].Type != c.Type:
			return 0, fmt.Errorf("%s type conflict: %q is %s, not %s", l.kind, c.Name, l.list[i].Type, c.Type)
		case !ok && other.has(c.Name):
			return 0, fmt.Errorf("%q is a %s, not a %s", c.Name, other.kind, l.kind)
		case !ok:
			count++
		}
		if spareBytes -= l.growth(c); spareBytes < 0 || count > l.maxCount || c.CheckType() != nil {
			return 0, fmt.Errorf("%s %q of type %s exceeds the limits of a table", l.kind, c.Name, c.Declaration())
		}
	}
	return spareBytes, nil
}

// minTextLength is the initial length of a text column.
const minTextLength = 16

// extend adds or widens columns that have passed check. To make ALTER rare, it rounds the lengths
// of texts up to a power of two, if that takes at most half of the spare bytes.
func (l *columnList) extend(needed []sql.Column, spareBytes int) {
	for _, c := range needed {
		if l.growth(c) == 0 {
			continue
		}
		rounded := c
		rounded.Length = max(minTextLength, 1<<bits.Len(uint(c.Length-1)))
		if extra := rounded.MaxBytes() - c.MaxBytes(); extra <= spareBytes/2 && rounded.CheckType() == nil { // fails for fixed widths
			c, spareBytes = rounded, spareBytes-extra
		}
		l.put(c)
	}
}

// lengthOf returns the smallest length of a column of type t that holds text.
func lengthOf(t sql.Type, text []byte) int {
	switch t {
	case sql.TypeJSON:
		return catalog.MaxTagBytes
	case sql.TypeNChar:
		return max(1, utf8.RuneCount(text))
	}
	return max(1, len(text))
}
