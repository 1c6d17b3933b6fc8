package schemaless

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file applies the rules of names.go and package fit to the points of one super table, without I/O.

// A target is a super table, which need not exist, in one round of fit.go.
type target struct {
	name   sql.TableName
	stored route.Schema // zero if the table does not exist
	schema *fit.Schema

	points  []*point
	misfits []misfit
	adapted bool // some point has other names or types than it was sent with

	layouts    map[*layout]*layout // the sent layouts that schema holds, and their fitted forms
	lastFitted *chunkTable         // schema holds its tags
	needed     []col.Column        // scratch of fitPoint
}

// A misfit is a point that a schema cannot hold.
type misfit struct {
	point  *point
	reason error
	rest   *layout // the fields that it can hold; nil if there are none
}

func (t *target) exists() bool { return len(t.stored.Columns) > 0 }

func (t *target) hasJSONTag() bool {
	return len(t.stored.Tags) == 1 && t.stored.Tags[0].Type == col.TypeJSON
}

func (t *target) hasExtendedNames() bool {
	isExtended := func(c col.Column) bool { return !sql.IsBasicColumnName(c.Name) }
	return strings.Contains(t.name.Name, ".") ||
		slices.ContainsFunc(t.schema.Columns.Planned(), isExtended) || slices.ContainsFunc(t.schema.Tags.Planned(), isExtended)
}

// add fits a point of c, or records it as a misfit.
func (t *target) add(c *chunk, p *point) {
	t.points = append(t.points, p)
	p.layout = p.layout.sent
	if err := t.fitPoint(c, p); err != nil {
		t.misfits = append(t.misfits, misfit{p, err, t.fitRest(c, *p)})
	}
}

// fitPoint extends the schema for p, and gives p and its table the names and types of the schema.
func (t *target) fitPoint(c *chunk, p *point) error {
	if t.exists() && !t.stored.Super {
		return errNotSuperTable
	}

	table, sent := &c.tables[p.tableIndex], p.layout
	var tagNames []string
	var tags []col.Column
	if !table.exists && table != t.lastFitted {
		tagNames, tags = t.fitTags(table)
	}
	l, known := t.layouts[sent]
	if !known {
		l = t.fitLayout(sent, tagNames)
	}

	t.needed = t.needed[:0]
	for i := range l.columns {
		column, err := t.neededColumn(c, p, l, i)
		if err != nil {
			return err
		}
		if !known || column.Type.Storage() == col.StoreBytes {
			t.needed = append(t.needed, column)
		}
	}

	if err := t.schema.Extend(t.needed, tags); err != nil {
		return t.suggestRename(err)
	}

	// Cache the layout only after Extend has succeeded, because later points with a known layout do not add its
	// fixed-size columns again.
	if !known {
		t.layouts[sent] = l
		c.fitted = append(c.fitted, l)
	}
	if tagNames != nil {
		table.fittedTags = &fittedTags{names: tagNames}
		for i, tag := range tags {
			if tag.Type == col.TypeVarchar {
				table.fittedTags.varchars = append(table.fittedTags.varchars, i)
			}
		}
	}
	p.layout, t.lastFitted = l, table
	return nil
}

// neededColumn returns the column that field i of p needs under the fitted layout l. It fails if the field
// is a number that its column cannot hold exactly.
func (t *target) neededColumn(c *chunk, p *point, l *layout, i int) (col.Column, error) {
	column, from := l.columns[i], l.sent.columns[i].Type
	value := c.values[int(p.values)+l.offsets[i]]
	switch {
	case column.Type != from && !l.nulls.Get(i):
		if _, exact := fit.Number(value, from, column.Type); !exact {
			return column, t.inexactError(column, value, from)
		}
	case from.Storage() == col.StoreBytes:
		column.Length = fit.Length(from, c.text(value))
	}
	return column, nil
}

// inexactError names the statement after which column would hold value, if there is one.
func (t *target) inexactError(column col.Column, value uint64, from col.Type) error {
	err := fit.InexactError(column, from)
	if _, exact := fit.Number(value, from, col.TypeDouble); exact && fit.Converts(column.Type, col.TypeDouble) {
		return fmt.Errorf("%w; run %s", err, sql.ConvertColumn(t.name, column.Name))
	}
	return err
}

// suggestRename adds the remedy to err if a first value such as "n/a" may have given a column the wrong
// type. A text among numbers gets none, because the device is then at fault.
func (t *target) suggestRename(err error) error {
	conflict, ok := errors.AsType[*fit.TypeError](err)
	if !ok || conflict.Column.Type.Numeric() || conflict.Sent.Storage() == col.StoreBytes {
		return err
	}
	rename := sql.Alteration{Action: sql.AlterRename, Column: conflict.Column, NewName: conflict.Column.Name + "_old"}
	return fmt.Errorf("%w; if %s is right, run %s", err, conflict.Sent, &sql.AlterTable{Table: t.name, Stable: true, Alteration: rename})
}

var errNotSuperTable = errors.New("the table is not a super table")

// fitTags returns the tags that a new table needs.
func (t *target) fitTags(table *chunkTable) (names []string, tags []col.Column) {
	keys, values := table.tags()
	names = nameKeys(keys, &t.schema.Tags, t.schema.Columns.Has)
	tags = make([]col.Column, len(values))
	for i, v := range values {
		typ := t.schema.Tags.TagTypeFor(names[i], v.Type)
		tags[i] = col.Column{Name: names[i], Type: typ, Length: fit.Length(typ, []byte(v.Text))}
		renamed := names[i] != keys[i] && names[i] != columnName(keys[i])
		if renamed || typ != v.Type {
			t.adapted = true
		}
	}
	return names, tags
}

// fitLayout returns sent with the names and types of the schema. newTags are about to be added to it.
func (t *target) fitLayout(sent *layout, newTags []string) *layout {
	list := &t.schema.Columns
	taken := func(name string) bool { return isTimeOrTag(t.schema, name) || slices.Contains(newTags, name) }
	l := *sent
	l.spareRows = nil
	l.columns = make([]col.Column, len(sent.columns))
	for i, name := range nameKeys(sent.keys, list, taken) {
		typ := list.TypeFor(name, sent.columns[i].Type)
		l.columns[i] = col.Column{Name: name, Type: typ, Length: typ.Width()}
	}
	if slices.Equal(l.columns, sent.columns) {
		return sent
	}
	t.adapted = true
	return &l
}

// statements returns the statements that turn the stored schema into the planned one.
func (t *target) statements() (list []sql.Statement) {
	if t.exists() {
		for _, a := range t.schema.Alterations() {
			list = append(list, &sql.AlterTable{Table: t.name, Stable: true, Alteration: a})
		}
		return list
	}
	if t.lastFitted == nil { // no field of any point fits
		return nil
	}
	q := &sql.CreateTable{Table: t.name, IfNotExists: true, Columns: t.schema.Columns.Planned(), Tags: t.schema.Tags.Planned()}
	if len(q.Tags) == 0 { // a super table needs a tag
		q.Tags = []col.Column{{Name: fit.PlaceholderTag, Type: col.TypeNChar, Length: 1}}
	}
	return []sql.Statement{q}
}
