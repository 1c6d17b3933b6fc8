package block

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A dense block has a directory entry or a bit for every column of its schema version. That is wasteful
// if a super table has a column for each of 20,000 sensors, and each child table uses two of them.
// A sparse block lists the IDs of the columns that it has, and all other columns are absent:
//
//	dense    flags │ schema version │ rest of the header │ body, for all columns
//	sparse   flags │ schema version │ column list │ rest of the header │ body, for the listed columns
//
// Apart from the list, a sparse block is the dense block of a table with only those columns. The
// codecs and the decoder therefore do not distinguish the two.

// Target describes the table for which rows are encoded.
type Target struct {
	SchemaVersion uint32
	IDs           []uint16 // of all columns of that version, ascending
}

// maxDenseAbsent is the number of absent columns that a block may always have and remain dense.
const maxDenseAbsent = 8

// isSparse reports whether a block with values in the given number of columns is written as a sparse block.
func (t Target) isSparse(columns int) bool {
	return len(t.IDs)-columns > max(columns, maxDenseAbsent)
}

// Boundaries is the function Boundaries for blocks that Encoder.AppendFor will encode.
func (t Target) Boundaries(rows *col.Rows, maxSpan int64) []int {
	if t.isSparse(len(rows.Columns)) {
		return Boundaries(rows, len(rows.Columns), maxSpan)
	}
	return Boundaries(rows, len(t.IDs), maxSpan)
}

// AppendFor is like AppendSparseRows, but writes a sparse block if most columns are absent.
func (e *Encoder) AppendFor(dst []byte, t Target, p *SparseRows, from, to int, versions *RowVersions) []byte {
	if versions == nil {
		versions = &RowVersions{}
	}
	present := len(p.Rows.Columns)
	for _, cells := range versions.Cells {
		if allAbsent(cells) {
			present--
		}
	}
	if !t.isSparse(present) {
		return e.AppendSparseRows(dst, p, len(t.IDs), from, to, t.SchemaVersion, versions)
	}
	if present < len(p.Rows.Columns) {
		p, versions = withoutAbsentColumns(p, versions)
	}
	start := len(dst)
	return listColumns(e.Append(dst, p.Rows, from, to, t.SchemaVersion, versions), start, t.IDs, p.Indexes)
}

// AppendRowFor is AppendFor for a single row that has a value or NULL in each column of p.
func AppendRowFor(dst []byte, t Target, p *SparseRows, row int) []byte {
	columns, start := len(p.Rows.Columns), len(dst)
	if !t.isSparse(columns) {
		return AppendOneRow(dst, p, len(t.IDs), row, t.SchemaVersion)
	}
	return listColumns(AppendOneRow(dst, &SparseRows{Rows: p.Rows}, columns, row, t.SchemaVersion), start, t.IDs, p.Indexes)
}

// allAbsent reports whether the versions of a column's values are given, and are all Absent.
func allAbsent(cells []Version) bool {
	return len(cells) > 0 && !slices.ContainsFunc(cells, func(v Version) bool { return v != Absent })
}

// withoutAbsentColumns returns shallow copies of p and versions without the columns that are absent in all rows.
func withoutAbsentColumns(p *SparseRows, versions *RowVersions) (*SparseRows, *RowVersions) {
	kept, keptVersions := &SparseRows{Rows: &col.Rows{Timestamps: p.Rows.Timestamps}}, *versions
	keptVersions.Cells = nil
	for i := range p.Rows.Columns {
		cells := versions.Column(i)
		if allAbsent(cells) {
			continue
		}
		if len(cells) > 0 {
			keptVersions.SetColumn(len(kept.Indexes), cells)
		}
		kept.Rows.Columns = append(kept.Rows.Columns, p.Rows.Columns[i])
		kept.Indexes = append(kept.Indexes, p.schemaIndex(i))
	}
	return kept, &keptVersions
}

// listColumns turns the dense block at dst[start:] into a sparse one. Its columns are those that the
// ascending indexes select from ids.
func listColumns(dst []byte, start int, ids []uint16, indexes []int) []byte {
	list := make([]byte, 0, 64)
	var previous uint16
	for _, i := range indexes {
		list = binary.AppendUvarint(list, uint64(ids[i]-previous))
		previous = ids[i]
	}
	dst[start] |= formatSparse
	_, end := SchemaVersion(dst[start:])
	return slices.Insert(dst, start+end, unpack.AppendPrefixed(make([]byte, 0, 64), list)...)
}

// WithColumns returns a copy of a valid sparse block for another schema. indexes has the position in
// t.IDs of each of its columns, which must have the same types and order there.
func WithColumns(block []byte, t Target, indexes []int) []byte {
	_, end := SchemaVersion(block)
	d := unpack.Checked(block[end:])
	d.Prefixed()
	out := binary.AppendUvarint(append(make([]byte, 0, len(block)+8), block[0]), uint64(t.SchemaVersion))
	return listColumns(append(out, d.Rest()...), 0, t.IDs, indexes)
}

// IsSparse reports whether a non-empty block lists its columns.
func IsSparse(block []byte) bool { return block[0]&formatSparse != 0 }

// ListedColumns returns the IDs and the declarations of the columns of a sparse block. It fails if the
// list is malformed, or has a column that the block's schema version lacks.
func (h *Header) ListedColumns(s Schema) (ids []uint16, columns []col.Column, _ error) {
	ids = make([]uint16, 0, min(len(h.ColumnList), 16))
	columns = make([]col.Column, 0, cap(ids))
	var previous uint16
	for d := unpack.Checked(h.ColumnList); len(d.Rest()) > 0; {
		gap := d.Uvarint()
		if gap == 0 || gap > uint64(math.MaxUint16-previous) {
			return nil, nil, unpack.Corruptf("invalid column list in a block")
		}
		previous += uint16(gap)
		c, ok := s.ColumnAt(h.SchemaVersion, previous)
		if !ok {
			return nil, nil, unpack.Corruptf("block lists column %d, which schema version %d lacks", previous, h.SchemaVersion)
		}
		ids, columns = append(ids, previous), append(columns, c)
	}
	return ids, columns, nil
}

// columns returns the columns that the body of a block has.
func (h *Header) columns(s Schema) ([]col.Column, error) {
	if !h.Sparse {
		return s.ColumnsAt(h.SchemaVersion)
	}
	_, columns, err := h.ListedColumns(s)
	return columns, err
}
