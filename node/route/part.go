package route

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file defines Part, the result that a vgroup's leader returns for most requests, and its wire
// format. A Part belongs to one goroutine at a time. Every column has exactly Rows values, also in
// a Part that was decoded from damaged bytes.

// partVersion is the version of the wire format of a part. Parts are only exchanged between
// hosts of one cluster and never stored; the version exists for upgrades.
//
//	part     = version:1 flags:1 affected:uvarint schema:uvarint precision:1 [position] [splitAt:8] keys:uvarint rows:uvarint columns:uvarint column*
//	position = name time:8 returned:uvarint (flag 2)
//	splitAt  = time at which to split       (flag 4)
//	column   = name type:1 length:uvarint scale:uvarint nulls values
//	name     = length:uvarint bytes
//	nulls    = words:uvarint word:8*
//	values   = rows * 8 bytes (integers, floats) | rows * end:4, bytes (text)
const partVersion = 3

// The flags of a part.
const (
	flagSuper = 1
	flagMore  = 2 // more pages follow; position is present
	flagSplit = 4 // the result was too large for one message; SplitAt is present
)

// maxPartColumns bounds the columns of a part: each of a table's 4,096 columns may be a group
// key, and may have nine partial aggregates.
const maxPartColumns = (1+9)*4096 + 64

// Part is the partial result of a statement from one vgroup.
//
// A result that is too large for one message continues in one of two ways. Rows come in pages, and
// More says where the next one starts. Aggregates cannot be paged, so the leader sends no rows and
// sets SplitAt, and the caller repeats the query in two halves. That is unrelated to a vgroup split.
//
// Three requests reuse the field Affected for a number that is not a row count:
//
//	DESCRIBE           the number of tags
//	UNDROP and PURGE   the table's ID in the trash
//	query.newest       the leader's latest HLC timestamp, for a backup
type Part struct {
	Super      bool               // the table is a super table, so the other vgroups also hold data
	Affected   int64              // rows written or deleted, except as listed above
	schemaHash catalog.SchemaHash // schema version of the described table
	Precision  sql.Precision
	Columns    []sql.Values
	Rows       int
	SortKeys   int           // number of trailing columns that are only sort keys
	More       *ScanPosition // position of the next page; nil for the last page
	SplitAt    *int64        // set if the result was too large: the time at which to split, or noSplitTime
	// WindowStartColumn is the index of the window start column in an aggregate part. It is not encoded.
	WindowStartColumn int
	HasAggregates     bool // it holds partial aggregates, so splitRequest can split it; not encoded
}

// ScanPosition is the position at which a paged scan resumes.
type ScanPosition struct {
	Table    string // table of the last returned row
	Time     int64  // timestamp of that row
	Returned uint64 // number of rows returned so far
}

// Encode returns the wire format of p.
func (p *Part) Encode() []byte {
	b := make([]byte, 0, 64+p.Bytes())
	b = append(b, partVersion, Flag(p.Super, flagSuper)|Flag(p.More != nil, flagMore)|Flag(p.SplitAt != nil, flagSplit))
	b = binary.AppendUvarint(b, uint64(p.Affected))
	b = binary.AppendUvarint(b, uint64(p.schemaHash))
	b = append(b, byte(p.Precision))
	if p.More != nil {
		b = p.More.append(b)
	}
	if p.SplitAt != nil {
		b = binary.LittleEndian.AppendUint64(b, uint64(*p.SplitAt))
	}
	b = binary.AppendUvarint(b, uint64(p.SortKeys))
	b = binary.AppendUvarint(b, uint64(p.Rows))
	b = binary.AppendUvarint(b, uint64(len(p.Columns)))
	for i := range p.Columns {
		b = AppendColumn(b, &p.Columns[i])
	}
	return b
}

func (p *ScanPosition) append(b []byte) []byte {
	b = unpack.AppendPrefixed(b, p.Table)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.Time))
	return binary.AppendUvarint(b, p.Returned)
}

func (r *Reader) position() *ScanPosition {
	return &ScanPosition{Table: r.Text(MaxNameBytes), Time: int64(r.Uint64()), Returned: r.UpTo(math.MaxInt64)}
}

// Bytes returns the approximate memory size of the values.
func (p *Part) Bytes() int {
	n := 0
	for i := range p.Columns {
		v := &p.Columns[i]
		n += 8*len(v.Ints) + 8*len(v.Floats) + 4*len(v.Ends) + len(v.Data) + 8*len(v.Nulls) + 32
	}
	return n
}

// DecodePart decodes the output of Part.Encode. Its errors wrap ErrBadResponse.
func DecodePart(b []byte) (*Part, error) {
	r := NewReader(b, partVersion)
	flags := r.Flags(3)
	p := &Part{Super: flags&flagSuper != 0}
	p.Affected = int64(r.UpTo(math.MaxInt64))
	p.schemaHash = catalog.SchemaHash(r.UpTo(math.MaxUint64))
	p.Precision = sql.Precision(r.Byte())
	if p.Precision > sql.Nanosecond {
		r.Reject("precision")
	}
	if flags&flagMore != 0 {
		p.More = r.position()
	}
	if flags&flagSplit != 0 {
		splitAt := int64(r.Uint64())
		p.SplitAt = &splitAt
	}
	p.SortKeys = int(r.UpTo(maxPartColumns))
	// Rows without columns take no bytes, so the message length would not bound their count.
	p.Rows = int(r.UpTo(math.MaxInt32))
	columns := r.UpTo(maxPartColumns)
	if columns == 0 && p.Rows > 0 || columns < uint64(p.SortKeys) {
		r.Reject("rows without columns")
	}
	for range columns {
		if r.Err() != nil {
			break
		}
		var v sql.Values
		r.ColumnInto(&v, p.Rows)
		p.Columns = append(p.Columns, v)
	}
	return p, r.Finish()
}

// NewPart returns a part with these columns and no rows.
func NewPart(columns ...sql.Column) *Part {
	p := &Part{Columns: make([]sql.Values, len(columns))}
	for i, c := range columns {
		p.Columns[i].Column = c
	}
	return p
}

// AddRow appends one row. A missing value at the end of the row is NULL. It is meant
// for small results, such as those of SHOW; scans append whole columns.
func (p *Part) AddRow(row ...sql.Value) {
	for i := range p.Columns {
		if i < len(row) {
			p.Columns[i].AppendValue(row[i])
		} else {
			p.Columns[i].AppendNull()
		}
	}
	p.Rows++
}

// AllRows iterates over the rows of p. It reuses the slice for each row.
func (p *Part) AllRows() iter.Seq2[int, []sql.Value] {
	return func(yield func(int, []sql.Value) bool) {
		row := make([]sql.Value, len(p.Columns))
		for i := range p.Rows {
			for c := range row {
				row[c] = p.Columns[c].Value(i)
			}
			if !yield(i, row) {
				return
			}
		}
	}
}

// EmptyClone returns an empty part with the columns of p.
func (p *Part) EmptyClone() *Part {
	s := &Part{Columns: make([]sql.Values, len(p.Columns)), SortKeys: p.SortKeys, Precision: p.Precision}
	for i := range s.Columns {
		s.Columns[i].Column = p.Columns[i].Column
	}
	return s
}

// Pick keeps the given rows, in that order.
func (p *Part) Pick(rows []int) {
	for c := range p.Columns {
		picked := sql.Values{Column: p.Columns[c].Column}
		for _, i := range rows {
			picked.Append(&p.Columns[c], i, i+1)
		}
		p.Columns[c] = picked
	}
	p.Rows = len(rows)
}

// Declarations returns the names and types of columns.
func Declarations(columns []sql.Values) []sql.Column {
	list := make([]sql.Column, len(columns))
	for i := range columns {
		list[i] = columns[i].Column
	}
	return list
}
