package catalog

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func TestLimitsOfWidth(t *testing.T) {
	tags := []col.Column{{Name: "id", Type: col.TypeInt}}
	for _, c := range []struct {
		columns, nameBytes int
		tags               []col.Column
		ok, wide           bool
	}{
		{sql.NarrowColumns, 64, tags, true, false},
		{sql.NarrowColumns + 1, 5, tags, true, true},
		{sql.NarrowColumns + 1, 5, nil, false, true},
		{20_000, 38, tags, true, true},
		{20_000, 39, tags, false, true},
		{MaxColumns, 5, tags, true, true},
		{MaxColumns + 1, 5, tags, false, true},
	} {
		columns := []col.Column{{Name: "ts", Type: col.TypeTimestamp, Length: 8}}
		for i := range c.columns - 1 {
			columns = append(columns, col.Column{Name: fmt.Sprintf("%0*d", c.nameBytes, i), Type: col.TypeDouble, Length: 8})
		}
		s, ok := NewSchema(columns[:2], c.tags, 1, 1).Extend(columns[2:], nil, 2)
		created := CheckColumns(columns, c.tags) == nil
		if ok != c.ok || created != c.ok || s.IsWide() != c.wide {
			t.Errorf("%+v: extended %t, created %t, wide %t", c, ok, created, s.IsWide())
		}
		text := (&sql.CreateTable{Table: sql.TableName{Name: "s"}, Columns: columns, Tags: c.tags}).String()
		if ok && len(text) > sql.MaxStatement {
			t.Errorf("%+v: a restore would need a CREATE of %d bytes", c, len(text))
		}
	}
}

// Apply refuses a wide schema in entries from before wide tables, so all releases must agree on the limits.
func TestWideBeginsAboveTheDeclaredLimits(t *testing.T) {
	text := func(name string, bytes int) col.Column {
		return col.Column{Name: name, Type: col.TypeVarchar, Length: bytes - 2} // two bytes hold the length
	}
	ts := col.Column{Name: "ts", Type: col.TypeTimestamp, Length: 8}
	for _, c := range []struct {
		rowBytes, tagBytes int
		wide               bool
	}{
		{sql.NarrowRowBytes, sql.NarrowTagBytes, false},
		{sql.NarrowRowBytes + 1, sql.NarrowTagBytes, true},
		{sql.NarrowRowBytes, sql.NarrowTagBytes + 1, true},
	} {
		s := NewSchema([]col.Column{ts, text("v", c.rowBytes-ts.Length)}, []col.Column{text("id", c.tagBytes)}, 1, 1)
		if s.IsWide() != c.wide {
			t.Errorf("%+v: got wide %t", c, s.IsWide())
		}
	}
}
