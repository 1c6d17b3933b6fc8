package host

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file detects hosts that have formed separate clusters by mistake. The results expire, and
// are kept in two ttlMaps of the Host, each with its own mutex.
//
// Two hosts that were meant to form one cluster can each bootstrap their own, if each has itself
// as firstEp or they could not reach each other. Clients that use both then write to two clusters.
// Each host therefore polls firstEp and secondEp for their cluster ID, and includes its own in the
// request. Both hosts detect the problem, whichever one is misconfigured.
//
// Only a response from a configured address raises TWO_CLUSTERS. Any machine can send the request,
// so the host that receives it shows only a notice with the source address.
//
//	map                 contents                                        reported as
//	Host.foreignHosts   configured hosts that are in another cluster    TWO_CLUSTERS
//	Host.claims         callers that claim to be in another cluster     UNVERIFIED_CLAIM
//
// The same poll finds the peers of a host that has lost its cached metadata (Host.seeds), and the cluster
// that tnode init --from has built in place of this host's (Host.successor).

const (
	// foreignHostsInterval is the polling interval. A response remains valid for foreignHostsTTL,
	// which covers three polls.
	foreignHostsInterval = 10 * time.Second
	foreignHostsTTL      = 35 * time.Second
	// maxTTLEntries bounds a ttlMap, and thus the source addresses that UNVERIFIED_CLAIM names.
	maxTTLEntries = 4
)

// ttlMap holds the last value of each key for foreignHostsTTL. It ignores new keys while it
// has maxTTLEntries. The zero value is empty, and it is safe for concurrent use.
type ttlMap[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]ttlEntry[V]
}

type ttlEntry[V any] struct {
	value V
	at    time.Time
}

func (m *ttlMap[K, V]) put(key K, value V) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expireLocked()
	if m.entries == nil {
		m.entries = map[K]ttlEntry[V]{}
	}
	if _, known := m.entries[key]; known || len(m.entries) < maxTTLEntries {
		m.entries[key] = ttlEntry[V]{value, time.Now()}
	}
}

// values returns the values that have not expired, in no particular order.
func (m *ttlMap[K, V]) values() (list []V) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expireLocked()
	for _, e := range m.entries {
		list = append(list, e.value)
	}
	return list
}

func (m *ttlMap[K, V]) expireLocked() {
	maps.DeleteFunc(m.entries, func(_ K, e ttlEntry[V]) bool { return time.Since(e.at) > foreignHostsTTL })
}

// watchForeignHosts polls firstEp and secondEp, unless they are connected members. It records
// hosts of other clusters. If this host has no View, it does not know its peers, so the members of
// its own cluster that respond become seeds: the peers that applyPeers dials.
func (h *Host) watchForeignHosts(ctx context.Context) error {
	for {
		var seeds []peer.Peer
		for _, addr := range []string{h.cfg.FirstEP, h.cfg.SecondEP} {
			d, _ := h.View().DnodeAt(addr)
			if addr == "" || addr == h.cfg.EndPoint || h.linkStates().Connected(d.UUID) {
				continue
			}
			a, err := h.lookup(ctx, addr)
			if err != nil || a.Witness != "" || a.Cluster == 0 { // unreachable, an arbitrator, or in no cluster
				continue
			}
			if a.Predecessor != "" && a.Predecessor == h.View().SuccessorToken() && h.successor.Swap(&addr) == nil {
				h.setRetired(true)
				h.log.Error("refusing clients", "err", h.CheckNotSucceeded())
			}
			if a.Cluster != h.record.Identity().Cluster {
				h.foreignHosts.put(addr, status.ForeignHost{EndPoint: addr, Cluster: a.Cluster})
			} else if u, err := id.ParseUUID(a.Host); err == nil {
				seeds = append(seeds, peer.Peer{UUID: u, Addrs: []string{addr}})
			}
		}
		if len(seeds) > 0 && h.View().Cluster.ID == 0 {
			h.seeds.Store(&seeds)
			h.HintsChanged()
		}
		if err := loop.Pause(ctx, foreignHostsInterval); err != nil {
			return nil
		}
	}
}

// CheckNotSucceeded returns an error once this process has met a cluster that was rebuilt from a backup of its own.
// Clients cannot distinguish the two clusters, so this host must refuse them.
func (h *Host) CheckNotSucceeded() error {
	addr := h.successor.Load()
	if addr == nil {
		return nil
	}
	return fmt.Errorf("the cluster of this host was rebuilt from a backup, and now runs at %s: "+
		"see tnode help repair/restore#an-old-host-returns", *addr)
}
