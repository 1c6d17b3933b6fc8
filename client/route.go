package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
)

// This file selects the host for each request, in the primary cluster or in a secondary one that
// replicates it. Concurrent statements share a route without a lock. They advance it by
// compare-and-swap, so several failures on the same host move it only once.

// route selects the host for the next request. It stays on a host until that host fails. It stays on
// a cluster until all of its hosts have failed in a row, because the other cluster may not have the
// newest rows yet. With the clusters {a1, a2} and {b1, b2}, a failure of a1 leads to a2. If a2
// responds, its next failure leads back to a1. If a2 fails at once, the route moves to b1.
type route struct {
	clusters [][]string               // the end points of each cluster, the primary first
	hosts    int                      // total number of end points
	at       atomic.Pointer[position] // the host to use now; never nil
}

// position identifies the current host of a route, and counts the failures that led to it. It is
// immutable.
type position struct {
	cluster, host int    // the host is route.clusters[cluster][host]
	failed        int    // hosts of this cluster that have failed since the last response
	timedOutHost  string // the last of those that only timed out, possibly because the statement is slow
}

func newRoute(clusters ...[]string) *route {
	r := &route{clusters: clusters, hosts: len(slices.Concat(clusters...))}
	r.at.Store(&position{})
	return r
}

// current returns the current host and its position. It does not advance the route.
func (r *route) current() (endPoint string, pos *position) {
	pos = r.at.Load()
	return r.clusters[pos.cluster][pos.host], pos
}

// after returns the position that follows a failure at pos. If that position is in the other cluster
// and a host of this one only timed out, it also returns that host, to be pinged before the switch.
func (r *route) after(pos *position, timedOut bool) (_ *position, suspect string) {
	hosts := r.clusters[pos.cluster]
	next := &position{cluster: pos.cluster, host: (pos.host + 1) % len(hosts), failed: pos.failed + 1, timedOutHost: pos.timedOutHost}
	if timedOut {
		next.timedOutHost = hosts[pos.host]
	}
	if next.failed == len(hosts) && len(r.clusters) > 1 {
		return &position{cluster: (pos.cluster + 1) % len(r.clusters)}, next.timedOutHost
	}
	return next, ""
}

// advanceRoute advances r after a failure at pos, unless another statement has already done so. It reports
// whether r stays on a host that timed out but responds to a ping.
//
// A timeout may only mean that the statement is slow, which is no reason to switch clusters. So
// before a switch, advanceRoute pings the last host that timed out, and stays there if it responds.
func (c *Client) advanceRoute(ctx context.Context, r *route, pos *position, err error) (slow bool) {
	timedOut := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) && mayHaveRun(err)
	next, suspect := r.after(pos, timedOut)
	if suspect == "" {
		r.at.CompareAndSwap(pos, next)
		return false
	}
	alive := make(chan bool, 1)
	// The ping outlives ctx by at most TryTimeout. Otherwise, callers with short deadlines would
	// never fail over from a frozen cluster.
	go func() {
		unresponsive := c.Ping(context.WithoutCancel(ctx), suspect) != nil
		stay := position{cluster: pos.cluster, host: slices.Index(r.clusters[pos.cluster], suspect), failed: pos.failed}
		if unresponsive {
			r.at.CompareAndSwap(pos, next)
		} else if stay != *pos {
			r.at.CompareAndSwap(pos, &stay)
		}
		alive <- !unresponsive
	}()
	select {
	case slow = <-alive:
	case <-ctx.Done():
	}
	return slow
}

// resetFailures resets the failure count after a response from the host at pos.
func (r *route) resetFailures(pos *position) {
	if pos.failed > 0 {
		r.at.CompareAndSwap(pos, &position{cluster: pos.cluster, host: pos.host})
	}
}

// forEitherCluster reports whether a statement may be sent to either cluster: it is read-only, or
// pipes replicate its changes. Other statements are specific to one cluster; dnode 2, for example,
// is a different host in each.
func forEitherCluster(statement string) bool {
	switch first := firstWord(statement); first {
	case "INSERT", "IMPORT", "DELETE":
		return true
	case "CREATE", "ALTER", "DROP":
		second := firstWord(strings.TrimSpace(statement)[len(first):])
		return second == "TABLE" || second == "STABLE"
	default:
		return slices.Contains(readOnlyKeywords, first)
	}
}
