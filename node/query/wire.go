package query

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file defines part, the result that a vgroup's leader returns for most requests, and its wire
// format. The formats of requests (forward.go, insertion.go, restore.go) share its reader and
// helpers. A reader remembers its first error, so a decoder must finish by calling end.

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
	flagSplit = 4 // the result was too large for one message; splitAt is present
)

// maxPartColumns bounds the columns of a part: each of a table's 4,096 columns may be a group
// key, and may have aggWidth partial aggregates.
const maxPartColumns = (1+aggWidth)*4096 + 64

// part is the partial result of a statement from one vgroup.
type part struct {
	super     bool // the table is a super table, so the other vgroups also hold data
	affected  int64
	schemaID  vnode.SchemaHash // schema version of the described table
	precision sql.Precision
	columns   []sql.Values
	rows      int
	keys      int           // number of trailing columns that are only sort keys
	more      *scanPosition // position of the next page; nil for the last page
	splitAt   *int64        // set if the result was too large: the time at which to split, or noSplitTime
	// startAt is the index of the window start column in an aggregate part. It is not encoded.
	startAt       int
	hasAggregates bool // it holds partial aggregates, so splitRequest can split it; not encoded
}

// scanPosition is the position at which a paged scan resumes.
type scanPosition struct {
	table    string // table of the last returned row
	time     int64  // timestamp of that row
	returned uint64 // number of rows returned so far
}

var errBadResponse = errors.New("response from another host is damaged or from a newer version")

func (p *part) encode() []byte {
	b := make([]byte, 0, 64+p.bytes())
	b = append(b, partVersion, flag(p.super, flagSuper)|flag(p.more != nil, flagMore)|flag(p.splitAt != nil, flagSplit))
	b = binary.AppendUvarint(b, uint64(p.affected))
	b = binary.AppendUvarint(b, uint64(p.schemaID))
	b = append(b, byte(p.precision))
	if p.more != nil {
		b = p.more.append(b)
	}
	if p.splitAt != nil {
		b = binary.LittleEndian.AppendUint64(b, uint64(*p.splitAt))
	}
	b = binary.AppendUvarint(b, uint64(p.keys))
	b = binary.AppendUvarint(b, uint64(p.rows))
	b = binary.AppendUvarint(b, uint64(len(p.columns)))
	for i := range p.columns {
		b = appendColumn(b, &p.columns[i])
	}
	return b
}

func flag(b bool, bit byte) byte {
	if b {
		return bit
	}
	return 0
}

func (p *scanPosition) append(b []byte) []byte {
	b = appendText(b, p.table)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.time))
	return binary.AppendUvarint(b, p.returned)
}

func (r *reader) position() *scanPosition {
	return &scanPosition{table: r.Text(maxNameBytes), time: int64(r.Uint64()), returned: r.UpTo(math.MaxInt64)}
}

func appendRange(b []byte, span vnode.Range) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(span.From))
	return binary.LittleEndian.AppendUint64(b, uint64(span.To))
}

func (r *reader) span() vnode.Range {
	return vnode.Range{From: int64(r.Uint64()), To: int64(r.Uint64())}
}

// bytes returns the approximate memory size of the values.
func (p *part) bytes() int {
	n := 0
	for i := range p.columns {
		v := &p.columns[i]
		n += 8*len(v.Ints) + 8*len(v.Floats) + 4*len(v.Ends) + len(v.Data) + 8*len(v.Nulls) + 32
	}
	return n
}

func appendColumn(b []byte, v *sql.Values) []byte {
	b = appendText(b, v.Name)
	b = append(b, byte(v.Type))
	b = binary.AppendUvarint(b, uint64(v.Length))
	b = binary.AppendUvarint(b, uint64(v.Scale))
	b = binary.AppendUvarint(b, uint64(len(v.Nulls)))
	for _, w := range v.Nulls {
		b = binary.LittleEndian.AppendUint64(b, w)
	}
	for _, n := range v.Ints {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	for _, f := range v.Floats {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(f))
	}
	for _, end := range v.Ends {
		b = binary.LittleEndian.AppendUint32(b, end)
	}
	return append(b, v.Data...)
}

// reader decodes a message from another host.
type reader struct{ unpack.Reader }

// newReader returns a reader for a message whose first byte must be version.
func newReader(b []byte, version byte) reader {
	r := reader{unpack.From(b)}
	if v := r.Byte(); v != version {
		r.Fail(fmt.Errorf("version %d", v))
	}
	return r
}

func (r *reader) fail(what string) { r.Fail(errors.New(what)) }

// end returns the first decoding error, or an error if there are trailing bytes.
func (r *reader) end() error {
	if err := r.End(); err != nil {
		return fmt.Errorf("%w: %w", errBadResponse, err)
	}
	return nil
}

// Length limits for strings in messages between hosts.
const (
	maxNameBytes      = 1 << 10
	maxStatementBytes = 2 << 20
)

func decodePart(b []byte) (*part, error) {
	r := newReader(b, partVersion)
	flags := r.Flags(3)
	p := &part{super: flags&flagSuper != 0}
	p.affected = int64(r.UpTo(math.MaxInt64))
	p.schemaID = vnode.SchemaHash(r.UpTo(math.MaxUint64))
	p.precision = sql.Precision(r.Byte())
	if p.precision > sql.Nanosecond {
		r.fail("precision")
	}
	if flags&flagMore != 0 {
		p.more = r.position()
	}
	if flags&flagSplit != 0 {
		splitAt := int64(r.Uint64())
		p.splitAt = &splitAt
	}
	p.keys = int(r.UpTo(maxPartColumns))
	// Rows without columns take no bytes, so the message length would not bound their count.
	p.rows = int(r.UpTo(math.MaxInt32))
	columns := r.UpTo(maxPartColumns)
	if columns == 0 && p.rows > 0 || columns < uint64(p.keys) {
		r.fail("rows without columns")
	}
	for range columns {
		if r.Err() != nil {
			break
		}
		var v sql.Values
		r.columnInto(&v, p.rows)
		p.columns = append(p.columns, v)
	}
	return p, r.end()
}

// columnInto decodes a column, reusing the buffers of v.
func (r *reader) columnInto(v *sql.Values, rows int) {
	v.Reset()
	if name := r.Bytes(r.UpTo(maxNameBytes)); string(name) != v.Name {
		v.Name = string(name)
	}
	v.Type = sql.Type(r.Byte())
	v.Length = int(r.UpTo(math.MaxInt32))
	v.Scale = int(r.UpTo(math.MaxInt32))
	if !v.Type.Valid() {
		r.fail("type")
		return
	}
	words := r.Bytes(8 * r.UpTo(uint64(rows+63)/64))
	for ; len(words) > 0; words = words[8:] {
		v.Nulls = append(v.Nulls, binary.LittleEndian.Uint64(words))
	}
	switch v.Type.Storage() {
	case sql.StoreInts:
		if b := r.Bytes(8 * uint64(rows)); r.Err() == nil {
			v.Ints = slices.Grow(v.Ints, rows)[:rows]
			for i := range v.Ints {
				v.Ints[i] = int64(binary.LittleEndian.Uint64(b[8*i:]))
			}
		}
	case sql.StoreFloats:
		if b := r.Bytes(8 * uint64(rows)); r.Err() == nil {
			v.Floats = slices.Grow(v.Floats, rows)[:rows]
			for i := range v.Floats {
				v.Floats[i] = math.Float64frombits(binary.LittleEndian.Uint64(b[8*i:]))
			}
		}
	default:
		r.texts(v, rows)
	}
}

// texts decodes the values of a variable-length column. Columns of type NULL use this encoding
// too, so that they have a length.
func (r *reader) texts(v *sql.Values, rows int) {
	b := r.Bytes(4 * uint64(rows))
	if r.Err() != nil {
		return
	}
	v.Ends = slices.Grow(v.Ends, rows)[:rows]
	last := uint32(0)
	for i := range v.Ends {
		v.Ends[i] = binary.LittleEndian.Uint32(b[4*i:])
		if v.Ends[i] < last {
			r.fail("string offsets overlap")
			return
		}
		last = v.Ends[i]
	}
	v.Data = append(v.Data, r.Bytes(uint64(last))...)
}
