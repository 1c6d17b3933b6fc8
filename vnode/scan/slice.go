package scan

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A Slice is a bounded part of a replica as of one log entry: rows in the order of table ID and timestamp.
type Slice struct {
	Pos       catalog.ObjectID // log position of the statement that requested it
	Start     SliceStart
	Last      catalog.ObjectID // the largest table ID that it may include
	MaxValues uint64
	Times     block.Ranges              // the timestamps to hash; within KEEP
	Tables    []catalog.TableWithSchema // by ID
	View      *store.View
}

// SliceStart is where a slice begins. The zero value precedes all rows.
type SliceStart struct {
	Table catalog.ObjectID
	From  int64 // the first timestamp of that table
}

// SliceDigest is the result of hashing a Slice. It is equal on all replicas, however their blocks are
// laid out. Hosts exchange it as JSON.
type SliceDigest struct {
	Tables []TableDigest // by ID
	Next   SliceStart    // zero after the last slice
}

// TableDigest covers what Export.Digest covers, for one table of a slice.
type TableDigest struct {
	ID   catalog.ObjectID
	Name string
	Sum  uint64
}

// Digest reads and hashes the slice.
func (s *Slice) Digest(ctx context.Context) (d SliceDigest, _ error) {
	r := NewReader(s.View)
	defer r.Close()

	budget := s.MaxValues
	for _, t := range s.Tables {
		times := s.Times
		if t.ID == s.Start.Table {
			times = times.Within(s.Start.From, math.MaxInt64)
		}

		sum := NewRowHasher(t.Name, AllVersions)
		err := r.readRanges(ctx, t.Frozen(), times, func(x RowRun) error {
			end := x.Hi
			for x.Hi = x.Lo; x.Hi < end; x.Hi++ { // the end must not depend on the bounds of blocks
				weight, isFirst := rowWeight(x.Cursor, x.Hi), sum.Rows == 0 && x.Hi == x.Lo
				if weight > budget && !isFirst {
					break
				}
				budget -= min(budget, weight)
			}
			if sum.Add(x); x.Hi == end {
				return nil
			}
			d.Next = SliceStart{Table: t.ID, From: x.Cursor.Values.Timestamps[x.Hi]}
			return ErrStop
		})
		full := errors.Is(err, ErrStop)
		if err != nil && !full {
			return d, fmt.Errorf("checksum of table %s: %w", t.Name, err)
		}

		hashed := appendDefinition(sum.RowSum.Append(nil), t.Table, t.ReadSchema, catalog.ManyColumns)
		d.Tables = append(d.Tables, TableDigest{ID: t.ID, Name: t.Name, Sum: xxhash.Sum64(hashed)})
		if full {
			return d, nil
		}
	}

	if s.Last < math.MaxUint64 {
		d.Next = SliceStart{Table: s.Last + 1, From: math.MinInt64}
	}
	return d, nil
}

// readRanges is ReadRows for several ranges.
func (r *Reader) readRanges(ctx context.Context, t *catalog.Table, times block.Ranges, take func(RowRun) error) error {
	for _, span := range times {
		if err := r.ReadRows(ctx, t, span, take); err != nil {
			return err
		}
	}
	return nil
}

// rowWeight returns how many values a row counts as. It is part of the format of op.KindDigest. Absent
// values are free, so the result does not depend on which columns the row's block has.
func rowWeight(c *Cursor, row int) uint64 {
	const bytesPerValue = 256
	weight := uint64(1)
	for j := range c.Values.Columns {
		if c.Versions.Cell(j, row) != block.Absent {
			weight += 1 + uint64(c.Values.Columns[j].Length)/bytesPerValue
		}
	}
	return weight
}

// FirstDifference returns the name of the first table in which two digests of one slice differ.
func (d SliceDigest) FirstDifference(other SliceDigest) (table string, differ bool) {
	if len(d.Tables) < len(other.Tables) {
		d, other = other, d
	}
	for i, t := range d.Tables {
		table = t.Name
		switch {
		case i == len(other.Tables):
			return table, true
		case other.Tables[i].ID < t.ID: // d lacks that table
			return other.Tables[i].Name, true
		case other.Tables[i] != t:
			return table, true
		}
	}
	return table, d.Next != other.Next
}
