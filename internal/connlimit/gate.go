package connlimit

import (
	"container/list"
	"context"
	"net/netip"
	"sync"
)

// A Gate bounds the processor time of handshakes that are expensive for the server and cheap for the client.
// Addresses take turns, so a flood delays a handshake from another address by only one of its own.
//
// A Gate refuses no connection, because it cannot distinguish a flood from the devices behind one router that reconnect
// together. The Limiter bounds the connections that wait: an eviction or a timeout must end the context of Enter.
//
// Within an address, the connection that has waited the shortest time goes first. Otherwise a long line would
// never drain: each turn would go to a client that has already timed out, and has joined the line again.
// A handshake that has begun goes before all new ones, or they would keep overtaking it, and none would finish.
//
// A Gate is safe for concurrent use.
type Gate struct {
	computing chan struct{} // has an element for each caller between Enter and leave; blocked senders proceed in order

	mu sync.Mutex
	// Invariant: an address has a line exactly while one of its connections is first. Only that one computes, or
	// competes for computing. The line holds the others.
	lines map[netip.Prefix]*line
}

// A line has a channel for each waiting connection of an address, the newest at the front.
type line struct {
	begun list.List // connections that have had a turn
	fresh list.List
}

// NewGate returns a Gate through which limit callers may compute at once, each for another address.
func NewGate(limit int) *Gate {
	return &Gate{computing: make(chan struct{}, limit), lines: map[netip.Prefix]*line{}}
}

// Enter waits for the turn of a connection from the address from; see AddressOf. begun is whether the connection
// has had a turn before. The caller must call leave once, before any I/O. Enter fails only when ctx ends.
func (g *Gate) Enter(ctx context.Context, from netip.Prefix, begun bool) (leave func(), err error) {
	if err := g.becomeFirst(ctx, from, begun); err != nil {
		return nil, err
	}

	select {
	case g.computing <- struct{}{}:
	case <-ctx.Done():
		g.advance(from)
		return nil, ctx.Err()
	}
	return func() {
		<-g.computing
		g.advance(from)
	}, nil
}

// becomeFirst waits until the caller is the first connection of its address. Unless it fails, the caller must call advance.
func (g *Gate) becomeFirst(ctx context.Context, from netip.Prefix, begun bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lines[from]
	if l == nil {
		g.lines[from] = &line{}
		return nil
	}

	waiting := &l.fresh
	if begun {
		waiting = &l.begun
	}
	first := make(chan struct{})
	place := waiting.PushFront(first)
	g.mu.Unlock()
	select {
	case <-first:
	case <-ctx.Done():
	}
	g.mu.Lock()

	// Both may have happened. A connection that advance has chosen must proceed, or its line would stand still.
	select {
	case <-first:
		return nil
	default:
		waiting.Remove(place)
		return ctx.Err()
	}
}

// advance replaces the first connection of an address with the next one in its line.
func (g *Gate) advance(from netip.Prefix) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lines[from]
	for _, waiting := range []*list.List{&l.begun, &l.fresh} {
		if next := waiting.Front(); next != nil {
			close(waiting.Remove(next).(chan struct{}))
			return
		}
	}
	delete(g.lines, from)
}
