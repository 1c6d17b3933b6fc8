package exec

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file adapts a Leaf that was compiled for the tables of several databases (route.Schema.Merged)
// to one of them. Its expressions stay as they are, so the pages of all databases have the same columns.

// SelectsDatabase reports whether the tables of a database can pass the filter.
func (l *Leaf) SelectsDatabase(m *alloc.Allocator, name string) bool {
	if l.DatabaseFilter == nil {
		return true
	}
	b := NewBatch(m, []col.Column{DatabaseColumn})
	b.Columns[0].AppendText(name)
	b.Rows = 1
	return l.DatabaseFilter.Eval(b).Value(0).Int != 0
}

// DatabaseColumn declares the values of FieldDatabaseName.
var DatabaseColumn = col.Column{Name: sql.DatabaseColumn, Type: col.TypeVarchar, Length: sql.MaxDatabaseName}

// Bind finds the columns and tags of l in schema, by name. Those that it lacks become FieldAbsent. Bind
// returns fault.ErrSchemaChanged if one has another type than l expects, or is longer.
func (l *Leaf) Bind(database string, schema *catalog.Schema) error {
	l.database, l.Stored = database, l.Stored[:0]
	for _, fields := range [][]Field{l.TableFields, l.Fields} {
		for i := range fields {
			if err := l.bindField(&fields[i], schema); err != nil {
				return err
			}
		}
	}
	// A search for the first value of an absent column would read the whole table.
	l.NotNull = slices.DeleteFunc(l.NotNull, func(output int) bool {
		field := l.OutputFields[output]
		return field >= 0 && l.Fields[field].Kind == FieldAbsent
	})
	return nil
}

func (l *Leaf) bindField(f *Field, schema *catalog.Schema) error {
	var stored []col.Column
	switch f.Kind {
	case FieldColumn:
		stored, f.Index = schema.Live(), schema.IndexInLive(f.Name)
	case FieldTag:
		stored, f.Index = schema.Tags(), catalog.IndexOf(schema.Tags(), f.Name)
	default:
		return nil
	}
	if f.Index < 0 {
		f.Kind = FieldAbsent
		return nil
	}
	if c := stored[f.Index]; c.Type != f.Type || c.DisplayLength() > f.DisplayLength() {
		return fault.ErrSchemaChanged
	}
	if f.Kind == FieldColumn {
		f.Index = len(l.Stored)
		l.Stored = append(l.Stored, f.Name)
	}
	return nil
}
