package client

import (
	"slices"
	"strings"
	"sync/atomic"
)

// route is which host to ask. It stays with a host until that fails, and with a cluster until all its
// hosts have failed in a row: the other cluster may not have the newest rows yet.
type route struct {
	clusters [][]string
	hosts    int // of all clusters
	at       atomic.Pointer[place]
}

// place is a host of a route. It never changes.
type place struct {
	cluster, host int
	failed        int // hosts of this cluster since the last answer
}

func newRoute(clusters ...[]string) *route {
	r := &route{clusters: clusters, hosts: len(slices.Concat(clusters...))}
	r.at.Store(&place{})
	return r
}

func (r *route) next() (endPoint string, at *place) {
	at = r.at.Load()
	return r.clusters[at.cluster][at.host], at
}

// failed moves on, unless another statement has done so already.
func (r *route) failed(at *place) {
	hosts := len(r.clusters[at.cluster])
	to := place{at.cluster, (at.host + 1) % hosts, at.failed + 1}
	if to.failed == hosts && len(r.clusters) > 1 {
		to = place{cluster: (at.cluster + 1) % len(r.clusters)}
	}
	r.at.CompareAndSwap(at, &to)
}

func (r *route) answered(at *place) {
	if at.failed > 0 {
		r.at.CompareAndSwap(at, &place{cluster: at.cluster, host: at.host})
	}
}

// forEitherCluster reports whether a statement only reads, or changes what pipes carry. Anything else
// is about one cluster: the other has a dnode 2 as well.
func forEitherCluster(statement string) bool {
	switch first := firstWord(statement); first {
	case "INSERT", "IMPORT", "DELETE":
		return true
	case "CREATE", "ALTER", "DROP":
		second := firstWord(strings.TrimSpace(statement)[len(first):])
		return second == "TABLE" || second == "STABLE"
	default:
		return slices.Contains(harmless, first)
	}
}
