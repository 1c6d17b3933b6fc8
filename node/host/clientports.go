package host

import (
	"context"
	"maps"
	"net/url"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// This file probes the client ports of the other hosts. Replication does not use them, so a firewall
// would otherwise go unnoticed until the clients have to fail over. status.CheckSafety judges the
// results. Only the watchClientPorts worker writes Host.closedPorts.

// watchClientPorts publishes the ports that have failed two probes in a row, so that a restart or a
// lost packet does not count.
func (h *Host) watchClientPorts(ctx context.Context) error {
	var previous map[id.UUID]string
	for loop.Tick(ctx, probeInterval) == nil {
		closed := closedPorts(ctx, h.clientURLs())
		confirmed := maps.Clone(closed)
		maps.DeleteFunc(confirmed, func(u id.UUID, address string) bool { return previous[u] != address })
		h.closedPorts.Store(&confirmed)
		previous = closed
	}
	return nil
}

// clientURLs returns the client URLs of the other connected hosts.
func (h *Host) clientURLs() map[id.UUID]string {
	reported, links := h.URLs(), h.linkStates()
	urls := map[id.UUID]string{}
	for _, d := range h.View().CurrentDnodes() {
		if d.UUID != h.Self() && links.Connected(d.UUID) {
			urls[d.UUID] = reported[d.ID]
		}
	}
	return urls
}

// closedPorts connects to each URL, and returns the host:port of those that fail. A URL that is empty,
// or whose name does not resolve, says nothing about its port.
func closedPorts(ctx context.Context, urls map[id.UUID]string) map[id.UUID]string {
	closed := map[id.UUID]string{}
	var mu sync.Mutex // guards closed
	var probes sync.WaitGroup
	for u, text := range urls {
		at, err := url.Parse(text)
		if err != nil || at.Host == "" {
			continue
		}
		probes.Go(func() {
			_, err := probe.Reach(ctx, at.Host)
			if err == nil || probe.IsUnresolved(err) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			closed[u] = at.Host
		})
	}
	probes.Wait()
	return closed
}
