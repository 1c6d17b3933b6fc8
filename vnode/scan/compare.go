package scan

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file compares the blocks of a write with the stored rows, to find the values that the write would replace.

// A Comparer reads one view. It is not safe for concurrent use.
type Comparer struct{ stored, sent Reader }

// NewComparer returns a Comparer of a view. The caller closes the Comparer, and then the view.
func NewComparer(view *store.View) *Comparer {
	c := &Comparer{}
	c.stored.setView(view)
	return c
}

// Close releases the readers of the store.
func (c *Comparer) Close() { c.stored.Close() }

// Newest returns an upper bound of the timestamps of t, or from-1 if that is larger. It loads no block.
func (c *Comparer) Newest(t *catalog.Table, from int64) (int64, error) {
	c.stored.openIterators(t, from, math.MaxInt64)
	for { // the block that starts last need not end last
		latest, ok, err := c.stored.latest(block.Range{From: from, To: math.MaxInt64})
		if err != nil || !ok || latest.Last == math.MaxInt64 {
			return max(from-1, latest.Last), err
		}
		from = latest.Last + 1
	}
}

// Overlaps returns the number of stored blocks that the last Compare has had to merge with others.
func (c *Comparer) Overlaps() int { return c.stored.overlaps }

// A Match is a stored value and the value of a write in the same row and column. Either may be NULL.
type Match struct {
	Time         int64
	Column       string
	Stored, Sent col.Value
	Equal        bool
	Loses        bool // the sent value has the older version, so the stored one remains
}

// A Write is a block that is about to be stored.
type Write struct {
	Table     *catalog.Table
	Block     []byte
	Version   block.Version // block.Absent if it will be newer than all stored values
	WithEqual bool          // Compare also reports equal values
}

// Compare calls found for each value of w that differs from the stored one.
func (c *Comparer) Compare(ctx context.Context, w Write, found func(Match) error) error {
	h, err := block.ParseHeader(w.Block)
	if err != nil {
		return err
	}
	schema, hasVersion := w.Table.Schema(), w.Version != block.Absent
	c.stored.SelectAllColumns(schema)
	c.sent.SelectAllColumns(schema)
	c.stored.unclipped = !hasVersion // decodeValues clips a block faster, but skips its versions

	sent, version := c.sent.acquire(), w.Version.Max(block.Oldest)
	defer c.sent.Release(sent)
	sent.Block = store.Block{First: h.First, Rows: h.Rows, HLCTime: version.HLCTime, Origin: version.Origin, Data: w.Block}

	return c.stored.readTable(ctx, w.Table, block.Range{From: h.First, To: h.Last + 1}, func(run RowRun) (err error) {
		if err := c.sent.decode(sent); err != nil { // only now, because most late rows fill a gap
			return err
		}
		times := sent.Values.Timestamps
		if i, _ := slices.BinarySearch(times, run.Cursor.First); run.whole && (i == len(times) || times[i] > run.Cursor.Last) {
			return nil
		}

		if hasVersion {
			err = c.stored.decode(run.Cursor)
		} else {
			run, err = c.stored.decodeValues(run)
		}
		if err != nil || run.Lo == run.Hi {
			return err
		}
		return w.compareRun(run, sent, found)
	})
}

// compareRun compares the rows of sent with a decoded run that is not empty.
func (w *Write) compareRun(run RowRun, sent *Cursor, found func(Match) error) error {
	stored, times := run.Cursor, sent.Values.Timestamps
	row, _ := slices.BinarySearch(times, stored.Values.Timestamps[run.Lo])
	for at := run.Lo; at < run.Hi && row < len(times); at++ {
		ts := stored.Values.Timestamps[at]
		for row < len(times) && times[row] < ts {
			row++
		}
		if row == len(times) || times[row] != ts {
			continue
		}

		for j := range sent.Values.Columns {
			k, ok := sent.ColumnIn(stored, j)
			if !ok {
				continue
			}
			next, old := &sent.Values.Columns[j], &stored.Values.Columns[k]
			equal := SameValue(old, at, next, row)
			if equal && !w.WithEqual || sent.Versions.Cell(j, row) == block.Absent {
				continue
			}

			m := Match{Time: ts, Column: next.Name, Stored: old.Value(at), Sent: next.Value(row), Equal: equal}
			if w.Version != block.Absent {
				own, other := sent.Versions.Cell(j, row), stored.Versions.Cell(k, at)
				m.Loses = other.NewerThan(own) || other == own && stored.ValueHash(k, at) > sent.ValueHash(j, row) // as in combine
			}
			if err := found(m); err != nil {
				return err
			}
		}
	}
	return nil
}

// SameValue reports whether row i of a and row j of b, which have one type, are identical.
func SameValue(a *col.Values, i int, b *col.Values, j int) bool {
	if aNull, bNull := a.Nulls.Get(i), b.Nulls.Get(j); aNull || bNull {
		return aNull == bNull
	}
	switch a.Type.Storage() {
	case col.StoreInts:
		return a.Ints[i] == b.Ints[j]
	case col.StoreFloats:
		return math.Float64bits(a.Floats[i]) == math.Float64bits(b.Floats[j])
	}
	return bytes.Equal(a.Bytes(i), b.Bytes(j))
}
