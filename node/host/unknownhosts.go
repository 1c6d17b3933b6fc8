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
)

// Two hosts that were to be one cluster can each have bootstrapped one: started with
// themselves as firstEp, or while they did not reach each other. Clients that know both
// then write into two clusters. Each keeps asking the hosts that firstEp and secondEp
// name which cluster they are in, and says with the question which its own is: so both
// learn of it, whoever is configured wrongly.
//
// Only an answer from a configured address raises TWO_CLUSTERS. Any machine can send the
// question, so the host that receives it shows a notice with the source address.

const (
	// unknownHostsEvery is how often a host asks; unknownHostsLast is how long an answer
	// counts: three questions.
	unknownHostsEvery = 10 * time.Second
	unknownHostsLast  = 35 * time.Second
	// maxClaims bounds the source addresses that UNVERIFIED_CLAIM names.
	maxClaims = 4
)

// UnknownHost is a host of another cluster that answers at this host's firstEp or secondEp.
type UnknownHost struct {
	EndPoint string
	Cluster  id.Cluster
}

// recent holds the last value of each key for unknownHostsLast. It ignores new keys while it
// has maxClaims. The zero value is empty, and it is safe for concurrent use.
type recent[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]recentEntry[V]
}

type recentEntry[V any] struct {
	value V
	at    time.Time
}

func (r *recent[K, V]) put(key K, value V) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	if r.entries == nil {
		r.entries = map[K]recentEntry[V]{}
	}
	if _, known := r.entries[key]; known || len(r.entries) < maxClaims {
		r.entries[key] = recentEntry[V]{value, time.Now()}
	}
}

// values returns the values that have not expired, in no particular order.
func (r *recent[K, V]) values() (list []V) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	for _, e := range r.entries {
		list = append(list, e.value)
	}
	return list
}

func (r *recent[K, V]) expireLocked() {
	maps.DeleteFunc(r.entries, func(_ K, e recentEntry[V]) bool { return time.Since(e.at) > unknownHostsLast })
}

// watchUnknownHosts asks the hosts that the configuration names, but for members that are
// connected. The members among them are the seeds of a host that has no View.
func (h *Host) watchUnknownHosts(ctx context.Context) error {
	for {
		var seeds []peer.Peer
		for _, addr := range []string{h.cfg.FirstEP, h.cfg.SecondEP} {
			d, _ := h.View().DnodeAt(addr)
			if addr == "" || addr == h.cfg.EndPoint || h.linked().to(d.UUID) {
				continue
			}
			a, err := h.lookup(ctx, addr)
			if err != nil || a.Witness != "" || a.Cluster == 0 {
				continue
			}
			if a.Cluster != h.record.Identity().Cluster {
				h.unknownHosts.put(addr, UnknownHost{addr, a.Cluster})
			} else if u, err := id.ParseUUID(a.Host); err == nil {
				seeds = append(seeds, peer.Peer{UUID: u, Addrs: []string{addr}})
			}
		}
		if len(seeds) > 0 && h.View().Cluster.ID == 0 {
			h.seeds.Store(&seeds)
			h.HintsChanged()
		}
		if err := loop.Pause(ctx, unknownHostsEvery); err != nil {
			return nil
		}
	}
}

// rival says that secondEp is to bootstrap a cluster as this host is, empty if it is not so.
func (h *Host) rival(a lookupAnswer) string {
	if a.Cluster != 0 || a.First != h.cfg.SecondEP {
		return ""
	}
	return fmt.Sprintf("this host (%s) and %s both have themselves as firstEp, and would bootstrap two clusters: set the same firstEp on both, and restart tnode", h.cfg.EndPoint, h.cfg.SecondEP)
}
