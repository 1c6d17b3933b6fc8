package schemaless

import "sync"

// seriesCache holds the series that this host has stored or found, in any database. An entry is only a hint
// that the table exists. A full cache evicts random entries. Entries of dropped tables are evicted earlier.
//
// Invariant: series.cached is set if and only if the series is in byKey, and series.next is nil otherwise. An entry
// thus keeps at most one evicted series in memory, and no chain of them. Lookups write next with mu read-locked.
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

// A seriesFinder looks up the series of one request. A lookup in the map waits for three cache misses, one after
// another. A collector that polls sends its series in the order of its last request, so each series records
// the one that followed it (series.next), as the tables of a catalog do.
type seriesFinder struct {
	last   *series // the previous result, or nil
	misses int     // the wrong predictions since the last right one
}

// A finder uses the predictions of triedMisses in every missPeriod series, until one is right. If the order changes with
// each request, they would only cost time. If it has changed once, the corrected parts grow with each request.
const triedMisses, missPeriod = 8, 128

// find returns the series of a key, or nil.
func (f *seriesFinder) find(c *seriesCache, p *Protocol, key []byte) *series {
	previous := f.last
	var predicted *series
	if previous != nil {
		predicted = previous.next.Load()
	}

	if predicted != nil {
		if f.misses%missPeriod >= triedMisses {
			previous = nil
		} else if predicted.key == string(key) && predicted.protocol == p && predicted.cached.Load() {
			f.last, f.misses = predicted, 0
			return predicted
		}
		f.misses++
	}
	f.last = c.get(p, key, previous)
	return f.last
}

// get returns the series of a key, or nil. It records the result as the successor of previous, unless that is nil.
func (c *seriesCache) get(p *Protocol, key []byte, previous *series) *series {
	c.mu.RLock()
	defer c.mu.RUnlock()
	s := c.byKey[string(key)]
	if s != nil && s.protocol != p {
		s = nil
	}
	if previous != nil && previous.cached.Load() {
		previous.next.Store(s)
	}
	return s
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
	for _, other := range c.byKey {
		if c.bytes <= target {
			break
		}
		c.evictLocked(other)
	}
	c.byKey[s.key] = s
	s.cached.Store(true)
}

func (c *seriesCache) evictLocked(s *series) {
	c.bytes -= s.bytes()
	delete(c.byKey, s.key)
	s.cached.Store(false)
	s.next.Store(nil)
	s.handle.Store(nil)
}

// sampledEntries is the number of entries that put examines. If series expire as fast as they are
// created, about a quarter of the entries then have a dropped table.
const sampledEntries = 4

// evictDroppedLocked examines a few random entries, and evicts those whose handle keeps a dropped table in memory.
func (c *seriesCache) evictDroppedLocked() {
	examined := 0
	for _, s := range c.byKey {
		if t := s.handle.Load(); t != nil && !t.IsIndexed() {
			c.evictLocked(s)
		}
		examined++
		if examined == sampledEntries {
			return
		}
	}
}
