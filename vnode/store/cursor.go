package store

import (
	"encoding/binary"
	"slices"
	"sort"
)

// fileCursor is a Reader's place in one file. It is the only one that reads files.
type fileCursor struct {
	*file
	reader *Reader
	lost   *loss  // what it passes over; nil: nothing
	fd     input  // nil until it is needed
	ahead  []byte // what was read at once, not checked
	at     int64  // its offset

	list   []page
	page   int     // at hand
	loaded int     // the page that blocks are of, if there are any
	blocks []Block // without their data
	next   int     // of blocks
}

// readAhead is how much is read at once by who reads a file from end to end.
const readAhead = 64 << 10

// readAt fills dst from the file.
func (c *fileCursor) readAt(dst []byte, offset int64) (err error) {
	if c.fd == nil {
		if c.fd, err = c.reader.open(c); err != nil {
			return err
		}
	}
	end := offset + int64(len(dst))
	if c.reader.sequential && len(dst) < readAhead/16 && (offset < c.at || end > c.at+int64(len(c.ahead))) {
		c.fetch(offset, readAhead)
	}
	if offset >= c.at && end <= c.at+int64(len(c.ahead)) {
		copy(dst, c.ahead[offset-c.at:])
		return nil
	}
	_, err = c.fd.ReadAt(dst, offset)
	return err
}

// fetch reads ahead. What it fails to get is asked for by readAt.
func (c *fileCursor) fetch(offset int64, size int) {
	c.ahead, c.at = slices.Grow(c.ahead[:0], size)[:size], offset
	n, _ := c.fd.ReadAt(c.ahead, offset)
	c.ahead = c.ahead[:n]
}

// read reads a part into memory, if that is enough, and checks it.
func (c *fileCursor) read(p part, memory []byte) ([]byte, error) {
	memory = slices.Grow(memory[:0], p.size)[:p.size]
	if err := c.readAt(memory, p.offset); err != nil {
		return nil, c.failed(p, err)
	}
	if checksum(memory) != p.sum {
		return nil, c.failed(p, errChanged)
	}
	return memory, nil
}

// readList reads the list of pages from the disk.
func (c *fileCursor) readList() ([]page, error) {
	p := c.trailer()
	var trailer [trailerBytes]byte
	if err := c.readAt(trailer[:], p.offset); err != nil {
		return nil, c.failed(p, err)
	}
	size := int64(binary.LittleEndian.Uint32(trailer[:]))
	if size == 0 || size > p.offset { // zeros have a checksum of zero
		return nil, c.failed(p, errChanged)
	}
	p.offset, p.size, p.sum = p.offset-size, int(size), binary.LittleEndian.Uint32(trailer[4:])
	list, err := c.read(p, nil)
	if err != nil {
		return nil, err
	}
	return parsePages(list)
}

// seek stands before the first page that has a series, or a later one.
func (c *fileCursor) seek(of Series) error {
	if c.lost != nil && c.lost.all {
		c.page = 0 // of none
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
	c.page, c.next = sort.Search(len(c.list), func(i int) bool { return c.list[i].high >= of }), 0
	return nil
}

// load makes blocks those of the page at hand.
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
		c.blocks[i].in = c
	}
	c.loaded = c.page
	return err
}

// peek goes on to the next block of a series that has rows in a span; nil if there is none.
func (c *fileCursor) peek(of Series, span Span) (*Block, error) {
	for ; c.page < len(c.list) && c.list[c.page].low <= of; c.page, c.next = c.page+1, 0 {
		if p := &c.list[c.page]; !span.meets(p.first, p.last) {
			continue
		}
		if err := c.load(); err != nil {
			return nil, err
		}
		for ; c.next < len(c.blocks) && c.blocks[c.next].Series <= of; c.next++ {
			if b := &c.blocks[c.next]; b.Series == of && span.meets(b.First, b.Last) {
				return b, nil
			}
		}
	}
	return nil, nil
}

// latest is the last block of a series that has rows in a span; nil if there is none.
func (c *fileCursor) latest(of Series, span Span) (*Block, error) {
	if err := c.seek(of + 1); err != nil {
		return nil, err
	}
	for c.page = min(c.page, len(c.list)-1); c.page >= 0 && c.list[c.page].high >= of; c.page-- {
		if p := &c.list[c.page]; p.low > of || !span.meets(p.first, p.last) {
			continue
		}
		if err := c.load(); err != nil {
			return nil, err
		}
		for i := len(c.blocks) - 1; i >= 0; i-- {
			if b := &c.blocks[i]; b.Series == of && span.meets(b.First, b.Last) {
				return b, nil
			}
		}
	}
	return nil, nil
}

// after is the first series of the file behind one; zero if there is none.
func (c *fileCursor) after(of Series) (Series, error) {
	if err := c.seek(of + 1); err != nil {
		return 0, err
	}
	for ; c.page < len(c.list); c.page++ {
		if err := c.load(); err != nil {
			return 0, err
		}
		for i := range c.blocks {
			if c.blocks[i].Series > of {
				return c.blocks[i].Series, nil
			}
		}
	}
	return 0, nil
}

// each calls do for the blocks of the file from the n-th on, without their data.
func (c *fileCursor) each(n int, do func(n int, b *Block) error) error {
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

// release gives back the descriptor. The cursor keeps its place and its page.
func (c *fileCursor) release() {
	_ = c.fd.Close() // it was only read
	c.fd, c.ahead = nil, nil
}
