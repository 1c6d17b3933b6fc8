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
// together. The Limiter bounds the connections that wait: an eviction must end the context of Enter.
//
// Within an address, the connection that has waited the shortest time goes first. Otherwise a long line would
// never drain: each turn would go to a client that has already timed out, and has joined the line again.
// A handshake that needs several turns also finishes before most others begin.
//
// A Gate is safe for concurrent use.
type Gate struct {
	computing chan struct{} // has an element for each caller between Enter and leave; blocked senders proceed in order

	mu sync.Mutex
	// Invariant: an address has a line exactly while one of its connections is first. Only that one computes, or
	// competes for computing. The line has a channel for each of the others, the newest at the front.
	lines map[netip.Prefix]*list.List
}

// NewGate returns a Gate through which limit callers may compute at once, each for another address.
func NewGate(limit int) *Gate {
	return &Gate{computing: make(chan struct{}, limit), lines: map[netip.Prefix]*list.List{}}
}

// Enter waits for the turn of a connection from the address from; see AddressOf. The caller must call leave once,
// before any I/O. Enter fails only when ctx ends.
func (g *Gate) Enter(ctx context.Context, from netip.Prefix) (leave func(), err error) {
	if err := g.becomeFirst(ctx, from); err != nil {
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
func (g *Gate) becomeFirst(ctx context.Context, from netip.Prefix) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	line := g.lines[from]
	if line == nil {
		g.lines[from] = list.New()
		return nil
	}

	first := make(chan struct{})
	place := line.PushFront(first)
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
		line.Remove(place)
		return ctx.Err()
	}
}

// advance replaces the first connection of an address with the newest one in its line.
func (g *Gate) advance(from netip.Prefix) {
	g.mu.Lock()
	defer g.mu.Unlock()
	line := g.lines[from]
	if line.Len() == 0 {
		delete(g.lines, from)
		return
	}
	close(line.Remove(line.Front()).(chan struct{}))
}
