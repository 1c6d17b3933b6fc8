package store

import (
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
)

// defaultPageListBytes is the limit of a new Disk's pageListCache. It covers about 60 million blocks.
const defaultPageListBytes = 64 << 20

// A pageListCache holds the page lists of the row files that readers of a View have used, for all stores
// of a host. Compaction and the other scans of whole files bypass it. A full cache evicts random lists,
// because a query over more files than fit would miss every time if the oldest were evicted.
//
// A Reader keeps the lists that it uses, so an eviction never makes it read one twice.
type pageListCache struct {
	maxBytes int64

	mu    sync.RWMutex
	lists map[*file][]page // the lists are immutable
	bytes int64
}

func listBytes(list []page) int64 { return alloc.Size[page](cap(list)) }

// get returns the page list of f, or nil.
func (c *pageListCache) get(f *file) []page {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.lists[f]
}

// put adds the page list of f, and then evicts lists until the cache has at most maxBytes.
func (c *pageListCache) put(f *file, list []page) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(f) // another reader may have added it
	c.lists[f] = list
	c.bytes += listBytes(list)
	for other := range c.lists {
		if c.bytes <= c.maxBytes {
			break
		}
		c.removeLocked(other)
	}
}

// remove drops the page lists of files that will not be read again.
func (c *pageListCache) remove(files ...*file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range files {
		c.removeLocked(f)
	}
}

func (c *pageListCache) removeLocked(f *file) {
	c.bytes -= listBytes(c.lists[f])
	delete(c.lists, f)
}
