package block

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A block of a few bytes can decode to megabytes: a constant or absent column takes no space per row,
// and a dictionary stores a long text once. This file computes the decoded size of a block without
// decoding its values, so that memory can be bounded first. It also divides rows into blocks that stay
// within the limits.

const (
	decodedValueBytes = 8  // a number, or the offset of a text
	decodedCellBytes  = 16 // the version of a value that differs from that of its row
)

// Schema supplies the columns of a table, without the timestamp.
type Schema interface {
	// Latest returns the newest schema version and its columns.
	Latest() (version uint32, columns []sql.Column)
	// ColumnsAt returns the columns of a schema version.
	ColumnsAt(version uint32) ([]sql.Column, error)
}

// Measure returns the decoded size of an untrusted block. It returns fault.ErrTooLarge for a block
// that is more than twice as large as Boundaries allows. A block of the one-row form has the
// size zero: it does not repeat anything.
func (dec *Decoder) Measure(h *Header, s Schema) (size store.DecodedSize, err error) {
	if h.OneRow {
		return size, nil
	}
	columns, err := s.ColumnsAt(h.SchemaVersion)
	if err != nil {
		return size, err
	}
	if err := dec.dir.parse(h, columns); err != nil {
		return size, err
	}
	if err := dec.dir.find(h); err != nil {
		return size, err
	}
	total, text := plainSize(h, len(columns)), 0
	// Dictionary texts may expand to what remains of MaxBytes after the minimum size of the rows.
	budget := MaxBytes - h.Rows*minRowBytes(len(columns))
	for i := 0; i < len(columns) && text <= budget; i++ {
		c := &dec.dir.columns[i]
		if c.cells || c.codec == codecAbsent {
			total += h.Rows * decodedCellBytes
			if !h.Partial {
				return size, unpack.Corruptf("absent values in a block of version %d", blockVersion)
			}
		}
		if c.codec == codecDictionary {
			n, err := dec.dictionaryBytes(c, h.Rows)
			text += n
			if err != nil {
				return size, err
			}
		}
	}
	if text > budget {
		return size, fmt.Errorf("%w: a block of %d rows and %d columns decodes to more than %d KiB", fault.ErrTooLarge, h.Rows, len(columns), MaxBytes>>10)
	}
	return store.DecodedSize{Bytes: total + text, TextBytes: text}, nil
}

// minRowBytes returns the size that Boundaries counts for a row in which all columns are
// absent.
func minRowBytes(columns int) int { return 8 + 2*columns }

// plainSize returns the decoded size of a block without dictionaries and absent values.
func plainSize(h *Header, columns int) int { return h.size + h.Rows*(1+columns)*decodedValueBytes }

// dictionaryBytes returns the total length of the texts of a dictionary column.
func (dec *Decoder) dictionaryBytes(c *ColumnHeader, rows int) (total int, err error) {
	if rows < aggregateRows {
		return 0, unpack.Corruptf("dictionary in a block of %d rows", rows)
	}
	d := unpack.Checked(c.body)
	dec.ints = Resize(dec.ints, rows)
	if c.cells {
		for range 3 { // see appendCells
			decodeInts(&d, dec.ints)
		}
	}
	if c.Nulls > 0 {
		d.Next((rows + 7) / 8)
	}
	dec.texts = Resize(dec.texts, d.ListLen(1))
	for i := range dec.texts {
		dec.texts[i] = d.Prefixed()
	}
	numbers := dec.ints[:rows-c.Nulls]
	decodeInts(&d, numbers)
	for _, n := range numbers {
		if d.Err() != nil || uint64(n) >= uint64(len(dec.texts)) {
			d.Invalid("dictionary index out of range")
			break
		}
		total += len(dec.texts[n])
	}
	return total, d.Err()
}

// SizeOf is like Measure, for a block that was encoded locally or has passed the validator. It
// reads the directory only if the block can have dictionaries or absent values.
func (dec *Decoder) SizeOf(block []byte, s Schema) store.DecodedSize {
	if len(block) == 0 || IsOneRow(block) {
		return store.DecodedSize{}
	}
	h, err := ParseHeader(block)
	if err != nil {
		return store.DecodedSize{}
	}
	isText := func(c sql.Column) bool { return c.Type.Storage() == sql.StoreBytes }
	if latest, live := s.Latest(); h.SchemaVersion == latest && !h.Partial && (h.Rows < aggregateRows || !slices.ContainsFunc(live, isText)) {
		return store.DecodedSize{Bytes: plainSize(&h, len(live))}
	}
	size, _ := dec.Measure(&h, s) // a reader of the block reports the error
	return size
}

// TargetBytes is the target size of the raw values in one block. The encoded block is rarely
// larger.
const TargetBytes = MaxBytes / 2

// Boundaries returns the boundaries at which rows are divided into blocks. The first is 0 and the last
// is the number of rows. No block spans more time than maxSpan.
//
// columns is the number of columns of the table, which may be more than rows has. Missing columns
// count toward the size: they take little space in a block, but need memory once it is decoded.
func Boundaries(rows *sql.Rows, columns int, maxSpan int64) []int {
	boundaries := make([]int, 1, 2)
	if rows.Len() == 0 {
		return boundaries
	}
	fixed := minRowBytes(columns - len(rows.Columns))
	var texts []*sql.Values
	for i := range rows.Columns {
		if c := &rows.Columns[i]; c.Type.Storage() == sql.StoreBytes {
			texts = append(texts, c)
		} else {
			fixed += 9
		}
	}
	if n := rows.Len(); len(texts) == 0 && n <= TargetRows && n*fixed <= TargetBytes && rows.Timestamps[n-1]-rows.Timestamps[0] <= maxSpan {
		return append(boundaries, n) // the usual case: all rows fit into one block
	}
	start, size := 0, 0
	for i, ts := range rows.Timestamps {
		more := fixed
		for _, c := range texts {
			more += len(c.Bytes(i)) + 4
		}
		if i > start && (i-start == TargetRows || ts-rows.Timestamps[start] > maxSpan || size+more > TargetBytes) {
			boundaries = append(boundaries, i)
			start, size = i, 0
		}
		size += more
	}
	return append(boundaries, rows.Len())
}
