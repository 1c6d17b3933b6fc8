package client

import (
	"context"
	"errors"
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
	failed        int    // hosts of this cluster since the last answer
	late          string // the last of them that only ran out of time, which may be the statement's fault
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

// after is the place that follows a failure, and the host to ping first if that leaves the cluster.
func (r *route) after(at *place, late bool) (_ *place, doubted string) {
	hosts := r.clusters[at.cluster]
	to := &place{at.cluster, (at.host + 1) % len(hosts), at.failed + 1, at.late}
	if late {
		to.late = hosts[at.host]
	}
	if to.failed == len(hosts) && len(r.clusters) > 1 {
		return &place{cluster: (at.cluster + 1) % len(r.clusters)}, to.late
	}
	return to, ""
}

// failed moves a route on, unless another statement has done so already. It reports whether the route
// stays with a host that is only slow.
func (c *Client) failed(ctx context.Context, r *route, at *place, err error) (slow bool) {
	late := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) && mayHaveRun(err)
	to, doubted := r.after(at, late)
	if doubted == "" {
		r.at.CompareAndSwap(at, to)
		return false
	}
	alive := make(chan bool, 1)
	go func() { // it outlasts ctx by TryTimeout at most: else callers with short deadlines would never leave a frozen cluster
		silent := c.Ping(context.WithoutCancel(ctx), doubted) != nil
		if stay := (place{at.cluster, slices.Index(r.clusters[at.cluster], doubted), at.failed, ""}); silent {
			r.at.CompareAndSwap(at, to)
		} else if stay != *at {
			r.at.CompareAndSwap(at, &stay)
		}
		alive <- !silent
	}()
	select {
	case slow = <-alive:
	case <-ctx.Done():
	}
	return slow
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
