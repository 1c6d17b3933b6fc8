package node

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/membership"
)

// This file connects the gossip protocol (internal/membership) to the host. Gossip notices quickly
// that another host has stopped or moved. It only provides hints: elections and commits never
// depend on it. The callbacks of the network and the goroutines of runGossip share the maps under
// gossip.mu.
//
// gossippeers.go selects the gossip keys, and asks each connected host for its gossip port.
//
// A "directory" is a host, identified by the UUID of its data directory. A "start" is one run of a
// process on that directory.

// gossip connects membership.Gossip to this host. It supplies the peers and their addresses, and
// passes the results on as hints that speed up status updates and reconnection. The host keeps
// serving if gossip fails.
type gossip struct {
	config conf.Config
	ports  *membership.Ports
	log    *slog.Logger
	wake   loop.Waker // signalled when a link changes or a host answers callGossip

	keys       atomic.Pointer[gossipKeys]        // nil until this host is in a cluster
	membership atomic.Pointer[membership.Gossip] // nil until gossip has started

	mu struct {
		sync.Mutex
		refused map[id.UUID]time.Time   // when each directory's endpoint refused a connection
		replies map[id.UUID]gossipReply // responses to callGossip
		starts  map[id.UUID]uint64      // the start number of each connected directory
	}
}

func newGossip(c conf.Config, ports *membership.Ports, log *slog.Logger) *gossip {
	g := &gossip{config: c, ports: ports, log: log, wake: loop.NewWaker()}
	g.mu.refused = map[id.UUID]time.Time{}
	g.mu.replies = map[id.UUID]gossipReply{}
	g.mu.starts = map[id.UUID]uint64{}
	return g
}

// EndPoint implements host.Hints.
func (g *gossip) EndPoint(u id.UUID) string {
	if m := g.membership.Load(); m != nil {
		return m.Host(u).EndPoint
	}
	return ""
}

// Gone implements host.Hints. If the endpoint refuses connections, the process has ended. If
// only gossip has lost contact, the host may also be frozen or partitioned.
func (g *gossip) Gone(u id.UUID) (since time.Time, why string) {
	g.mu.Lock()
	since, refuses := g.mu.refused[u]
	g.mu.Unlock()
	if refuses {
		return since, "its process has exited"
	}
	if m := g.membership.Load(); m != nil {
		h := m.Host(u)
		return h.Since, g.goneReason(h)
	}
	return time.Time{}, ""
}

// goneReason returns why gossip considers h gone, or "" if it does not.
func (g *gossip) goneReason(h membership.Host) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch start, linked := g.mu.starts[h.UUID]; {
	case linked && start != h.Start: // h is a clone, which gossips until it is rejected
	case h.State == membership.Silent:
		return "it is unreachable"
	case h.State == membership.Left:
		return "it was stopped"
	}
	return ""
}

// onLinkChange handles a change of a connection's state. It does not block.
func (g *gossip) onLinkChange(r peer.Remote, s peer.LinkState) {
	g.mu.Lock()
	delete(g.mu.starts, r.UUID)
	if s == peer.LinkUp {
		g.mu.starts[r.UUID] = r.Start.Boot
	}
	if s == peer.LinkRefused {
		g.mu.refused[r.UUID] = time.Now()
	} else {
		delete(g.mu.refused, r.UUID)
	}
	g.mu.Unlock()
	g.wake.Wake()
}

// runGossip runs gossip once this host is a cluster member. A failure is logged, but does not
// stop the host.
func (n *Node) runGossip(ctx context.Context) error {
	select {
	case <-n.host.Started():
	case <-ctx.Done():
		return nil
	}
	identity := n.record.Identity()
	keys := n.gossip.keysOf(n.host.Secrets())
	n.gossip.keys.Store(keys)
	m, err := membership.New(membership.Config{
		Cluster: identity.Cluster, UUID: identity.UUID, Dnode: identity.Dnode, EndPoint: n.config.EndPoint(),
		Start: n.record.Lineage().Boot, Nonce: n.record.Nonce(), Key: keys.newest, Changed: n.gossipChanged,
	}, n.gossip.ports, n.log)
	if err == nil {
		n.gossip.membership.Store(m)
		var wg sync.WaitGroup
		wg.Go(func() { n.updateGossipPeers(ctx, m) })
		err = m.Run(ctx)
		defer wg.Wait()
	}
	if err != nil && ctx.Err() == nil {
		n.log.Error("gossip failed; this host continues to serve, but SHOW DNODES may lag", "err", err)
	}
	<-ctx.Done()
	return nil
}

// gossipChanged notifies the host of new hints, and prompts the network to redial disconnected
// peers that gossip sees as alive.
func (n *Node) gossipChanged() {
	n.host.HintsChanged()
	for _, l := range n.net.Links() {
		if l.State != peer.LinkUp && n.gossip.membership.Load().Host(l.Remote.UUID).State == membership.Alive {
			n.net.Hint(l.Remote.UUID)
		}
	}
}
