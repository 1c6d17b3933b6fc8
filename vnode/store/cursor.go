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
	blocks     []Block // index entries only, without Data
	nextBlock  int     // next index in blocks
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
		c.pageList = cache.get(c.file)
	}
	if c.pageList != nil {
		return nil
	}
	c.pageList, err = c.readList()
	if cache != nil && err == nil {
		cache.put(c.file, c.pageList)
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

// loadPage reads the index entries of the current page into c.blocks.
func (c *fileCursor) loadPage() (err error) {
	if len(c.blocks) > 0 && c.loadedPage == c.pageIndex {
		return nil
	}
	p, r := c.pageList[c.pageIndex], c.reader
	if c.lost.has(p.offset) {
		c.blocks = nil
		return nil
	}
	if r.pageBuffer, err = c.read(p, r.pageBuffer); err != nil {
		return err
	}
	if n := len(r.sparePages); c.blocks == nil && n > 0 {
		c.blocks, r.sparePages = r.sparePages[n-1], r.sparePages[:n-1]
	}
	c.blocks, err = parsePage(c.blocks, r.pageBuffer, p.offset)
	if c.lost != nil {
		c.blocks = slices.DeleteFunc(c.blocks, func(b Block) bool { return c.lost.has(b.offset) })
	}
	for i := range c.blocks {
		c.blocks[i].cursor = c
	}
	c.loadedPage = c.pageIndex
	return err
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
		for ; c.nextBlock < len(c.blocks) && c.blocks[c.nextBlock].Series <= series; c.nextBlock++ {
			if b := &c.blocks[c.nextBlock]; b.Series == series && span.overlaps(b.First, b.Last) {
				return b, nil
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
		for i := len(c.blocks) - 1; i >= 0; i-- {
			if b := &c.blocks[i]; b.Series == series && span.overlaps(b.First, b.Last) {
				return b, nil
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
		for i := range c.blocks {
			if c.blocks[i].Series > series {
				return c.blocks[i].Series, nil
			}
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
			b := c.blocks[c.nextBlock]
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
