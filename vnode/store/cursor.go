package store

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// This file reads one row file through its two-level index; file.go shows the layout. A page holds
// the index entries of up to 64 blocks, and a region is any byte range with its own checksum. A
// cursor belongs to one Reader and needs no lock. It verifies the checksum of every region that it
// returns, and skips the regions that are registered as lost. Blocks are ordered by series, the ID
// of the rows of one table.

// fileCursor is a Reader's position in one file. All reads of row files go through it.
type fileCursor struct {
	*file       // shared with other readers
	reader      *Reader
	lost        *loss        // damage to skip, or nil
	covered     bool         // by Reader.columnTimes
	fd          fileio.Input // opened on first use
	ahead       []byte       // read-ahead buffer; not yet verified
	aheadOffset int64        // file offset of ahead

	pageList   []page  // all pages of the file; set by seek
	pageIndex  int     // current index in pageList
	loadedPage int     // page that blocks belongs to, if blocks is not empty
	blocks     []entry // read-only if index is set
	nextBlock  int     // next index in blocks

	index   *fileIndex // shares pageList and the decoded pages; nil if the reader has no cache
	current Block      // the last result of block
}

// readAhead is the size of a read during a sequential scan, in bytes.
const readAhead = 64 << 10

// readAt fills dst from the file.
func (c *fileCursor) readAt(dst []byte, offset int64) (err error) {
	if c.fd == nil {
		if c.fd, err = c.reader.open(c); err != nil {
			return err
		}
	}
	end := offset + int64(len(dst))
	if c.reader.sequential && len(dst) < readAhead/16 && (offset < c.aheadOffset || end > c.aheadOffset+int64(len(c.ahead))) {
		c.fetch(offset, readAhead)
	}
	if offset >= c.aheadOffset && end <= c.aheadOffset+int64(len(c.ahead)) {
		copy(dst, c.ahead[offset-c.aheadOffset:])
		return nil
	}
	_, err = c.fd.ReadAt(dst, offset)
	return err
}

// fetch fills the read-ahead buffer. It ignores errors, because readAt reads any missing bytes.
func (c *fileCursor) fetch(offset int64, size int) {
	c.ahead, c.aheadOffset = slices.Grow(c.ahead[:0], size)[:size], offset
	n, _ := c.fd.ReadAt(c.ahead, offset)
	c.ahead = c.ahead[:n]
}

// read reads p and verifies its checksum. It reuses buf if that is large enough.
func (c *fileCursor) read(p region, buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], p.size)[:p.size]
	if err := c.readAt(buf, p.offset); err != nil {
		return nil, c.readError(p, err)
	}
	if checksum(buf) != p.sum {
		return nil, c.readError(p, errChecksum)
	}
	return buf, nil
}

// readList reads the list of pages from the disk.
func (c *fileCursor) readList() ([]page, error) {
	p := c.trailer()
	var trailer [trailerBytes]byte
	if err := c.readAt(trailer[:], p.offset); err != nil {
		return nil, c.readError(p, err)
	}
	size := int64(binary.LittleEndian.Uint32(trailer[:]))
	if size == 0 || size > p.offset { // an all-zero trailer would pass the checksum
		return nil, c.readError(p, errChecksum)
	}
	p.offset, p.size, p.sum = p.offset-size, int(size), binary.LittleEndian.Uint32(trailer[4:])
	list, err := c.read(p, nil)
	if err != nil {
		return nil, err
	}
	return parsePages(list)
}

// loadList sets c.pageList, through the reader's cache if it has one.
func (c *fileCursor) loadList() (err error) {
	cache := c.reader.pageLists
	if cache != nil {
		c.index = cache.get(c.file)
	}
	if c.index != nil {
		c.pageList = c.index.list
		return nil
	}
	c.pageList, err = c.readList()
	if cache != nil && err == nil {
		c.index = cache.put(c.file, c.pageList)
	}
	return err
}

// seek moves to the first page that may contain the given series or a later one.
func (c *fileCursor) seek(series Series) error {
	if c.lost != nil && c.lost.wholeFile {
		c.pageIndex = 0 // c.pageList is empty
		return nil
	}
	if c.pageList == nil {
		if err := c.loadList(); err != nil {
			return err
		}
	}
	c.pageIndex, c.nextBlock = sort.Search(len(c.pageList), func(i int) bool { return c.pageList[i].maxSeries >= series }), 0
	return nil
}

// loadPage sets c.blocks to the index entries of the current page.
func (c *fileCursor) loadPage() (err error) {
	if len(c.blocks) > 0 && c.loadedPage == c.pageIndex {
		return nil
	}
	if c.lost.has(c.pageList[c.pageIndex].offset) {
		c.blocks = nil
		return nil
	}
	c.loadedPage = c.pageIndex
	if c.blocks, err = c.sharedPage(); c.lost != nil {
		c.blocks = slices.DeleteFunc(slices.Clone(c.blocks), func(e entry) bool { return c.lost.has(e.offset) })
	}
	return err
}

// sharedPage returns the entries of the current page, through the reader's cache if it has one.
func (c *fileCursor) sharedPage() (entries []entry, err error) {
	if c.index == nil {
		entries = c.blocks
	} else if cached := c.index.pages[c.pageIndex].Load(); cached != nil {
		return *cached, nil
	}
	p, r := c.pageList[c.pageIndex], c.reader
	if r.pageBuffer, err = c.read(p, r.pageBuffer); err != nil {
		return nil, err
	}
	if entries, err = parsePage(entries, r.pageBuffer, p.offset); err == nil && c.index != nil {
		r.pageLists.putPage(c.file, c.index, c.pageIndex, entries)
	}
	return entries, err
}

// block returns the block of an entry, without its Data. It is valid until the next call.
func (c *fileCursor) block(e *entry) *Block {
	b := &c.current
	b.Series, b.First, b.Last, b.Rows, b.Size = e.series, e.first, e.last, int(e.rows), int(e.size)
	b.HLCTime, b.MinHLCTime, b.Origin = e.hlcTime, e.minHLCTime, e.origin
	b.Data, b.cursor, b.offset, b.sum = nil, c, e.offset, e.sum
	return b
}

// entriesBefore returns the number of entries of the current page that belong to earlier series.
func (c *fileCursor) entriesBefore(series Series) int {
	return sort.Search(len(c.blocks), func(i int) bool { return c.blocks[i].series >= series })
}

// peek advances to the next block of the series that overlaps span and returns it, or nil. The
// caller calls seek first, and increments nextBlock to consume the block.
func (c *fileCursor) peek(series Series, span Span) (*Block, error) {
	for ; c.pageIndex < len(c.pageList) && c.pageList[c.pageIndex].minSeries <= series; c.pageIndex, c.nextBlock = c.pageIndex+1, 0 {
		if p := &c.pageList[c.pageIndex]; !span.overlaps(p.first, p.last) {
			continue
		}
		if err := c.loadPage(); err != nil {
			return nil, err
		}
		if c.nextBlock == 0 {
			c.nextBlock = c.entriesBefore(series)
		}
		for ; c.nextBlock < len(c.blocks) && c.blocks[c.nextBlock].series <= series; c.nextBlock++ {
			if e := &c.blocks[c.nextBlock]; span.overlaps(e.first, e.last) {
				return c.block(e), nil
			}
		}
	}
	return nil, nil
}

// latest returns the last block of the series that overlaps span, or nil.
func (c *fileCursor) latest(series Series, span Span) (*Block, error) {
	if err := c.seek(series + 1); err != nil {
		return nil, err
	}
	for c.pageIndex = min(c.pageIndex, len(c.pageList)-1); c.pageIndex >= 0 && c.pageList[c.pageIndex].maxSeries >= series; c.pageIndex-- {
		if p := &c.pageList[c.pageIndex]; p.minSeries > series || !span.overlaps(p.first, p.last) {
			continue
		}
		if err := c.loadPage(); err != nil {
			return nil, err
		}
		for i := c.entriesBefore(series+1) - 1; i >= 0 && c.blocks[i].series == series; i-- {
			if e := &c.blocks[i]; span.overlaps(e.first, e.last) {
				return c.block(e), nil
			}
		}
	}
	return nil, nil
}

// nextSeries returns the first series in the file that is greater than series, or zero.
func (c *fileCursor) nextSeries(series Series) (Series, error) {
	if err := c.seek(series + 1); err != nil {
		return 0, err
	}
	for ; c.pageIndex < len(c.pageList); c.pageIndex++ {
		if err := c.loadPage(); err != nil {
			return 0, err
		}
		if i := c.entriesBefore(series + 1); i < len(c.blocks) {
			return c.blocks[i].series, nil
		}
	}
	return 0, nil
}

// eachBlock calls do for every block of the file, starting at block n. It does not load their data.
func (c *fileCursor) eachBlock(n int, do func(n int, b *Block) error) error {
	if err := c.seek(0); err != nil {
		return err
	}
	for c.pageIndex, c.nextBlock = n/pageBlocks, n%pageBlocks; c.pageIndex < len(c.pageList); c.pageIndex, c.nextBlock = c.pageIndex+1, 0 {
		if err := c.loadPage(); err != nil {
			return err
		}
		for ; c.nextBlock < len(c.blocks); c.nextBlock++ {
			b := *c.block(&c.blocks[c.nextBlock])
			if err := do(c.pageIndex*pageBlocks+c.nextBlock, &b); err != nil {
				return err
			}
		}
	}
	c.pageList, c.blocks = nil, nil // or a scan of all files would end up with the index of each
	return nil
}

// release closes the file descriptor. The cursor keeps its position and its loaded page.
func (c *fileCursor) release() {
	_ = c.fd.Close() // read-only, so the error does not matter
	c.fd, c.ahead = nil, nil
}
