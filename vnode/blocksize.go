package vnode

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A block of a few bytes can decode to megabytes: a constant or absent column takes no space
// for each row, and a dictionary stores a long text once. This file computes the decoded size
// of a block without decoding its values.

const (
	decodedValueBytes = 8  // a number, or the offset of a text
	decodedCellBytes  = 16 // the version of a value that differs from that of its row
)

// columnsAt returns the columns of the blocks of a schema version. The result must not be changed.
func (s *Schema) columnsAt(version uint32) (columns []sql.Column, err error) {
	switch {
	case version == s.Version:
		return s.Live(), nil
	case version > s.Version:
		return nil, corruptf("schema version %d", version)
	}
	for c := range s.of(version) {
		columns = append(columns, c.Column)
	}
	return columns, nil
}

// measure returns the decoded size of an untrusted block. It returns ErrTooLarge for a block
// that is more than twice as large as splits allows. A block of the one-row form has the size
// zero: it does not repeat anything.
func (b *blockDecoder) measure(h *blockHead, s *Schema) (size store.DecodedSize, err error) {
	if h.oneRow {
		return size, nil
	}
	columns, err := s.columnsAt(h.schema)
	if err != nil {
		return size, err
	}
	if err := b.dir.parse(h, columns); err != nil {
		return size, err
	}
	if err := b.dir.find(h); err != nil {
		return size, err
	}
	total, text := plainSize(h, len(columns)), 0
	budget := maxBlockBytes - h.rows*leastRowBytes(len(columns))
	for i := 0; i < len(columns) && text <= budget; i++ {
		c := &b.dir.columns[i]
		if c.cells || c.codec == codecAbsent {
			if total += h.rows * decodedCellBytes; !h.partial {
				return size, corruptf("absent values in a block of version %d", blockVersion)
			}
		}
		if c.codec == codecDictionary {
			n, err := b.dictionaryBytes(c, h.rows)
			if text += n; err != nil {
				return size, err
			}
		}
	}
	if text > budget {
		return size, fmt.Errorf("%w: a block of %d rows and %d columns decodes to more than %d KiB", ErrTooLarge, h.rows, len(columns), maxBlockBytes>>10)
	}
	return store.DecodedSize{Bytes: total + text, TextBytes: text}, nil
}

// leastRowBytes is what splits counts for a row in which all columns are absent.
func leastRowBytes(columns int) int { return 8 + 2*columns }

// plainSize is the decoded size of a block without dictionaries and absent values.
func plainSize(h *blockHead, columns int) int { return h.size + h.rows*(1+columns)*decodedValueBytes }

// dictionaryBytes returns the total length of the texts of a dictionary column.
func (b *blockDecoder) dictionaryBytes(c *columnHead, rows int) (total int, err error) {
	if rows < aggregateRows {
		return 0, corruptf("dictionary in a block of %d rows", rows)
	}
	d := newDecoder(c.body)
	if b.ints = resize(b.ints, rows); c.cells {
		for range 3 { // see appendCells
			d.ints(b.ints)
		}
	}
	if c.nulls > 0 {
		d.take((rows + 7) / 8)
	}
	b.texts = resize(b.texts, d.count(1))
	for i := range b.texts {
		b.texts[i] = d.bytes()
	}
	numbers := b.ints[:rows-c.nulls]
	d.ints(numbers)
	for _, n := range numbers {
		if d.err() != nil || uint64(n) >= uint64(len(b.texts)) {
			d.fail("bad number of a text")
			break
		}
		total += len(b.texts[n])
	}
	return total, d.err()
}

// sizeOf is measure for a block that was encoded here or has passed the validator. It reads
// the directory only if the block can have dictionaries or absent values.
func (b *blockDecoder) sizeOf(block []byte, s *Schema) store.DecodedSize {
	if len(block) == 0 || block[0]&flagOneRow != 0 {
		return store.DecodedSize{}
	}
	h, err := parseHead(block)
	if err != nil {
		return store.DecodedSize{}
	}
	isText := func(c sql.Column) bool { return c.Type.Storage() == sql.StoreBytes }
	if h.schema == s.Version && !h.partial && (h.rows < aggregateRows || !slices.ContainsFunc(s.Live(), isText)) {
		return store.DecodedSize{Bytes: plainSize(&h, len(s.Live()))}
	}
	size, _ := b.measure(&h, s) // a reader of the block reports the error
	return size
}
