package scan

import (
	"bytes"
	"cmp"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file maps the columns of a stored block to the wanted columns, those that the caller of a
// Reader has selected. A sparse block lists the IDs of its columns. A dense one has those of its schema
// version. For example, a block has the columns with IDs 1 and 2, and the caller wants 9, 2, 7, 1, 8:
//
//	layout      1 3   the block is decoded into two columns, which are the wanted ones 1 and 3
//	projection  1 0   those are columns 1 and 0 of the block
//
// The cost of a sparse block's mapping depends only on the columns that it lists. The Reader owns the
// mappings, and caches the latest ones.

// columnMapping maps the columns of a block to the wanted columns.
type columnMapping struct {
	// The blocks that it applies to:
	schemaVersion uint32
	sparse        bool
	columnList    []byte

	columns        []col.Column     // the columns of those blocks
	layout         *layout          // the columns that they are decoded into
	projection     block.Projection // the position in columns of each column of layout
	missingColumns bool             // the blocks lack some column of layout
	converts       bool             // the blocks have integers in a column that is DOUBLE in layout
}

// mappingFor returns the column mapping for a block, and caches it.
func (r *Reader) mappingFor(h *block.Header) (*columnMapping, error) {
	for _, m := range slices.Backward(r.mappings) {
		if m.schemaVersion == h.SchemaVersion && m.sparse == h.Sparse && bytes.Equal(m.columnList, h.ColumnList) {
			return m, nil
		}
	}

	if h.SchemaVersion > r.schema.Version {
		return nil, unpack.Corruptf("unknown schema version %d", h.SchemaVersion)
	}

	m := &columnMapping{schemaVersion: h.SchemaVersion, sparse: h.Sparse, columnList: bytes.Clone(h.ColumnList)}
	var ids []uint16 // of m.columns, ascending
	if h.Sparse {
		var err error
		if ids, m.columns, err = h.ListedColumns(r.schema); err != nil {
			return nil, err
		}
		m.layout = r.sparseLayout(ids)
	} else {
		for c := range r.schema.VersionColumns(h.SchemaVersion) {
			m.columns, ids = append(m.columns, c.Column), append(ids, c.ID)
		}
		m.layout = r.denseLayout(ids)
	}

	from := make([]int, len(m.layout.columnsOf(r.wanted)))
	for j := range from {
		var found bool
		from[j], found = slices.BinarySearch(ids, r.ids[m.layout.wantedIndex(j)])
		if !found {
			from[j], m.missingColumns = -1, true
		} else if m.columns[from[j]].Type != r.wanted[m.layout.wantedIndex(j)].Type {
			m.converts = true
		}
	}
	m.projection = block.Project(from, len(m.columns))

	if len(r.mappings) == maxFree { // the cache is full
		r.mappings = nil
	}
	r.mappings = append(r.mappings, m)
	return m, nil
}

// sparseLayout returns the layout for a sparse block with the given columns.
func (r *Reader) sparseLayout(ids []uint16) *layout {
	indexes := make([]int, 0, len(ids))
	for _, id := range ids {
		if rank, found := slices.BinarySearch(r.sortedIDs, id); found {
			indexes = append(indexes, r.wantedAt(rank))
		}
	}
	slices.Sort(indexes)
	return newLayout(r.wanted, indexes)
}

// denseLayout returns the layout for a dense block with the given columns: the wanted columns with the
// lowest IDs, because a column that is added later gets a higher one. Their number is rounded up to a
// power of two, so that the blocks of many schema versions have few layouts.
func (r *Reader) denseLayout(ids []uint16) *layout {
	width := 0
	for _, id := range slices.Backward(ids) {
		if rank, found := slices.BinarySearch(r.sortedIDs, id); found {
			width = 1 << bits.Len(uint(rank)) // the smallest power of two above the rank
			break
		}
	}
	indexes := make([]int, min(width, len(r.wanted)))
	for rank := range indexes {
		indexes[rank] = r.wantedAt(rank)
	}
	slices.Sort(indexes)
	return newLayout(r.wanted, indexes)
}

// sortIDs sets s.sortedIDs and s.byID from s.ids.
func (s *selection) sortIDs() {
	s.sortedIDs = s.ids
	if slices.IsSorted(s.ids) {
		return
	}
	s.sortedIDs, s.byID = slices.Sorted(slices.Values(s.ids)), make([]int, len(s.ids))
	for i := range s.byID {
		s.byID[i] = i
	}
	slices.SortFunc(s.byID, func(a, b int) int { return cmp.Compare(s.ids[a], s.ids[b]) })
}

// wantedAt returns the index of the wanted column whose ID is s.sortedIDs[rank].
func (s *selection) wantedAt(rank int) int {
	if s.byID == nil {
		return rank
	}
	return s.byID[rank]
}

// matchesLayout reports whether the blocks have the columns of m.layout, with their order and types, and no others.
func (m *columnMapping) matchesLayout() bool {
	return !m.missingColumns && !m.converts && len(m.columns) == len(m.projection.From) && slices.IsSorted(m.projection.From)
}

// decodeRun passes the rows of a run to take, with all wanted columns. It widens the rows of a
// narrow cursor in chunks of about maxPaddedValues values. Each chunk is valid until take returns.
func (r *Reader) decodeRun(run RowRun, take func(RowRun) error) error {
	if err := r.decode(run.Cursor); err != nil {
		return err
	}
	return r.padRun(run, nil, withVersions, take)
}

// padding selects whether padRun copies versions. The versions of absent values take several times the memory of the values.
type padding bool

const (
	withVersions padding = true
	valuesOnly   padding = false // the versions of the result are unspecified
)

// padRun is like decodeRun, for a decoded run and a layout that covers its own.
func (r *Reader) padRun(run RowRun, to *layout, p padding, take func(RowRun) error) (err error) {
	src := run.Cursor
	if src.layout.compare(to) == 0 {
		return take(run)
	}
	for run.Lo < run.Hi && err == nil {
		n := min(run.Hi-run.Lo, paddedRows(len(to.columnsOf(r.wanted))))
		padded := r.acquireScratch(to)
		padded.Block = src.Block
		chunk := RowRun{Cursor: src, Lo: run.Lo, Hi: run.Lo + n}
		if p == withVersions {
			appendRun(padded.Values, &padded.Versions, to, chunk)
		} else {
			appendValues(padded.Values, to, chunk)
		}
		r.hold(padded)
		err = take(RowRun{Cursor: padded, Hi: n})
		r.Release(padded)
		run.Lo += n
	}
	return err
}
