package schemaless

import "sync"

// seriesCache holds the series that this host has stored or found, in any database. An entry is only a hint
// that the table exists. A full cache evicts random entries. Entries of dropped tables are evicted earlier.
type seriesCache struct {
	maxBytes     int64
	catalogBytes func() int64

	mu    sync.RWMutex
	byKey map[string]*series
	bytes int64
}

// minCacheBytes is for a host that forwards series, but stores few tables itself.
const minCacheBytes = 16 << 20

// limit follows the size of the catalog, so that expired series do not accumulate. A table is usually
// about three times as large as its entry, which also covers the tables of other hosts.
func (c *seriesCache) limit() int64 { return min(c.maxBytes, max(minCacheBytes, c.catalogBytes())) }

// get returns the series of a key, or nil.
func (c *seriesCache) get(p *Protocol, key []byte) *series {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.byKey[string(key)]; s != nil && s.protocol == p {
		return s
	}
	return nil
}

func (c *seriesCache) put(s *series) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey[s.key] != nil {
		return
	}
	c.evictDroppedLocked()
	size := s.bytes()
	target := max(c.limit(), c.bytes-size) // shrink gradually, because readers wait for the lock
	c.bytes += size
	for key, other := range c.byKey {
		if c.bytes <= target {
			break
		}
		c.bytes -= other.bytes()
		delete(c.byKey, key)
	}
	c.byKey[s.key] = s
}

// sampledEntries is the number of entries that put examines. If series expire as fast as they are
// created, about a quarter of the entries then have a dropped table.
const sampledEntries = 4

// evictDroppedLocked examines a few random entries, and evicts those whose handle keeps a dropped table in memory.
func (c *seriesCache) evictDroppedLocked() {
	examined := 0
	for key, s := range c.byKey {
		if t := s.handle.Load(); t != nil && !t.IsIndexed() {
			c.bytes -= s.bytes()
			delete(c.byKey, key)
		}
		examined++
		if examined == sampledEntries {
			return
		}
	}
}
