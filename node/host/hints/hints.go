// Package hints connects the gossip protocol (internal/gossip) to a data host. Gossip notices
// quickly that another host has stopped or moved. It only provides hints: elections and commits never
// depend on it. The callbacks of the network and the goroutines of [Gossip.Run] share the maps under
// Gossip.mu.
//
// A "directory" is a host, identified by the UUID of its data directory. A "start" is one run of a
// process on that directory.
package hints

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/gossip"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// Host is the interface to the host that gossips. *host.Host implements it.
type Host interface {
	// Started is closed once the host is a member of a cluster.
	Started() <-chan struct{}
	Self() id.UUID
	View() *meta.View
	// Watch returns a channel that is closed when the View changes.
	Watch() <-chan struct{}
	Secrets() (newest, former peer.Secret)
	// Addrs returns the endpoints at which d may be dialled.
	Addrs(d meta.Dnode) []string
	HintsChanged()
}

// Gossip connects gossip.Gossip to this host. It supplies the peers and their addresses, and
// passes the results on as hints that speed up status updates and reconnection. The host keeps
// serving if gossip fails.
type Gossip struct {
	config conf.Config
	ports  *gossip.Ports
	log    *slog.Logger
	wake   loop.Waker // signalled when a link changes or a host answers MethodInfo

	keys     atomic.Pointer[gossipKeys]    // nil until this host is in a cluster
	protocol atomic.Pointer[gossip.Gossip] // nil until gossip has started

	mu struct {
		sync.Mutex
		refused map[id.UUID]time.Time   // when each directory's endpoint refused a connection
		replies map[id.UUID]gossipReply // responses to MethodInfo
		starts  map[id.UUID]uint64      // the start number of each connected directory
	}
}

// New returns a Gossip that uses ports. The caller must close them after Run has returned.
func New(c conf.Config, ports *gossip.Ports, log *slog.Logger) *Gossip {
	g := &Gossip{config: c, ports: ports, log: log, wake: loop.NewWaker()}
	g.mu.refused = map[id.UUID]time.Time{}
	g.mu.replies = map[id.UUID]gossipReply{}
	g.mu.starts = map[id.UUID]uint64{}
	return g
}

// EndPoint implements host.Hints.
func (g *Gossip) EndPoint(u id.UUID) string {
	if m := g.protocol.Load(); m != nil {
		return m.Host(u).EndPoint
	}
	return ""
}

// Gone implements host.Hints. If the endpoint refuses connections, the process has ended. If
// only gossip has lost contact, the host may also be frozen or partitioned.
func (g *Gossip) Gone(u id.UUID) (since time.Time, why string) {
	g.mu.Lock()
	since, refuses := g.mu.refused[u]
	g.mu.Unlock()
	if refuses {
		return since, "its process has exited"
	}
	if m := g.protocol.Load(); m != nil {
		h := m.Host(u)
		return h.Since, g.goneReason(h)
	}
	return time.Time{}, ""
}

// goneReason returns why gossip considers h gone, or "" if it does not.
func (g *Gossip) goneReason(h gossip.Host) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch start, linked := g.mu.starts[h.UUID]; {
	case linked && start != h.Start: // h is a clone, which gossips until it is rejected
	case h.State == gossip.Silent:
		return "it is unreachable"
	case h.State == gossip.Left:
		return "it was stopped"
	}
	return ""
}

// OnLinkChange handles a change of a connection's state. It does not block.
func (g *Gossip) OnLinkChange(r peer.Remote, s peer.LinkState) {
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

// Run runs gossip once h is a cluster member, until ctx ends. A failure is logged, but does not
// stop the host. h is not a parameter of New, because a host needs its hints when it is created.
func (g *Gossip) Run(ctx context.Context, h Host, net *peer.Net, rec *record.Record) error {
	select {
	case <-h.Started():
	case <-ctx.Done():
		return nil
	}
	identity := rec.Identity()
	keys := keysOf(h.Secrets())
	g.keys.Store(keys)
	m, err := gossip.New(gossip.Config{
		Cluster: identity.Cluster, UUID: identity.UUID, Dnode: identity.Dnode, EndPoint: g.config.EndPoint(),
		Start: rec.Lineage().Boot, Nonce: rec.Nonce(), Key: keys.newest, Changed: func() { g.changed(h, net) },
	}, g.ports, g.log)
	if err == nil {
		g.protocol.Store(m)
		var wg sync.WaitGroup
		wg.Go(func() { g.updatePeers(ctx, m, h, net) })
		err = m.Run(ctx)
		defer wg.Wait()
	}
	if err != nil && ctx.Err() == nil {
		g.log.Error("gossip failed; this host continues to serve, but SHOW DNODES may lag", "err", err)
	}
	<-ctx.Done()
	return nil
}

// changed notifies the host of new hints, and prompts the network to redial disconnected
// peers that gossip sees as alive.
func (g *Gossip) changed(h Host, net *peer.Net) {
	h.HintsChanged()
	for _, l := range net.Links() {
		if l.State != peer.LinkUp && g.protocol.Load().Host(l.Remote.UUID).State == gossip.Alive {
			net.Hint(l.Remote.UUID)
		}
	}
}
