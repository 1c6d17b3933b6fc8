package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the format of row files and writes them; cursor.go reads them. It also declares
// the types in which callers see rows: Series, Span, Block and Catalog. A file never changes once
// it is finished, so readers need no lock. A page holds the index entries of up to 64 blocks. Each
// block, each page and the page list is a part: a byte range with its own checksum.

// A row file holds blocks sorted by series and first timestamp, and a two-level index. Only the
// upper level, the page list, is kept in memory. It takes about one byte per block.
//
//	magic │ 64 blocks │ their page │ 64 blocks │ their page │ ... │ list of pages │ trailer
const (
	fileMagic    = "TARROWS1"
	rowsSuffix   = ".rows"
	pageBlocks   = 64
	trailerBytes = 8 // length and checksum of the list
	// entryBytes is an upper bound of the size of a block's index entry.
	entryBytes = 80
)

// fileInfo is a file's entry in the manifest.
type fileInfo struct {
	number      uint64
	firstNumber uint64 // number of the oldest file merged into this one
	size        int64
	window      Span  // window in which the blocks end; zero if there are several
	first, last int64 // timestamps
	// swept is the log index as of which the file was written, or zero if unknown. The file has
	// no rows deleted up to this index and no data from later entries.
	swept id.Index
}

// file is a reference-counted row file. Views may still use it after the store has replaced it.
type file struct {
	fileInfo
	path  string
	users atomic.Int32           // references from the manifest and views; removed at zero
	pages atomic.Pointer[[]page] // nil until first read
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

// part is a byte range of a file covered by one checksum, with the range of rows that depend on it.
type part struct {
	low, high   Series
	first, last int64
	offset      int64
	size        int
	sum         uint32
	hlcTime     hlc.Timestamp // HLC timestamp of the newest value; zero if unknown
}

// page is a part that holds the index entries of the blocks directly before it.
type page = part

func (b *Block) part() part {
	return part{b.Series, b.Series, b.First, b.Last, b.offset, b.Size, b.sum, b.HLCTime}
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
			return nil, fmt.Errorf("%w: invalid page list", ErrCorrupt)
		}
		pages = append(pages, p)
	}
	return pages, nil
}

// parsePage decodes the index page src, located at offset. It reuses the storage of blocks.
func parsePage(blocks []Block, src []byte, offset int64) ([]Block, error) {
	blocks = blocks[:0]
	for r, from := unpack.From(src), (base{}); len(r.Rest()) > 0; {
		var b Block
		ok := b.readEntry(&r, from)
		if b.sum = r.Uint32(); !ok || r.Err() != nil {
			return nil, fmt.Errorf("%w: invalid index page at offset %d", ErrCorrupt, offset)
		}
		blocks, from = append(blocks, b), b.base()
	}
	for i := len(blocks) - 1; i >= 0; i-- {
		offset -= int64(blocks[i].Size)
		blocks[i].offset = offset
	}
	return blocks, nil
}

var (
	// ErrDamaged means that the disk did not return the data that was written to it.
	ErrDamaged = errors.New("data on disk is damaged")
	// ErrCorrupt means that stored or received bytes are not in this version's format.
	ErrCorrupt = errors.New("corrupt data")
)

// A Series identifies the rows written to one table. Zero is not a valid series.
type Series uint64

// A Span is the half-open timestamp range [From, To).
type Span struct{ From, To int64 }

// Always is the span that covers all time.
var Always = Span{From: math.MinInt64, To: math.MaxInt64}

// overlaps reports whether s overlaps the closed range [first, last].
func (s Span) overlaps(first, last int64) bool { return first < s.To && last >= s.From }

// A Block is a group of rows of one series, with its index entry.
type Block struct {
	Series      Series
	First, Last int64 // timestamps
	Rows        int
	Size        int           // of Data, in bytes
	HLCTime     hlc.Timestamp // HLC timestamp of the newest value
	Origin      id.Cluster    // origin of the newest value
	Oldest      hlc.Timestamp // lower bound of the values' HLC timestamps
	Data        []byte        // nil if still in a file; see Reader.Load
	Decoded     DecodedSize   // set for Add; not stored in the index

	in        *fileCursor
	offset    int64
	sum       uint32
	damage    *DamageError // set in a Reader's placeholder for a damaged range
	immutable bool         // Data belongs to a head and is immutable
}

// DecodedSize is the memory that a decoded block takes.
type DecodedSize struct {
	Bytes     int
	TextBytes int // the part of Bytes that dictionaries expand to
}

// maxBlockBytes limits allocations whose size is read from an index.
const maxBlockBytes = 64 << 20

// Large reports whether b is large enough to be left as it is: its header and index entry are less
// than a tenth of its size, and decoding it costs more than finding it.
func (b *Block) Large() bool { return b.Rows >= 512 || b.Size >= 4<<10 }

// base holds the values against which a block's index entry is delta-encoded.
type base struct {
	series  Series
	first   int64
	hlcTime hlc.Timestamp
	origin  id.Cluster
}

func (b *Block) base() base { return base{b.Series, b.First, b.HLCTime, b.Origin} }

// appendEntry appends the index entry of b, without its data and offset.
func (b *Block) appendEntry(dst []byte, from base) []byte {
	dst = binary.AppendUvarint(dst, uint64(b.Series-from.series))
	dst = binary.AppendVarint(dst, b.First-from.first)
	dst = binary.AppendUvarint(dst, uint64(b.Last-b.First))
	dst = binary.AppendUvarint(dst, uint64(b.Rows))
	dst = binary.AppendUvarint(dst, uint64(b.Size))
	dst = binary.AppendVarint(dst, int64(b.HLCTime-from.hlcTime))
	dst = binary.AppendUvarint(dst, uint64(b.Origin^from.origin))
	return binary.AppendUvarint(dst, uint64(b.HLCTime-b.Oldest))
}

// readEntry decodes the output of appendEntry and reports whether it is a valid block.
func (b *Block) readEntry(r *unpack.Reader, from base) bool {
	b.Series = from.series + Series(r.Uvarint())
	b.First = from.first + r.Varint()
	b.Last = b.First + int64(r.Uvarint())
	b.Rows, b.Size = int(r.Uvarint()), int(r.Uvarint())
	b.HLCTime = from.hlcTime + hlc.Timestamp(r.Varint())
	b.Origin = from.origin ^ id.Cluster(r.Uvarint())
	b.Oldest = b.HLCTime - hlc.Timestamp(r.Uvarint())
	return b.Series > 0 && b.First <= b.Last && b.Rows > 0 && b.Size > 0 && b.Size <= maxBlockBytes
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// A Catalog interprets blocks according to the records from which it was built. It is used by
// one goroutine at a time.
type Catalog interface {
	// Retention returns the oldest retained timestamp and the width of a time window.
	Retention() (oldest, window int64)
	// Garbage estimates how many bytes of b were dropped, or were deleted by entries after the
	// given index.
	Garbage(b *Block, after id.Index) (int, error)
	// Pack is a Packer that omits garbage.
	Pack(r *Reader, of Series, emit func(*Block) error) error
}

// A Packer reads a series and emits its rows in time order, in as few blocks as it can. The Data
// of each block is set and is valid until emit returns.
type Packer func(r *Reader, of Series, emit func(*Block) error) error

// writebackBytes is the number of bytes written between writebacks. It limits the I/O that can be
// queued ahead of a WAL sync.
const writebackBytes = 64 << 10

// output is a new file that is written back in chunks, so that no sync takes long.
type output struct {
	fd      *os.File
	written int
	buffer  []byte
}

func create(path string) (*output, error) {
	fd, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	return &output{fd: fd}, nil
}

func (o *output) size() int64 { return int64(o.written + len(o.buffer)) }

func (o *output) write(b []byte) error {
	for len(o.buffer)+len(b) >= writebackBytes {
		n := writebackBytes - len(o.buffer)
		o.buffer, b = append(o.buffer, b[:n]...), b[n:]
		if _, err := o.fd.Write(o.buffer); err != nil {
			return err
		}
		if err := writeOut(o.fd, o.written, writebackBytes); err != nil {
			return err
		}
		o.written, o.buffer = o.written+writebackBytes, o.buffer[:0]
	}
	o.buffer = append(o.buffer, b...)
	return nil
}

// finish writes the last bytes, then syncs and closes the file. It does not sync the directory.
func (o *output) finish(last []byte) error {
	if err := o.write(last); err != nil {
		return err
	}
	if _, err := o.fd.Write(o.buffer); err != nil {
		return err
	}
	return errors.Join(o.fd.Sync(), o.fd.Close())
}

// discard removes a file that was not finished.
func (o *output) discard() error {
	_ = o.fd.Close() // finish may have closed it already
	return os.Remove(o.fd.Name())
}

// writer writes blocks to row files. After an error, only discard may be called.
type writer struct {
	dir      string
	number   func() uint64 // allocates the next file number
	limit    int64         // size in bytes at which a file is finished
	template fileInfo      // supplies window, swept and firstNumber (zero: the file's own number)
	done     []*file

	// The current file:
	out     *output // nil if no file is open
	info    fileInfo
	list    []byte
	page    page
	entries []byte
	count   int // number of index entries in entries
	last    base
}

// add writes b, whose Data must be set. b must not sort before the last block of the current file.
func (w *writer) add(b *Block) error {
	if w.out == nil {
		if err := w.begin(b); err != nil {
			return err
		}
	}
	if b.Series < w.last.series || b.Series == w.last.series && b.First < w.last.first {
		return fmt.Errorf("%w: blocks out of order: block %d of series %d follows block %d of series %d", ErrCorrupt, b.First, b.Series, w.last.first, w.last.series)
	}
	if w.count == 0 {
		w.page, w.last = b.part(), base{}
	}
	w.page.high, w.page.first, w.page.last = b.Series, min(w.page.first, b.First), max(w.page.last, b.Last)
	w.info.first, w.info.last = min(w.info.first, b.First), max(w.info.last, b.Last)
	w.entries = binary.LittleEndian.AppendUint32(b.appendEntry(w.entries, w.last), checksum(b.Data))
	w.last, w.count = b.base(), w.count+1
	switch err := w.out.write(b.Data); {
	case err != nil:
		return err
	case w.out.size() >= w.limit:
		return w.finishFile()
	case w.count == pageBlocks:
		return w.endPage()
	}
	return nil
}

func (w *writer) begin(b *Block) (err error) {
	w.info, w.list, w.last = w.template, w.list[:0], base{}
	w.info.number, w.info.first, w.info.last = w.number(), b.First, b.Last
	if w.info.firstNumber == 0 {
		w.info.firstNumber = w.info.number
	}
	if w.out, err = create(numbered(w.dir, w.info.number, rowsSuffix)); err != nil {
		return err
	}
	return w.out.write([]byte(fileMagic))
}

func (w *writer) endPage() error {
	if w.count == 0 {
		return nil
	}
	entries := w.entries
	w.page.offset, w.page.size, w.page.sum = w.out.size(), len(entries), checksum(entries)
	w.list, w.entries, w.count = w.page.append(w.list), entries[:0], 0
	return w.out.write(entries)
}

// finishFile finishes the current file, if there is one.
func (w *writer) finishFile() error {
	if w.out == nil {
		return nil
	}
	if err := w.endPage(); err != nil {
		return err
	}
	end := binary.LittleEndian.AppendUint32(w.list, uint32(len(w.list)))
	if err := w.out.finish(binary.LittleEndian.AppendUint32(end, checksum(w.list))); err != nil {
		return err
	}
	w.info.size, w.out = w.out.size(), nil
	w.done = append(w.done, newFile(w.dir, w.info))
	return nil
}

// discard removes all files that w has written.
func (w *writer) discard() (err error) {
	if w.out != nil {
		err = w.out.discard()
	}
	for _, f := range w.done {
		err = errors.Join(err, os.Remove(f.path))
	}
	w.out, w.done = nil, nil
	return err
}
