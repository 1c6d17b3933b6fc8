package connlimit

import (
	"context"
	"errors"
	"net/netip"
	"sync"
)

// maxAtGate is how many connections of one address may wait at a Gate. That many TLS handshakes take
// about a tenth of a second, and suffice for the devices behind one router that reconnect together.
const maxAtGate = 256

// ErrCrowded is returned by Gate.Enter if too many connections of the address are waiting.
var ErrCrowded = errors.New("too many handshakes of this address are in progress")

// A Gate bounds the processor time of handshakes that are expensive for the server and cheap for the client.
// Addresses take turns, so a flood delays a handshake from another address by only one of its own.
// A Gate is safe for concurrent use.
type Gate struct {
	computing chan struct{} // has an element for each caller between Enter and leave; blocked senders proceed in order

	mu    sync.Mutex
	lines map[netip.Prefix]*line // every address that waits or computes
}

// A line holds the connections of one address. Only its first one competes for Gate.computing.
type line struct {
	first  chan struct{} // has an element while a connection is first
	length int           // guarded by Gate.mu
}

// NewGate returns a Gate through which limit callers may compute at once, each for another address.
func NewGate(limit int) *Gate {
	return &Gate{computing: make(chan struct{}, limit), lines: map[netip.Prefix]*line{}}
}

// Enter waits for the turn of a connection from the address from; see AddressOf. The caller must call leave once,
// before any I/O. Enter returns ErrCrowded at once, or ctx.Err() when ctx ends.
func (g *Gate) Enter(ctx context.Context, from netip.Prefix) (leave func(), err error) {
	l := g.join(from)
	if l == nil {
		return nil, ErrCrowded
	}
	if err := send(ctx, l.first); err != nil {
		g.quit(from, l)
		return nil, err
	}
	if err := send(ctx, g.computing); err != nil {
		<-l.first
		g.quit(from, l)
		return nil, err
	}
	return func() {
		<-g.computing
		<-l.first
		g.quit(from, l)
	}, nil
}

// join lengthens the line of an address. It returns nil if the line is full.
func (g *Gate) join(from netip.Prefix) *line {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lines[from]
	if l == nil {
		l = &line{first: make(chan struct{}, 1)}
		g.lines[from] = l
	}
	if l.length == maxAtGate {
		return nil
	}
	l.length++
	return l
}

// quit undoes join.
func (g *Gate) quit(from netip.Prefix, l *line) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l.length--
	if l.length == 0 {
		delete(g.lines, from)
	}
}

func send(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
