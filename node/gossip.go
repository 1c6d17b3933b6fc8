package node

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/membership"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file connects the gossip protocol (internal/membership) to the host. Gossip notices quickly
// that another host has stopped or moved. It only provides hints: elections and commits never
// depend on it. The callbacks of the network and the goroutines of runGossip share the maps under
// gossip.mu.
//
// The file also selects the gossip keys, and asks each connected host for its gossip port.
//
// A "directory" is a host, identified by the UUID of its data directory. A "start" is one run of a
// process on that directory.

// callGossip asks a connected host for its gossip port and key fingerprint. The request is
// empty and the response is a gossipInfo.
const callGossip = "gossip.place"

// Backoff and timeout of callGossip, which is retried until the host answers.
const (
	minGossipBackoff  = 250 * time.Millisecond // doubled up to maxGossipBackoff
	maxGossipBackoff  = 15 * time.Second
	gossipCallTimeout = 2 * time.Second
)

type gossipInfo struct {
	Port        uint16
	Fingerprint string `json:"Print"` // fingerprint of the gossip key
}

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

// gossipReply is the callGossip response from one start of a directory.
type gossipReply struct {
	start       peer.Start
	info        gossipInfo
	keyMismatch bool // it uses a key that this host does not accept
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

// serveInfo handles callGossip.
func (g *gossip) serveInfo(context.Context, id.UUID, []byte) ([]byte, error) {
	keys := g.keys.Load()
	if keys == nil {
		return nil, fmt.Errorf("gossip has not started on this host yet")
	}
	return json.Marshal(gossipInfo{Port: g.config.GossipPort, Fingerprint: keys.newest.Fingerprint()})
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
		Start: n.record.Lineage().Boot, Nonce: n.record.Boot(), Key: keys.newest, Changed: n.gossipChanged,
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

// updateGossipPeers keeps m's keys and peer list up to date, and asks connected hosts for their
// gossip ports.
func (n *Node) updateGossipPeers(ctx context.Context, m *membership.Gossip) {
	var calls sync.WaitGroup
	defer calls.Wait()
	wait := minGossipBackoff
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := n.host.Watch()
		links := n.net.Links()
		n.gossip.useKeys(m, n.gossip.keysOf(n.host.Secrets()))
		m.SetExpected(n.gossip.expectedHosts(n.host.View(), n.host.Self(), links, n.host.Addrs))
		if pending := n.gossip.pendingHosts(links); len(pending) > 0 {
			for _, r := range pending {
				calls.Go(func() { n.fetchGossipInfo(ctx, r) })
			}
			calls.Wait() // at most gossipCallTimeout
			timer.Reset(wait)
			wait = rate.Backoff{Min: minGossipBackoff, Max: maxGossipBackoff}.Next(wait)
		} else {
			wait = minGossipBackoff
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-n.gossip.wake:
		case <-timer.C:
		}
	}
}

// gossipKeys holds the key for sending, and other keys that are accepted. There are two keys
// while the cluster secret is being rotated.
type gossipKeys struct {
	newest membership.Key
	others []membership.Key
}

// accepts reports whether the key with the given fingerprint is accepted.
func (k *gossipKeys) accepts(fingerprint string) bool {
	return k.newest.Fingerprint() == fingerprint || slices.ContainsFunc(k.others, func(o membership.Key) bool { return o.Fingerprint() == fingerprint })
}

// keysOf returns the configured gossip key, or else keys derived from the cluster secrets.
func (g *gossip) keysOf(secret, former peer.Secret) *gossipKeys {
	if own, set := g.config.GossipSecret(); set {
		return &gossipKeys{newest: own}
	}
	k := &gossipKeys{newest: membership.DeriveKey(secret)}
	if former != (peer.Secret{}) {
		k.others = append(k.others, membership.DeriveKey(former))
	}
	return k
}

// useKeys switches to the given keys. Hosts that have answered with another
// key are asked again.
func (g *gossip) useKeys(m *membership.Gossip, keys *gossipKeys) {
	if err := m.UseKeys(keys.newest, keys.others...); err != nil {
		g.log.Error("switching to the new gossip key failed; SHOW DNODES may lag", "err", err)
	}
	if prev := g.keys.Swap(keys); prev.newest != keys.newest {
		g.mu.Lock()
		clear(g.mu.replies)
		g.mu.Unlock()
	}
}

// fetchGossipInfo sends callGossip to one connected host and records the response.
func (n *Node) fetchGossipInfo(ctx context.Context, r peer.Remote) {
	ctx, cancel := context.WithTimeout(ctx, gossipCallTimeout)
	defer cancel()
	reply, err := n.net.Call(ctx, r.UUID, callGossip, nil)
	if err != nil {
		return // updateGossipPeers retries
	}
	var info gossipInfo
	if err := json.Unmarshal(reply, &info); err != nil {
		n.log.Warn("decoding a host's gossip port failed", "host", r.Host, "err", err)
	}
	n.gossip.recordReply(r, info)
}

// recordReply records a callGossip response, and logs when a key mismatch begins or ends.
func (g *gossip) recordReply(r peer.Remote, info gossipInfo) {
	now := gossipReply{start: r.Start, info: info, keyMismatch: !g.keys.Load().accepts(info.Fingerprint)}
	g.mu.Lock()
	prev := g.mu.replies[r.UUID]
	g.mu.replies[r.UUID] = now
	g.mu.Unlock()
	g.wake.Wake()
	switch {
	case now.keyMismatch && !prev.keyMismatch:
		g.log.Warn("gossip: key mismatch prevents gossip with another host; set the same gossipKey on all hosts, or on none", "host", r.Host, "addr", r.Addr)
	case prev.keyMismatch && !now.keyMismatch:
		g.log.Info("gossip: keys match again", "host", r.Host)
	}
}

// pendingHosts lists the connected hosts that have not answered since their start.
func (g *gossip) pendingHosts(links []peer.Link) (pending []peer.Remote) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, l := range links {
		if r := l.Remote; l.State == peer.LinkUp && r.Host != 0 && g.mu.replies[r.UUID].start != r.Start {
			pending = append(pending, r)
		}
	}
	return pending
}

// expectedHosts returns the other members with their candidate gossip addresses. The endPoints
// function returns the endpoints at which a member may be dialled.
func (g *gossip) expectedHosts(v *meta.View, self id.UUID, links []peer.Link, endPoints func(meta.Dnode) []string) []membership.ExpectedHost {
	up := map[id.UUID]peer.Remote{}
	for _, l := range links {
		if l.State == peer.LinkUp {
			up[l.Remote.UUID] = l.Remote
		}
	}
	g.mu.Lock()
	replies := maps.Clone(g.mu.replies)
	g.mu.Unlock()
	var list []membership.ExpectedHost
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() || d.UUID == self {
			continue
		}
		x := membership.ExpectedHost{UUID: d.UUID, Dnode: d.ID}
		remote, linked := up[d.UUID]
		reply := replies[d.UUID]
		x.Connected = linked && !reply.keyMismatch
		if linked && remote.Addr != "" {
			x.Addrs = g.candidateAddrs(remote.Addr, reply.info.Port)
		}
		for _, ep := range endPoints(d) {
			x.Addrs = append(x.Addrs, g.candidateAddrs(ep, reply.info.Port)...)
		}
		list = append(list, x)
	}
	return list
}

// candidateAddrs returns the candidate gossip addresses of a host with the given endpoint.
func (g *gossip) candidateAddrs(endPoint string, port uint16) []string {
	return membership.AddrsFor(endPoint, port, g.config.GossipPort)
}
