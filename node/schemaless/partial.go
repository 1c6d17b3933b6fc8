package schemaless

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file keeps the other fields of a point that has a bad one. The bad field is omitted and not set
// to NULL, so it overwrites nothing. The point counts as rejected once, however many fields it loses.

// storableFields returns the fields that are in range and within maxPointBytes.
func storableFields(fields []Field) (kept []Field) {
	free := maxPointBytes
	for _, f := range fields {
		if size := len(f.Key) + len(f.Text); size <= free && !f.OutOfRange {
			kept = append(kept, f)
			free -= size
		}
	}
	return kept
}

// RangeError returns the reason for rejecting a field that is OutOfRange.
func (f *Field) RangeError() error {
	return fmt.Errorf("field %.64q is out of range for %s", f.Key, f.Type)
}

// fitRest fits the other fields of a point for which fitPoint has failed. It returns their layout, or nil
// if the whole point is lost.
func (t *target) fitRest(c *chunk, p point) *layout {
	sent := p.layout
	named := t.fitLayout(sent, nil)
	fits := func(i int) bool {
		needed, err := t.neededColumn(c, &p, named, i)
		return err == nil && t.schema.CanHold(needed)
	}
	// New columns that fit one at a time may exceed a limit together.
	fitsExisting := func(i int) bool { return t.schema.Columns.Has(named.columns[i].Name) && fits(i) }
	for _, keep := range []func(int) bool{fits, fitsExisting} {
		p.layout = c.subset(sent, keep)
		if p.layout != nil && t.fitPoint(c, &p) == nil {
			return p.layout
		}
	}
	return nil
}

// withoutTexts returns the layout of the fields of l that are not texts, as subset does.
func (c *chunk) withoutTexts(l *layout) *layout {
	return c.subset(l, func(i int) bool { return l.columns[i].Type.Storage() != col.StoreBytes })
}

// subset returns the layout of those columns of l for which keep is true. It returns nil if they are all
// of them, or if none has a value.
func (c *chunk) subset(l *layout, keep func(column int) bool) *layout {
	mask, count, hasValue := make([]byte, len(l.columns)), 0, false
	for i := range l.columns {
		if keep(i) {
			mask[i] = 1
			count++
			hasValue = hasValue || !l.nulls.Get(i)
		}
	}
	if !hasValue || count == len(l.columns) {
		return nil
	}
	key := subsetKey{l, string(mask)}
	if c.subsets[key] == nil {
		c.memory.Charge(layoutBytes(count) + int64(len(mask)))
		part := l.masked(mask)
		c.subsets[key], c.fitted = part, append(c.fitted, part, part.sent)
	}
	return c.subsets[key]
}

type subsetKey struct {
	of   *layout
	mask string // by column; zero if it is omitted
}

// masked returns a copy of l, and of l.sent, without the columns that are zero in mask.
func (l *layout) masked(mask []byte) *layout {
	part := &layout{}
	for i, column := range l.columns {
		if mask[i] == 0 {
			continue
		}
		if l.nulls.Get(i) {
			part.nulls.Set(len(part.columns))
		}
		part.columns = append(part.columns, column)
		part.keys = append(part.keys, l.keys[i])
		part.offsets = append(part.offsets, l.offsets[i])
	}
	part.sent = part
	if l.sent != l {
		part.sent = l.sent.masked(mask)
	}
	return part
}
