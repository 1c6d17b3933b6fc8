package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file defines the format of row files and writes them; cursor.go reads them. A file never
// changes once it is finished, so readers need no lock. A series is the ID of a table's rows, and a
// page holds the index entries of up to 64 blocks. Each block, each page and the page list is a
// region: a byte range with its own checksum.

// A row file holds blocks sorted by series and first timestamp, and a two-level index. The upper
// level, the page list, takes about one byte per block. page_cache.go caches it, and the pages that were used last.
//
//	magic │ 64 blocks │ their page │ 64 blocks │ their page │ ... │ list of pages │ trailer
const (
	fileMagic    = "TARROWS1"
	rowsSuffix   = ".rows"
	pageBlocks   = 64
	trailerBytes = 8 // length and checksum of the list
	// entryBytes is an upper bound of the size of a block's index entry.
	entryBytes = 80
	// minEntryBytes is a lower bound of it.
	minEntryBytes = 12
)

// fileInfo is a file's entry in the manifest.
type fileInfo struct {
	number      uint64
	firstNumber uint64 // number of the oldest file merged into this one
	size        int64
	window      Span  // time window that has each block's last timestamp; zero if windows are mixed
	first, last int64 // smallest and largest timestamp of its rows
	// asOf is the last log entry that was taken into account when the file was written, or zero if
	// unknown. The rows come from entries up to it, and the DELETEs up to it have been applied to them.
	asOf id.Index
}

// file is a reference-counted row file. Views may still use it after the store has replaced it.
type file struct {
	fileInfo
	path         string
	refs         atomic.Int32                 // references from the manifest and views; removed at zero
	usage        atomic.Pointer[Usage[Owner]] // nil until measured
	spans        atomic.Pointer[Spans]        // of its blocks, if windows are mixed; nil until first needed
	overlapBytes atomic.Int64                 // of its blocks that readers have merged with those of other files (overlap.go)
	health                                    // the damage that readers have found in it
}

func newFile(dir string, info fileInfo) *file {
	f := &file{fileInfo: info, path: numberedPath(dir, info.number, rowsSuffix)}
	f.refs.Store(1)
	return f
}

func numberedPath(dir string, number uint64, suffix string) string {
	return filepath.Join(dir, fmt.Sprintf("%08d%s", number, suffix))
}

// region is a byte range of a file covered by one checksum, with the range of rows that depend on it.
type region struct {
	minSeries, maxSeries Series // first and last series of those rows
	first, last          int64  // their smallest and largest timestamp
	offset               int64
	size                 int
	sum                  uint32        // CRC-32C of the bytes
	hlcTime              hlc.Timestamp // HLC timestamp of the newest value; zero if unknown
}

// page is a region that holds the index entries of the blocks directly before it.
type page = region

func (b *Block) region() region {
	return region{b.Series, b.Series, b.First, b.Last, b.offset, b.Size, b.sum, b.HLCTime}
}

func (p *region) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.minSeries)), uint64(p.maxSeries-p.minSeries))
	dst = binary.AppendUvarint(binary.AppendVarint(dst, p.first), uint64(p.last-p.first))
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.offset)), uint64(p.size))
	return binary.LittleEndian.AppendUint32(dst, p.sum)
}

// parsePages reads the list of pages.
func parsePages(src []byte) (pages []page, err error) {
	for r := unpack.From(src); len(r.Rest()) > 0; {
		p := page{minSeries: Series(r.Uvarint())}
		p.maxSeries, p.first = p.minSeries+Series(r.Uvarint()), r.Varint()
		p.last, p.offset, p.size, p.sum = p.first+int64(r.Uvarint()), int64(r.Uvarint()), int(r.Uvarint()), r.Uint32()
		if r.Err() != nil || p.offset < 0 || p.size <= 0 || p.size > pageBlocks*entryBytes {
			return nil, fmt.Errorf("%w: invalid page list", ErrCorrupt)
		}
		pages = append(pages, p)
	}
	return pages, nil
}

// An entry is the index entry of a block in a file. Unlike a Block it has no pointers, so readers can share it.
type entry struct {
	series              Series
	first, last, offset int64
	hlcTime, minHLCTime hlc.Timestamp
	origin              id.Cluster
	rows, size          int32
	sum                 uint32
}

func (e *entry) region() region {
	return region{e.series, e.series, e.first, e.last, e.offset, int(e.size), e.sum, e.hlcTime}
}

// parsePage decodes the index page src, located at offset. It reuses the storage of entries.
func parsePage(entries []entry, src []byte, offset int64) ([]entry, error) {
	entries = slices.Grow(entries[:0], min(pageBlocks, len(src)/minEntryBytes))
	var b Block
	for r := unpack.From(src); len(r.Rest()) > 0; {
		ok := b.readEntry(&r, b.base())
		sum := r.Uint32()
		if !ok || r.Err() != nil || b.Rows > math.MaxInt32 {
			return nil, fmt.Errorf("%w: invalid index page at offset %d", ErrCorrupt, offset)
		}
		entries = append(entries, entry{b.Series, b.First, b.Last, 0, b.HLCTime, b.MinHLCTime, b.Origin, int32(b.Rows), int32(b.Size), sum})
	}
	for i := len(entries) - 1; i >= 0; i-- {
		offset -= int64(entries[i].size)
		entries[i].offset = offset
	}
	return entries, nil
}

var (
	// ErrDamaged means that the disk did not return the data that was written to it.
	ErrDamaged = errors.New("data on disk is damaged")
	// ErrCorrupt means that stored or received bytes are not in this version's format.
	ErrCorrupt = unpack.ErrCorrupt
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// writer writes blocks to row files. After an error, only discard may be called.
type writer struct {
	dir        string
	nextNumber func() uint64 // allocates the next file number
	limit      int64         // size in bytes at which a file is finished
	template   fileInfo      // supplies window, asOf and firstNumber (zero: the file's own number)
	done       []*file       // the finished files
	sharing    sharing       // replaces repeated sections of blocks

	// The current file:
	out      *fileio.Output // nil if no file is open
	info     fileInfo
	list     []byte // encoded list of its finished pages
	page     page   // the page that is being filled
	entries  []byte // encoded index entries of that page
	count    int    // number of index entries in entries
	previous base   // the previous block, against which the next entry is delta-encoded
}

// add writes b, whose Data must be set. b must not sort before the last block of the current file.
func (w *writer) add(b *Block) error {
	if w.out == nil {
		if err := w.begin(b); err != nil {
			return err
		}
	}
	if b.Series < w.previous.series || b.Series == w.previous.series && b.First < w.previous.first {
		return fmt.Errorf("%w: blocks out of order: block %d of series %d follows block %d of series %d",
			ErrCorrupt, b.First, b.Series, w.previous.first, w.previous.series)
	}

	stored := *b
	stored.Data = w.sharing.encode(b.Data, w.out.Size())
	stored.Size, b = len(stored.Data), &stored

	if w.count == 0 {
		w.page, w.previous = b.region(), base{}
	}
	w.page.maxSeries, w.page.first, w.page.last = b.Series, min(w.page.first, b.First), max(w.page.last, b.Last)
	w.info.first, w.info.last = min(w.info.first, b.First), max(w.info.last, b.Last)
	w.entries = binary.LittleEndian.AppendUint32(b.appendEntry(w.entries, w.previous), checksum(b.Data))
	w.previous, w.count = b.base(), w.count+1

	switch err := w.out.Write(b.Data); {
	case err != nil:
		return err
	case w.out.Size() >= w.limit:
		return w.finishFile()
	case w.count == pageBlocks:
		return w.endPage()
	}
	return nil
}

func (w *writer) begin(b *Block) (err error) {
	w.info, w.list, w.previous = w.template, w.list[:0], base{}
	w.sharing.forget()
	w.info.number, w.info.first, w.info.last = w.nextNumber(), b.First, b.Last
	if w.info.firstNumber == 0 {
		w.info.firstNumber = w.info.number
	}
	if w.out, err = fileio.Create(numberedPath(w.dir, w.info.number, rowsSuffix)); err != nil {
		return err
	}
	return w.out.Write([]byte(fileMagic))
}

func (w *writer) endPage() error {
	if w.count == 0 {
		return nil
	}
	entries := w.entries
	w.page.offset, w.page.size, w.page.sum = w.out.Size(), len(entries), checksum(entries)
	w.list, w.entries, w.count = w.page.append(w.list), entries[:0], 0
	return w.out.Write(entries)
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
	if err := w.out.Finish(binary.LittleEndian.AppendUint32(end, checksum(w.list))); err != nil {
		return err
	}
	w.info.size, w.out = w.out.Size(), nil
	w.done = append(w.done, newFile(w.dir, w.info))
	return nil
}

// discard removes all files that w has written.
func (w *writer) discard() (err error) {
	if w.out != nil {
		err = w.out.Discard()
	}
	for _, f := range w.done {
		err = errors.Join(err, os.Remove(f.path))
	}
	w.out, w.done = nil, nil
	return err
}
