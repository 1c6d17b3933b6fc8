package sql

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file accepts values that already have a type, from protocols other than SQL. They are
// checked by the rules of INSERT but never converted: a value must be NULL or have its column's
// type.

// AppendTyped is like Insert.Read for typed values. names is the column list, and values holds
// one or more rows, one after another. It copies the values. It returns the batch that received
// them, and the index of the first new row in it.
func (s *Batches) AppendTyped(table []col.Column, names []string, values []col.Value) (rows *col.Rows, first int, err error) {
	b, err := s.batchFor(table, names)
	if err != nil {
		return nil, 0, err
	}
	width := len(b.plan)
	if len(values) == 0 || len(values)%width != 0 {
		return nil, 0, errorf(errcode.ColumnCount, "Illegal number of columns: %d values for rows of %d columns", len(values), width)
	}
	first = b.rows.Len()
	for i, v := range values {
		to := &b.plan[i%width]
		if err := to.appendTyped(v); err != nil {
			return nil, 0, errorf(valueCode(errcode.Of(err)), "%s (row %d, column %s)", err, i/width+1, to.column.Name)
		}
	}
	return &b.rows, first, nil
}

// appendTyped checks v and appends it to the slot's column. s.values is nil for the timestamp column.
func (s *slot) appendTyped(v col.Value) error {
	switch err := checkTyped(s.column, v); {
	case err != nil:
		return err
	case s.values != nil:
		s.values.AppendValue(v)
	case v.IsNull():
		return errorf(errcode.ValueType, "Invalid value type: the timestamp cannot be NULL")
	default:
		*s.ints = alloc.Append(s.memory, *s.ints, v.Int)
	}
	return nil
}

// AppendTypedTags is like TimeContext.AppendTagValues for typed values. names[i] is the tag of
// values[i].
func AppendTypedTags(dst []col.Value, tags []col.Column, names []string, values []col.Value) ([]col.Value, error) {
	if len(names) != len(values) {
		return nil, errorf(errcode.TagCount, "Tags number not matched: %d values for %d tags", len(values), len(names))
	}
	first := len(dst)
	dst = append(dst, make([]col.Value, len(tags))...)
	for i, name := range names {
		at := indexOf(tags, name)
		if at < 0 {
			return nil, errorf(errcode.ColumnName, "Invalid column name: %s is not a tag", clip(name))
		}
		if slices.Contains(names[:i], name) {
			return nil, errorf(errcode.ColumnName, "Invalid column name: %s appears twice", name)
		}
		if err := checkTyped(&tags[at], values[i]); err != nil {
			return nil, errorf(valueCode(errcode.Of(err)), "%s (%s)", err, name)
		}
		dst[first+at] = values[i]
	}
	return dst, nil
}

func checkTyped(c *col.Column, v col.Value) error {
	switch {
	case v.IsNull():
		return nil
	case v.Type != c.Type:
		return errorf(errcode.ValueType, "Invalid value type: a %s is not a %s", v.Type, c.Declaration())
	case c.Type.Storage() == col.StoreNone:
		return Unsupported("a value of type " + c.Type.String())
	}
	return c.CheckValue(v)
}
