package store

import (
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// defaultPageListBytes is the limit of a new Disk's pageListCache. It covers about 60 million blocks.
const defaultPageListBytes = 64 << 20

// A pageListCache holds the indexes of the row files that readers of a View have used, for all stores
// of a host. Compaction and the other scans of whole files bypass it. A full cache evicts at random,
// because a query over more files than fit would miss every time if the oldest were evicted.
//
// Queries visit tables by name, and files hold them by series. So consecutive tables rarely share a page, and
// without the cache each of them would decode one. Decoded pages get the room that the lists leave, and go first.
//
// A Reader keeps the lists that it uses, so an eviction never makes it read one twice.
type pageListCache struct {
	maxBytes int64 // of lists and decoded pages together

	mu         sync.RWMutex
	lists      map[*file]*fileIndex
	bytes      int64 // of the lists
	entryBytes int64 // of the decoded pages
}

// A fileIndex is the page list of a file, and some of its pages.
type fileIndex struct {
	list  []page                    // immutable
	pages []atomic.Pointer[[]entry] // for each element of list, nil or its immutable entries

	// Guarded by pageListCache.mu:
	entryBytes int64
}

func listBytes(list []page) int64 { return alloc.Size[page](cap(list)) + alloc.Size[*entry](len(list)) }

// get returns the index of f, or nil.
func (c *pageListCache) get(f *file) *fileIndex {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.lists[f]
}

// put adds the page list of f, and then evicts until the cache has at most maxBytes.
func (c *pageListCache) put(f *file, list []page) *fileIndex {
	x := &fileIndex{list: list, pages: make([]atomic.Pointer[[]entry], len(list))}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(f) // another reader may have added it
	c.lists[f] = x
	c.bytes += listBytes(list)
	for _, other := range c.lists {
		if c.entryBytes == 0 || c.hasRoomLocked(0) {
			break
		}
		c.dropPagesLocked(other)
	}
	for other := range c.lists {
		if c.hasRoomLocked(0) {
			break
		}
		c.removeLocked(other)
	}
	return x
}

func (c *pageListCache) hasRoomLocked(bytes int64) bool {
	return c.bytes+c.entryBytes+bytes <= c.maxBytes
}

// maxEvictions bounds the files that one call of putPage looks at.
const maxEvictions = 8

// putPage adds page i of f, if the pages of other files make room for it.
func (c *pageListCache) putPage(f *file, x *fileIndex, i int, entries []entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lists[f] != x || x.pages[i].Load() != nil {
		return
	}
	bytes, tries := alloc.Size[entry](cap(entries)), 0
	for _, other := range c.lists {
		tries++
		if c.hasRoomLocked(bytes) || tries > maxEvictions {
			break
		}
		if other != x {
			c.dropPagesLocked(other)
		}
	}
	if c.hasRoomLocked(bytes) {
		x.pages[i].Store(&entries)
		x.entryBytes += bytes
		c.entryBytes += bytes
	}
}

// remove drops the indexes of files that will not be read again.
func (c *pageListCache) remove(files ...*file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range files {
		c.removeLocked(f)
	}
}

func (c *pageListCache) removeLocked(f *file) {
	if x := c.lists[f]; x != nil {
		c.dropPagesLocked(x)
		c.bytes -= listBytes(x.list)
		delete(c.lists, f)
	}
}

func (c *pageListCache) dropPagesLocked(x *fileIndex) {
	for i := 0; x.entryBytes > 0 && i < len(x.pages); i++ {
		x.pages[i].Store(nil)
	}
	c.entryBytes -= x.entryBytes
	x.entryBytes = 0
}
