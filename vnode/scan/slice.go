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
	Visible   block.Range               // the timestamps within KEEP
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
		span := s.Visible
		if t.ID == s.Start.Table {
			span.From = max(span.From, s.Start.From)
		}
		weight := rowWeight(t.ReadSchema)
		maxRows := max(1, budget/weight)
		sum := NewRowHasher(t.Name, t.ReadSchema, AllVersions)
		err := r.ReadRows(ctx, t.Frozen(), span, func(x RowRun) error {
			room := maxRows - sum.Rows
			if uint64(x.Hi-x.Lo) <= room {
				sum.Add(x)
				return nil
			}
			x.Hi = x.Lo + int(room) // the end must not depend on the bounds of blocks
			sum.Add(x)
			d.Next = SliceStart{Table: t.ID, From: x.Cursor.Values.Timestamps[x.Hi]}
			return ErrStop
		})
		full := errors.Is(err, ErrStop)
		if err != nil && !full {
			return d, fmt.Errorf("checksum of table %s: %w", t.Name, err)
		}
		hashed := appendDefinition(sum.RowSum.Append(nil), t.Table, t.ReadSchema)
		d.Tables = append(d.Tables, TableDigest{ID: t.ID, Name: t.Name, Sum: xxhash.Sum64(hashed)})
		if full {
			return d, nil
		}
		budget -= min(budget, sum.Rows*weight)
	}
	if s.Last < math.MaxUint64 {
		d.Next = SliceStart{Table: s.Last + 1, From: math.MinInt64}
	}
	return d, nil
}

// rowWeight returns how many values a row counts as. It is part of the format of op.KindDigest.
func rowWeight(s *catalog.Schema) uint64 {
	const bytesPerValue = 256
	weight := uint64(1)
	for _, c := range s.Live() {
		weight += 1 + uint64(c.Length)/bytesPerValue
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
