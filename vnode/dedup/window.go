// Package dedup tracks the statement IDs in the last 30 seconds of a log, with their outcomes, so
// that a retried statement is answered without being executed again (R46 in
// docs/internals/quorum.md). It persists nothing: the owner of a Window stores the added IDs and
// adds them again after a restart.
//
// Deduplication must give the same result on every replica and in every replay. The leader
// therefore records in each entry the first index whose IDs have not expired
// ([Window.From]). A replay may find stored IDs from later in the log, so an ID is a duplicate only
// of one at an earlier position ([Window.Seen]).
package dedup

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	// TTL is how long an ID is remembered, measured by the HLC timestamps in the log.
	TTL = 30 * time.Second
	// maxStep caps the time counted between two consecutive entries. HLC timestamps jump when
	// a leader with a fast clock takes over, and that must not expire an ID that a client is
	// about to retry.
	maxStep = time.Second
	// MaxIDs limits the number of remembered IDs. Each takes about 80 bytes.
	MaxIDs = 1 << 20
)

// PositionBits is the number of low bits of a Position that hold the offset within the entry.
const PositionBits = 24

// A Position identifies a statement in a log: an entry index and an offset within that entry.
type Position uint64

// Index returns the index of the entry that contains p.
func (p Position) Index() id.Index { return id.Index(p >> PositionBits) }

// An Outcome is the result of a statement, with its position in the log.
type Outcome interface{ Place() Position }

// A Window holds the recent statement IDs of one replica. It is safe for concurrent use: the
// apply loop adds to it, and the leader's proposer calls From.
//
// An ID goes through two steps. From expires it, by age or because there are more than MaxIDs. Evict
// frees it later, when no replay of the log can need it.
//
//	entries:  [ expired, not yet evicted | live ]
//
// The age of an entry is the sum of the gaps between the entries from it on, each capped at maxStep.
// With entries at 0 s, 0.5 s and 60 s, the first is 1.5 s old at the third. Every method keeps the
// totals below up to date, so that From visits each expired entry only once.
type Window[K comparable, O Outcome] struct {
	mu   sync.Mutex
	byID map[K]O

	entries    []entry[K]    // the log entries that have IDs, by index
	count      int           // number of IDs in entries
	firstLive  int           // entries[firstLive:] are live, as of the last call of From
	expiredIDs int           // number of IDs in the expired entries
	liveSpan   time.Duration // sum of the capped gaps between the live entries
}

type entry[K comparable] struct {
	index     id.Index
	timestamp hlc.Timestamp
	ids       []K
}

// New returns an empty window.
func New[K comparable, O Outcome]() *Window[K, O] { return &Window[K, O]{byID: make(map[K]O)} }

// Len returns the number of remembered IDs.
func (w *Window[K, O]) Len() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.byID)
}

// Seen returns the outcome of the statement with the given ID. It reports true only if that
// statement precedes pos and is in entry from or a later one.
func (w *Window[K, O]) Seen(key K, pos Position, from id.Index) (O, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	o, ok := w.byID[key]
	return o, ok && o.Place() < pos && o.Place().Index() >= from
}

// Add records the outcome of a statement. timestamp is the HLC timestamp of its entry.
func (w *Window[K, O]) Add(timestamp hlc.Timestamp, key K, o O) {
	w.mu.Lock()
	defer w.mu.Unlock()
	index := o.Place().Index()
	at, known := w.find(index)
	if !known {
		w.insert(at, entry[K]{index: index, timestamp: timestamp})
	}
	// An ID occurs twice only if it was reused after it expired. The later use wins.
	if old, ok := w.byID[key]; ok && old.Place() >= o.Place() {
		return
	}
	w.byID[key] = o
	w.entries[at].ids = append(w.entries[at].ids, key)
	w.count++
	if at < w.firstLive {
		w.expiredIDs++
	}
}

// insert inserts e at the offset returned by find. The caller holds mu.
func (w *Window[K, O]) insert(at int, e entry[K]) {
	// Between two live entries, e replaces one gap with two.
	if w.firstLive < at && at < len(w.entries) {
		w.liveSpan -= w.gapAfter(at - 1)
	}
	w.entries = slices.Insert(w.entries, at, e)
	if at < w.firstLive {
		w.firstLive++
		return
	}
	w.liveSpan += w.gapAfter(at)
	if w.firstLive < at {
		w.liveSpan += w.gapAfter(at - 1)
	}
}

// gapAfter returns the capped time between entries i and i+1. The caller holds mu.
func (w *Window[K, O]) gapAfter(i int) time.Duration {
	if i+1 >= len(w.entries) {
		return 0
	}
	return cappedStep(w.entries[i].timestamp, w.entries[i+1].timestamp)
}

func cappedStep(a, b hlc.Timestamp) time.Duration {
	return time.Duration(min(max(b, a)-a, hlc.Timestamp(maxStep)))
}

// From returns the first index whose IDs are still live for the next entry. timestamp is the HLC timestamp
// of that entry. It never decreases, so neither does the result.
func (w *Window[K, O]) From(timestamp hlc.Timestamp) id.Index {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := len(w.entries)
	if n == 0 {
		return 0
	}
	since := cappedStep(w.entries[n-1].timestamp, timestamp)
	for ; w.firstLive < n; w.firstLive++ {
		if w.count-w.expiredIDs <= MaxIDs && w.liveSpan+since <= TTL {
			return w.entries[w.firstLive].index
		}
		w.expiredIDs += len(w.entries[w.firstLive].ids)
		w.liveSpan -= w.gapAfter(w.firstLive)
	}
	return w.entries[n-1].index + 1
}

// Contains reports whether the entry is in the window.
func (w *Window[K, O]) Contains(index id.Index) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, known := w.find(index)
	return known
}

// find returns the offset of the entry in w.entries, or its insertion point. The caller holds mu.
func (w *Window[K, O]) find(index id.Index) (at int, known bool) {
	if n := len(w.entries); n == 0 || w.entries[n-1].index < index { // the common case
		return n, false
	}
	return slices.BinarySearchFunc(w.entries, index, func(e entry[K], i id.Index) int {
		return cmp.Compare(e.index, i)
	})
}

// Evict drops up to limit entries with an index below from, and returns their indexes.
func (w *Window[K, O]) Evict(from id.Index, limit int) (evicted []id.Index) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for ; n < len(w.entries) && n < limit && w.entries[n].index < from; n++ {
		e := w.entries[n]
		evicted = append(evicted, e.index)
		w.count -= len(e.ids)
		if n < w.firstLive {
			w.expiredIDs -= len(e.ids)
		} else {
			w.liveSpan -= w.gapAfter(n)
		}
		for _, key := range e.ids {
			if w.byID[key].Place().Index() == e.index { // otherwise a later entry has reused the ID
				delete(w.byID, key)
			}
		}
	}
	clear(w.entries[:n])
	w.entries = w.entries[n:]
	w.firstLive = max(0, w.firstLive-n)
	return evicted
}
