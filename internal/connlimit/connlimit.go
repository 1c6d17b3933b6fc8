// Package connlimit keeps clients that have not authenticated from locking others out. Every port of
// both programs follows one rule: what such a client uses is bounded, is counted by its address, and
// is taken away or refused instead of queued.
//
//   - Its connections count in a [Limiter] and are never busy, so a new connection can evict them.
//   - Its TLS handshakes take turns at a [Gate]. They may wait there until they are evicted, because a
//     router's clients all reconnect at once after a failover.
//   - Its HTTP requests pass through [Bounded] if the response must be computed. Constant responses,
//     such as pings and static files, cost no more than a refusal.
package connlimit

import (
	"container/heap"
	"container/list"
	"net"
	"net/netip"
	"sync"
)

// A Limiter counts connections and tracks which of them are waiting for their clients. At the
// limit, it evicts a waiting connection. It picks the address with the most connections, then the
// lowest rank, then the longest wait. Thus neither a client that leaks connections nor an attacker
// can lock out clients at other addresses. A Limiter is safe for concurrent use.
//
// Invariant: a busy connection is never evicted.
type Limiter struct {
	limit int

	mu       sync.Mutex
	count    int                      // admitted connections, busy or waiting; at most limit
	clock    uint64                   // logical clock; incremented when a connection starts waiting
	byAddr   map[netip.Prefix]*source // every address that has a connection
	eviction evictionOrder            // those of byAddr that have a waiting connection
}

// Ranks is the number of ranks. Valid ranks are 0 to Ranks-1, and lower ranks are evicted first.
const Ranks = 3

// A Slot represents one admitted connection. It starts out waiting, with rank 0.
type Slot struct {
	conn    net.Conn
	limiter *Limiter

	// ---- guarded by limiter.mu ----
	source  *source       // nil once released or evicted
	rank    int           // chosen by the caller of MarkWaiting; lower ranks are evicted first
	waiting *list.Element // element of source.waiting; nil if busy
	since   uint64        // Limiter.clock when the wait began
}

// source holds the connections from one address.
type source struct {
	addr       netip.Prefix
	count      int
	waiting    [Ranks]list.List // *Slot by rank, longest wait first
	waitingSum int              // total length of the waiting lists
	heapIndex  int              // index in the eviction heap; -1 if no connection is waiting
}

// New returns a Limiter for at most limit connections.
func New(limit int) *Limiter {
	return &Limiter{limit: limit, byAddr: map[netip.Prefix]*source{}}
}

// Admit adds a connection. If evicted is not nil, the caller must close it. slot is nil if the
// limit is reached and every connection is busy.
func (l *Limiter) Admit(nc net.Conn) (slot *Slot, evicted net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count >= l.limit {
		if len(l.eviction) == 0 {
			return nil, nil
		}
		first := l.eviction[0].first()
		evicted = first.conn
		l.removeLocked(first)
	}
	addr := AddressOf(nc)
	src := l.byAddr[addr]
	if src == nil {
		src = &source{addr: addr, heapIndex: -1}
		l.byAddr[addr] = src
	}
	src.count++
	l.count++
	slot = &Slot{conn: nc, limiter: l, source: src}
	l.waitLocked(slot, 0)
	return slot, evicted
}

// AddressOf returns the source of a connection: its IPv4 address or its IPv6 /64 network. An IPv6
// client usually controls all 2^64 addresses of that network.
func AddressOf(nc net.Conn) netip.Prefix { return parseAddress(nc.RemoteAddr().String()) }

func parseAddress(hostPort string) netip.Prefix {
	at, err := netip.ParseAddrPort(hostPort)
	if err != nil {
		return netip.Prefix{} // not an IP connection
	}
	addr, bits := at.Addr().Unmap().WithZone(""), 64
	if addr.Is4() {
		bits = 32
	}
	p, _ := addr.Prefix(bits) // bits is valid for addr
	return p
}

// Len returns the number of connections.
func (l *Limiter) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// Waiting returns the number of waiting connections with the given rank.
func (l *Limiter) Waiting(rank int) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, src := range l.eviction {
		count += src.waiting[rank].Len()
	}
	return count
}

// MarkWaiting marks the connection as waiting for its client from now on, which makes it evictable.
func (s *Slot) MarkWaiting(rank int) {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.source != nil {
		s.limiter.waitLocked(s, rank)
	}
}

// MarkWaitingIfBusy is like MarkWaiting, but affects only a busy connection. It reports whether the
// connection was busy.
func (s *Slot) MarkWaitingIfBusy(rank int) bool {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.source == nil || s.waiting != nil {
		return false
	}
	s.limiter.waitLocked(s, rank)
	return true
}

// MarkBusy marks the connection as busy, which protects it from eviction.
func (s *Slot) MarkBusy() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.source != nil {
		s.limiter.busyLocked(s)
		s.limiter.sortLocked(s.source)
	}
}

// Release frees the slot of a closed connection. It is idempotent.
func (s *Slot) Release() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.source != nil {
		s.limiter.removeLocked(s)
	}
}

func (l *Limiter) waitLocked(s *Slot, rank int) {
	l.busyLocked(s)
	l.clock++
	s.rank, s.since = rank, l.clock
	s.waiting = s.source.waiting[rank].PushBack(s)
	s.source.waitingSum++
	l.sortLocked(s.source)
}

// busyLocked removes s from its waiting list. The caller must then call sortLocked.
func (l *Limiter) busyLocked(s *Slot) {
	if s.waiting != nil {
		s.source.waiting[s.rank].Remove(s.waiting)
		s.source.waitingSum--
		s.waiting = nil
	}
}

func (l *Limiter) removeLocked(s *Slot) {
	l.busyLocked(s)
	src := s.source
	s.source = nil
	l.count--
	src.count--
	l.sortLocked(src)
	if src.count == 0 {
		delete(l.byAddr, src.addr)
	}
}

// sortLocked moves a source that has changed to its place in the eviction order.
func (l *Limiter) sortLocked(src *source) {
	switch {
	case src.heapIndex < 0 && src.waitingSum > 0:
		heap.Push(&l.eviction, src)
	case src.heapIndex >= 0 && src.waitingSum == 0:
		heap.Remove(&l.eviction, src.heapIndex)
	case src.heapIndex >= 0:
		heap.Fix(&l.eviction, src.heapIndex)
	}
}

// first returns the source's next connection to evict. At least one connection must be waiting.
func (src *source) first() *Slot {
	rank := 0
	for src.waiting[rank].Len() == 0 {
		rank++
	}
	return src.waiting[rank].Front().Value.(*Slot)
}

// evictionOrder is a heap of the sources that have waiting connections. The next connection is
// evicted from the source at the top.
type evictionOrder []*source

func (h evictionOrder) Len() int { return len(h) }

func (h evictionOrder) Less(i, j int) bool {
	if h[i].count != h[j].count {
		return h[i].count > h[j].count
	}
	a, b := h[i].first(), h[j].first()
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	return a.since < b.since
}

func (h evictionOrder) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

// Push implements heap.Interface.
func (h *evictionOrder) Push(src any) {
	src.(*source).heapIndex = len(*h)
	*h = append(*h, src.(*source))
}

// Pop implements heap.Interface.
func (h *evictionOrder) Pop() any {
	last := len(*h) - 1
	src := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	src.heapIndex = -1
	return src
}
