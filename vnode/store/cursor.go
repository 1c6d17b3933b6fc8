package store

import (
	"encoding/binary"
	"slices"
	"sort"
)

// This file reads one row file through its two-level index; file.go shows the layout. A page holds
// the index entries of up to 64 blocks, and a part is any byte range with its own checksum. A
// cursor belongs to one Reader and needs no lock. It verifies the checksum of every part that it
// returns, and skips the parts that are registered as lost.

// fileCursor is a Reader's position in one file. All reads of row files go through it.
type fileCursor struct {
	*file       // shared with other readers; supplies the path and the cached page list
	reader      *Reader
	lost        *loss  // damage to skip, or nil
	fd          input  // opened on first use
	ahead       []byte // read-ahead buffer; not yet verified
	aheadOffset int64  // file offset of ahead

	list   []page  // all pages of the file; set by seek
	page   int     // current index in list
	loaded int     // page that blocks belongs to, if blocks is not empty
	blocks []Block // index entries only, without Data
	next   int     // next index in blocks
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

// read reads p and verifies its checksum. It reuses memory if that is large enough.
func (c *fileCursor) read(p part, memory []byte) ([]byte, error) {
	memory = slices.Grow(memory[:0], p.size)[:p.size]
	if err := c.readAt(memory, p.offset); err != nil {
		return nil, c.readError(p, err)
	}
	if checksum(memory) != p.sum {
		return nil, c.readError(p, errChecksum)
	}
	return memory, nil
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

// seek moves to the first page that may contain the given series or a later one.
func (c *fileCursor) seek(series Series) error {
	if c.lost != nil && c.lost.all {
		c.page = 0 // c.list is empty
		return nil
	}
	if c.pages.Load() == nil {
		list, err := c.readList()
		if err != nil {
			return err
		}
		c.pages.Store(&list)
	}
	c.list = *c.pages.Load()
	c.page, c.next = sort.Search(len(c.list), func(i int) bool { return c.list[i].high >= series }), 0
	return nil
}

// load reads the index entries of the current page into c.blocks.
func (c *fileCursor) load() (err error) {
	if len(c.blocks) > 0 && c.loaded == c.page {
		return nil
	}
	p, r := c.list[c.page], c.reader
	if c.lost.has(p.offset) {
		c.blocks = nil
		return nil
	}
	if r.page, err = c.read(p, r.page); err != nil {
		return err
	}
	c.blocks, err = parsePage(c.blocks, r.page, p.offset)
	if c.lost != nil {
		c.blocks = slices.DeleteFunc(c.blocks, func(b Block) bool { return c.lost.has(b.offset) })
	}
	for i := range c.blocks {
		c.blocks[i].cursor = c
	}
	c.loaded = c.page
	return err
}

// peek advances to the next block of the series that overlaps span and returns it, or nil.
func (c *fileCursor) peek(series Series, span Span) (*Block, error) {
	for ; c.page < len(c.list) && c.list[c.page].low <= series; c.page, c.next = c.page+1, 0 {
		if p := &c.list[c.page]; !span.overlaps(p.first, p.last) {
			continue
		}
		if err := c.load(); err != nil {
			return nil, err
		}
		for ; c.next < len(c.blocks) && c.blocks[c.next].Series <= series; c.next++ {
			if b := &c.blocks[c.next]; b.Series == series && span.overlaps(b.First, b.Last) {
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
	for c.page = min(c.page, len(c.list)-1); c.page >= 0 && c.list[c.page].high >= series; c.page-- {
		if p := &c.list[c.page]; p.low > series || !span.overlaps(p.first, p.last) {
			continue
		}
		if err := c.load(); err != nil {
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
	for ; c.page < len(c.list); c.page++ {
		if err := c.load(); err != nil {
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
	for c.page, c.next = n/pageBlocks, n%pageBlocks; c.page < len(c.list); c.page, c.next = c.page+1, 0 {
		if err := c.load(); err != nil {
			return err
		}
		for ; c.next < len(c.blocks); c.next++ {
			b := c.blocks[c.next]
			if err := do(c.page*pageBlocks+c.next, &b); err != nil {
				return err
			}
		}
	}
	return nil
}

// release closes the file descriptor. The cursor keeps its position and its loaded page.
func (c *fileCursor) release() {
	_ = c.fd.Close() // read-only, so the error does not matter
	c.fd, c.ahead = nil, nil
}
