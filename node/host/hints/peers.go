package hints

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/gossip"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file supplies gossip with its keys and with the addresses of the other hosts. The metadata
// lists those hosts, but not their gossip ports. So this host asks each connected peer
// (MethodInfo), and asks again when that peer restarts. The reply includes a fingerprint of the
// peer's key, which distinguishes another key from a blocked port.
//
// One goroutine runs updatePeers. Gossip.mu guards the replies.

// MethodInfo asks a connected host for its gossip port and key fingerprint. The request is
// empty and the response is a gossipInfo.
const MethodInfo = "gossip.place"

// Backoff and timeout of MethodInfo, which is retried until the host answers.
const (
	minGossipBackoff  = 250 * time.Millisecond // doubled up to maxGossipBackoff
	maxGossipBackoff  = 15 * time.Second
	gossipCallTimeout = 2 * time.Second
)

type gossipInfo struct {
	Port        uint16
	Fingerprint string `json:"Print"` // fingerprint of the gossip key
}

// gossipReply is a host's response to MethodInfo. It is valid only for the process that start
// identifies.
type gossipReply struct {
	start       peer.Start
	info        gossipInfo
	keyMismatch bool // it uses a key that this host does not accept
}

// Serve handles MethodInfo.
func (g *Gossip) Serve(context.Context, id.UUID, []byte) ([]byte, error) {
	keys := g.keys.Load()
	if keys == nil {
		return nil, fmt.Errorf("gossip has not started on this host yet")
	}
	return json.Marshal(gossipInfo{Port: g.config.GossipPort, Fingerprint: keys.newest.Fingerprint()})
}

// updatePeers keeps m's keys and peer list up to date, and asks connected hosts for their
// gossip ports.
func (g *Gossip) updatePeers(ctx context.Context, m *gossip.Gossip, h Host, net *peer.Net) {
	var calls sync.WaitGroup
	defer calls.Wait()
	wait := minGossipBackoff
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		// Watch before reading the state, so that a change during this round is not missed.
		changed := h.Watch()
		links := net.Links()
		g.useKeys(m, keysOf(h.Secrets()))
		m.SetExpected(g.expectedHosts(h.View(), h.Self(), links, h.Addrs))

		if pending := g.pendingHosts(links); len(pending) > 0 {
			for _, r := range pending {
				calls.Go(func() { g.fetchInfo(ctx, net, r) })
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
		case <-g.wake:
		case <-timer.C:
		}
	}
}

// gossipKeys holds the key for sending, and other keys that are accepted. There are two keys
// while the cluster secret is being rotated.
type gossipKeys struct {
	newest gossip.Key
	others []gossip.Key
}

// accepts reports whether the key with the given fingerprint is accepted.
func (k *gossipKeys) accepts(fingerprint string) bool {
	return k.newest.Fingerprint() == fingerprint ||
		slices.ContainsFunc(k.others, func(o gossip.Key) bool { return o.Fingerprint() == fingerprint })
}

// keysOf returns the gossip keys that are derived from the cluster secrets.
func keysOf(secret, former peer.Secret) *gossipKeys {
	k := &gossipKeys{newest: gossip.DeriveKey(secret)}
	if former != (peer.Secret{}) {
		k.others = append(k.others, gossip.DeriveKey(former))
	}
	return k
}

// useKeys switches to the given keys. If the key for sending has changed, it discards all
// replies, so that every host is asked again.
func (g *Gossip) useKeys(m *gossip.Gossip, keys *gossipKeys) {
	if err := m.UseKeys(keys.newest, keys.others...); err != nil {
		g.log.Error("switching to the new gossip key failed; SHOW DNODES may lag", "err", err)
	}
	if prev := g.keys.Swap(keys); prev.newest != keys.newest {
		g.mu.Lock()
		clear(g.mu.replies)
		g.mu.Unlock()
	}
}

// fetchInfo sends MethodInfo to one connected host and records the response.
func (g *Gossip) fetchInfo(ctx context.Context, net *peer.Net, r peer.Remote) {
	ctx, cancel := context.WithTimeout(ctx, gossipCallTimeout)
	defer cancel()
	reply, err := net.Call(ctx, r.UUID, MethodInfo, nil)
	if err != nil {
		return // updatePeers retries
	}
	var info gossipInfo
	if err := json.Unmarshal(reply, &info); err != nil {
		g.log.Warn("decoding a host's gossip port failed", "host", r.Host, "err", err)
	}
	g.recordReply(r, info)
}

// recordReply records a MethodInfo response, and logs when a key mismatch begins or ends.
func (g *Gossip) recordReply(r peer.Remote, info gossipInfo) {
	now := gossipReply{start: r.Start, info: info, keyMismatch: !g.keys.Load().accepts(info.Fingerprint)}
	g.mu.Lock()
	prev := g.mu.replies[r.UUID]
	g.mu.replies[r.UUID] = now
	g.mu.Unlock()
	g.wake.Wake()
	switch {
	case now.keyMismatch && !prev.keyMismatch:
		g.log.Warn("gossip: key mismatch prevents gossip with another host until it has the current secret and release",
			"host", r.Host, "addr", r.Addr)
	case prev.keyMismatch && !now.keyMismatch:
		g.log.Info("gossip: keys match again", "host", r.Host)
	}
}

// pendingHosts lists the connected hosts that have not answered since their start.
func (g *Gossip) pendingHosts(links []peer.Link) (pending []peer.Remote) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, l := range links {
		if r := l.Remote; l.State == peer.LinkUp && r.Role == peer.Member && g.mu.replies[r.UUID].start != r.Start {
			pending = append(pending, r)
		}
	}
	return pending
}

// expectedHosts returns the other dnodes with their candidate gossip addresses. The endPoints
// function returns the endpoints at which a dnode may be dialled.
func (g *Gossip) expectedHosts(v *meta.View, self id.UUID, links []peer.Link, endPoints func(meta.Dnode) []string) []gossip.ExpectedHost {
	up := map[id.UUID]peer.Remote{}
	for _, l := range links {
		if l.State == peer.LinkUp {
			up[l.Remote.UUID] = l.Remote
		}
	}

	g.mu.Lock()
	replies := maps.Clone(g.mu.replies)
	g.mu.Unlock()

	var list []gossip.ExpectedHost
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() || d.UUID == self {
			continue
		}

		x := gossip.ExpectedHost{UUID: d.UUID, Dnode: d.ID}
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
func (g *Gossip) candidateAddrs(endPoint string, port uint16) []string {
	return gossip.AddrsFor(endPoint, port, g.config.GossipPort)
}
