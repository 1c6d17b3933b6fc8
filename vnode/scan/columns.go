package scan

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file maps the columns of a stored block to the wanted columns, those that the caller of a
// Reader has selected. For example, a block was written when its table had the columns with IDs 1 and 2.
// More were added since, and the caller wants 9, 2, 7, 1, 8. Cursor.Values has one of two layouts:
//
//	full     9 2 7 1 8   all wanted columns, in the caller's order; 9, 7 and 8 are NULL
//	narrow   1 2         only the first few wanted columns, in order of ID
//
// The narrow layout saves the memory of the NULLs, which matters if the table now has 2,000 columns.
// It loses no value, because a column that is added later gets a higher ID. The Reader owns the
// mappings, one for each schema version.
//
// decodeRun converts narrow rows to full ones, a chunk at a time. A run (RowRun) is consecutive live
// rows of one block.
//
// A column has three indexes: blockColumn in the stored block, wantedColumn in the caller's order, and
// rank in order of ID. A Cursor holds one block while it is read. Its Versions are unrelated to schema
// versions: they record when and in which cluster each value was written.

// columnMapping maps the columns of one schema version to the wanted columns.
type columnMapping struct {
	schemaVersion  uint32
	columns        []sql.Column     // the columns of that version
	full           block.Projection // the position in columns of each wanted column
	narrow         block.Projection // the same for the narrow layout; equals full if that would save little
	missingColumns bool             // the schema version lacks some wanted column
}

// mappingFor returns the column mapping for the blocks of a schema version, and caches it.
func (r *Reader) mappingFor(schemaVersion uint32) (*columnMapping, error) {
	for _, mapping := range r.mappings {
		if mapping.schemaVersion == schemaVersion {
			return mapping, nil
		}
	}
	if schemaVersion > r.schema.Version {
		return nil, unpack.Corruptf("unknown schema version %d", schemaVersion)
	}
	mapping, from := &columnMapping{schemaVersion: schemaVersion}, slices.Repeat([]int{-1}, len(r.ids))
	var ids []uint16 // ascending
	for c := range r.schema.VersionColumns(schemaVersion) {
		mapping.columns, ids = append(mapping.columns, c.Column), append(ids, c.ID)
	}
	for wantedColumn, wanted := range r.ids {
		if blockColumn, found := slices.BinarySearch(ids, wanted); found {
			from[wantedColumn] = blockColumn
		}
	}
	mapping.full, mapping.missingColumns = block.Project(from, len(mapping.columns)), slices.Contains(from, -1)
	mapping.narrow = mapping.full
	if mapping.missingColumns {
		mapping.narrow = r.narrowProjection(mapping.full)
	}
	if len(r.mappings) == maxFree { // the cache is full
		r.mappings = nil
	}
	r.mappings = append(r.mappings, mapping)
	return mapping, nil
}

// narrowProjection returns the projection for cursors of blocks that lack some wanted columns. Its width
// is rounded up to a power of two, so that a reader has cursors of only a few widths.
//
// For example, the caller wants the columns with IDs 9, 2, 7, 1, 8, and the block has only 1 and 2:
//
//	r.byID  1 2 7 8 9   the wanted columns, sorted by ID
//	r.rank  4 1 2 0 3   the position in r.byID of 9, 2, 7, 1, 8
//	result  1 2         the prefix of r.byID that covers the block
func (r *Reader) narrowProjection(full block.Projection) block.Projection {
	if r.rank == nil {
		order := make([]int, len(r.ids))
		for wantedColumn := range order {
			order[wantedColumn] = wantedColumn
		}
		slices.SortFunc(order, func(a, b int) int { return cmp.Compare(r.ids[a], r.ids[b]) })
		r.rank = make([]int, len(order))
		for rank, wantedColumn := range order {
			r.rank[wantedColumn], r.byID = rank, append(r.byID, r.wanted[wantedColumn])
		}
	}
	from, width := make([]int, len(r.ids)), 0
	for wantedColumn, blockColumn := range full.From {
		from[r.rank[wantedColumn]] = blockColumn
		if blockColumn >= 0 {
			width = max(width, 1<<bits.Len(uint(r.rank[wantedColumn]))) // the smallest power of two above the rank
		}
	}
	if 2*width >= len(from) { // the saving is not worth the copy in decodeRun
		return full
	}
	return block.Project(from[:width], len(full.To))
}

// columnIndex returns the index in src of a column of dst, and whether src has that column. Either dst
// has all wanted columns, or both have the same width.
func (r *Reader) columnIndex(dst, src *Cursor, column int) (int, bool) {
	if src.width() != dst.width() {
		column = r.rank[column]
	}
	return column, column < src.width()
}

// decodeRun passes the rows of a run to take, with all wanted columns. It widens the rows of a
// narrow cursor in chunks of about maxUnmergedValues values. Each chunk is valid until take returns.
func (r *Reader) decodeRun(run RowRun, take func(RowRun) error) error {
	src := run.Cursor
	err := r.decode(src)
	if err == nil && src.width() == len(r.wanted) {
		return take(run)
	}
	for run.Lo < run.Hi && err == nil {
		n := min(run.Hi-run.Lo, 1+maxUnmergedValues/len(r.wanted))
		full := r.acquireScratch(len(r.wanted))
		full.Block, full.Values.Timestamps = src.Block, append(full.Values.Timestamps, src.Values.Timestamps[run.Lo:run.Lo+n]...)
		for row := range n {
			full.Versions.Add(src.Version(run.Lo + row))
		}
		for wantedColumn := range full.Values.Columns {
			srcColumn, ok := r.columnIndex(full, src, wantedColumn)
			if !ok {
				full.Values.Columns[wantedColumn].AppendNulls(n)
				clear(full.Versions.EnsureCells(wantedColumn, n)) // the zero block.Version is block.Absent
				continue
			}
			full.Values.Columns[wantedColumn].Append(&src.Values.Columns[srcColumn], run.Lo, run.Lo+n)
			if cells := src.Versions.Column(srcColumn); len(cells) > 0 {
				copy(full.Versions.EnsureCells(wantedColumn, n), cells[run.Lo:])
			}
		}
		err = take(RowRun{Cursor: full, Hi: n})
		r.Release(full)
		run.Lo += n
	}
	return err
}
