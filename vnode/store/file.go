package store

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A file has blocks in order of series and first timestamp, and an index of two levels. Only
// the upper one is kept in memory: a byte for each block.
//
//	magic │ 64 blocks │ their page │ 64 blocks │ their page │ ... │ list of pages │ trailer
const (
	fileMagic    = "TARROWS1"
	rowsSuffix   = ".rows"
	pageBlocks   = 64
	trailerBytes = 8 // length and checksum of the list
	// entryBytes is no less than what an index takes for a block.
	entryBytes = 80
)

// fileInfo is what the manifest says of a file.
type fileInfo struct {
	number      uint64
	born        uint64 // number of the oldest file that it was merged from
	size        int64
	window      Span     // in which its blocks end; zero: in several
	first, last int64    // timestamps
	swept       id.Index // it holds nothing that was erased up to here, nor of later entries; zero: not known
}

// file is one that a store has or had.
type file struct {
	fileInfo
	path  string
	users atomic.Int32           // the manifest, and views; the last one has it removed
	pages atomic.Pointer[[]page] // nil until somebody has read them
	health
}

func newFile(dir string, info fileInfo) *file {
	f := &file{fileInfo: info, path: numbered(dir, info.number, rowsSuffix)}
	f.users.Store(1)
	return f
}

func numbered(dir string, number uint64, suffix string) string {
	return filepath.Join(dir, fmt.Sprintf("%08d%s", number, suffix))
}

// part is bytes of a file under one checksum, and the rows that depend on them.
type part struct {
	low, high   Series
	first, last int64
	offset      int64
	size        int
	sum         uint32
	stamp       hlc.Stamp // of the newest value; zero: not known
}

// page is the part with the entries of some blocks, which lie before it.
type page = part

func (b *Block) part() part {
	return part{b.Series, b.Series, b.First, b.Last, b.offset, b.Size, b.sum, b.Stamp}
}

func (p *part) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.low)), uint64(p.high-p.low))
	dst = binary.AppendUvarint(binary.AppendVarint(dst, p.first), uint64(p.last-p.first))
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.offset)), uint64(p.size))
	return binary.LittleEndian.AppendUint32(dst, p.sum)
}

// parsePages reads the list of pages.
func parsePages(src []byte) (pages []page, err error) {
	for r := unpack.From(src); len(r.Rest()) > 0; {
		p := page{low: Series(r.Uvarint())}
		p.high, p.first = p.low+Series(r.Uvarint()), r.Varint()
		p.last, p.offset, p.size, p.sum = p.first+int64(r.Uvarint()), int64(r.Uvarint()), int(r.Uvarint()), r.Uint32()
		if r.Err() != nil || p.offset < 0 || p.size <= 0 || p.size > pageBlocks*entryBytes {
			return nil, fmt.Errorf("%w: list of pages", ErrCorrupt)
		}
		pages = append(pages, p)
	}
	return pages, nil
}

// parsePage reads the entries of a page at an offset, in the memory of blocks.
func parsePage(blocks []Block, src []byte, offset int64) ([]Block, error) {
	blocks = blocks[:0]
	for r, from := unpack.From(src), (base{}); len(r.Rest()) > 0; {
		var b Block
		ok := b.readEntry(&r, from)
		if b.sum = r.Uint32(); !ok || r.Err() != nil {
			return nil, fmt.Errorf("%w: page at %d", ErrCorrupt, offset)
		}
		blocks, from = append(blocks, b), b.base()
	}
	for i := len(blocks) - 1; i >= 0; i-- {
		offset -= int64(blocks[i].Size)
		blocks[i].offset = offset
	}
	return blocks, nil
}
