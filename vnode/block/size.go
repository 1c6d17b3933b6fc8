package block

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file bounds the memory that a block needs when it is decoded. A block of a few bytes can decode
// to megabytes: a constant or absent column takes no space per row, and a dictionary stores a long
// text once.
//
// For example, a dictionary stores a 16 KiB text once, but 4,096 rows with that text decode to 64 MiB.
// The receiver of an untrusted block therefore calls Measure before it decodes the values. Measure
// rejects such a block, and otherwise returns the decoded size, an estimate of that memory. Writers
// stay below the limit by dividing their rows (boundaries.go).
//
// With texts as the length of the expanded dictionary texts, the two formulas are, in bytes:
//
//	limit          rows*(8 + 2*columns) + texts <= MaxBytes
//	decoded size   encoded size + 8*rows*(1 + columns) + texts
//	               + 16*rows for each column that is absent or has a version for each value
//
// An absent value is one that a write did not set; it differs from NULL. The Version of a value
// identifies its write, and is unrelated to the schema version. A partial block may have values that
// are absent or older than their row. The directory of a block holds its column headers.
//
// Measure and SizeOf overwrite the scratch buffers of their Decoder (dir, ints and texts). The caller
// owns the Decoder, and must not use it for another block at the same time.

const (
	decodedValueBytes = 8  // a number, or the offset of a text
	decodedCellBytes  = 16 // the version of a value that differs from that of its row
)

// Schema supplies the columns of a table, without the timestamp.
type Schema interface {
	// Latest returns the newest schema version and its columns.
	Latest() (version uint32, columns []col.Column)
	// ColumnsAt returns the columns of a schema version.
	ColumnsAt(version uint32) ([]col.Column, error)
	// ColumnAt returns the column with an ID, and whether a schema version has it.
	ColumnAt(version uint32, id uint16) (col.Column, bool)
}

// Measure returns the decoded size of an untrusted block. It returns fault.ErrTooLarge if minRowBytes
// for each row plus the expanded dictionary texts exceed MaxBytes.
//
// It returns zero for a block in the one-row form. That form stores each value in full, so its
// encoded length, which the caller knows, already reflects its size.
func (dec *Decoder) Measure(h *Header, s Schema) (size store.DecodedSize, err error) {
	if h.OneRow {
		return size, nil
	}
	if err := dec.parseSections(h, s); err != nil {
		return size, err
	}
	return dec.measureParsed(h)
}

// measureParsed is Measure for the block whose sections were parsed last.
func (dec *Decoder) measureParsed(h *Header) (size store.DecodedSize, err error) {
	columns := dec.dir.columns
	total, text := baseDecodedSize(h, len(columns)), 0
	// Dictionary texts may expand to what remains of MaxBytes after the minimum size of the rows.
	budget := MaxBytes - h.Rows*minRowBytes(len(columns))
	for i := 0; i < len(columns) && text <= budget; i++ {
		c := &dec.dir.columns[i]
		// Such a column is decoded with a version for each value. Only a partial block may have one.
		if c.hasCellVersions || c.codec == codecAbsent {
			total += h.Rows * decodedCellBytes
			if !h.Partial {
				return size, unpack.Corruptf("absent values in a block of version %d", formatComplete)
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
		return size, fmt.Errorf("%w: a block of %d rows and %d columns decodes to more than %d KiB",
			fault.ErrTooLarge, h.Rows, len(columns), MaxBytes>>10)
	}
	return store.DecodedSize{Bytes: total + text, TextBytes: text}, nil
}

// minRowBytes returns the raw size of a row in which all columns are absent: 8 bytes for the
// timestamp, and a nominal 2 for each column, so that a wide table gets fewer rows per block.
func minRowBytes(columns int) int { return 8 + 2*columns }

// baseDecodedSize returns the decoded size of a block without dictionaries and absent values. That is the
// encoded block, which contains the texts, plus one value per row for the timestamp and each column.
func baseDecodedSize(h *Header, columns int) int {
	return h.size + h.Rows*(1+columns)*decodedValueBytes
}

// dictionaryBytes returns the total length of the texts of a dictionary column, counting a text once
// for each row that has it. The body of the column is:
//
//	value versions, if any │ NULL bitmap, if any │ distinct texts │ an index for each non-NULL row
func (dec *Decoder) dictionaryBytes(c *ColumnHeader, rows int) (total int, err error) {
	if rows < AggregateRows {
		return 0, unpack.Corruptf("dictionary in a block of %d rows", rows)
	}

	d := unpack.Checked(c.body)
	dec.ints = Resize(dec.ints, rows)
	if c.hasCellVersions {
		for range 3 { // skip the versions, which appendCellVersions writes as three lists
			dec.decodeInts(&d, dec.ints)
		}
	}
	if c.Nulls > 0 {
		d.Next((rows + 7) / 8) // skip the bitmap, one bit per row
	}

	dec.texts = Resize(dec.texts, d.ListLen(1))
	for i := range dec.texts {
		dec.texts[i] = d.Prefixed()
	}

	indexes := dec.ints[:rows-c.Nulls]
	dec.decodeInts(&d, indexes)
	for _, n := range indexes {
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
	isText := func(c col.Column) bool { return c.Type.Storage() == col.StoreBytes }
	// Only a text column with at least AggregateRows rows can have a dictionary.
	latest, columns := s.Latest()
	hasAllColumns := h.SchemaVersion == latest && !h.Partial && !h.Sparse
	if hasAllColumns && (h.Rows < AggregateRows || !slices.ContainsFunc(columns, isText)) {
		return store.DecodedSize{Bytes: baseDecodedSize(&h, len(columns))}
	}
	size, _ := dec.Measure(&h, s) // a reader of the block reports the error
	return size
}
