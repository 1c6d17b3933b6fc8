package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file determines gossip addresses: the one that this host advertises, and those at which
// another host may listen. It keeps no state.

// errNoRoute means that this host's name resolves to a loopback address, and that no other host is known yet.
var errNoRoute = errors.New("no route to another host")

// awaitAddress returns the address that other hosts should gossip to. It retries
// until ownAddress succeeds, and returns the zero value if ctx ends first.
func (g *Gossip) awaitAddress(ctx context.Context) netip.AddrPort {
	bound := g.ports.Addr()
	if !bound.Addr().IsUnspecified() {
		return bound
	}
	name, _, _ := net.SplitHostPort(g.cfg.EndPoint) // New has checked it
	for logged := false; ; {
		ip, err := g.ownAddress(ctx, name)
		if err == nil {
			if logged {
				g.log.Info("gossip starting: this host's name now resolves", "name", name, "addr", ip)
			}
			return netip.AddrPortFrom(ip, bound.Port())
		}
		if !logged && ctx.Err() == nil && !errors.Is(err, errNoRoute) {
			logged = true
			g.log.Warn("gossip delayed: this host's name does not resolve, so other hosts cannot find it by name; "+
				"check fqdn and the DNS server",
				"name", name, "err", err)
		}
		if loop.Pause(ctx, lookupTimeout) != nil {
			return netip.AddrPort{}
		}
	}
}

// ownAddress resolves this host's name, preferring an address that is not loopback. Debian maps a
// machine's own name to 127.0.1.1; the result is then the address from which it reaches the other hosts.
func (g *Gossip) ownAddress(ctx context.Context, name string) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := g.lookup(ctx, "ip", name)
	if err != nil {
		return netip.Addr{}, err
	}
	best := ips[0].Unmap()
	for _, ip := range ips {
		if best.IsLoopback() && !ip.IsLoopback() {
			best = ip.Unmap()
		}
	}
	if best.IsLoopback() && name != "localhost" && net.ParseIP(name) == nil {
		return g.sourceAddress(ctx)
	}
	return best, nil
}

// sourceAddress returns the local address of the route to an expected host, preferably to one on another
// machine. It sends no packet. Listing the interfaces instead would need netlink, which the service may
// not use, and would not show which of them the other hosts can reach.
func (g *Gossip) sourceAddress(ctx context.Context) (netip.Addr, error) {
	var source netip.Addr
	for _, host := range *g.expected.Load() {
		for _, addr := range host.Addrs {
			conn, err := g.dial(ctx, "udp", addr)
			if err != nil {
				continue // awaitAddress retries
			}
			source = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
			conn.Close()
			if !source.IsLoopback() {
				return source, nil
			}
		}
	}
	if !source.IsValid() {
		return source, errNoRoute
	}
	return source, nil
}

// AddrsFor returns the possible gossip addresses of the host at endPoint. If knownPort is not zero,
// only that port is used. Otherwise the candidates are the endpoint's port plus one, and own, this
// host's gossip port.
func AddrsFor(endPoint string, knownPort, own uint16) []string {
	host, port, err := net.SplitHostPort(endPoint)
	if err != nil {
		return nil
	}
	at := func(p uint16) string { return net.JoinHostPort(host, strconv.Itoa(int(p))) }
	if knownPort != 0 {
		return []string{at(knownPort)}
	}
	var list []string
	if p, err := strconv.ParseUint(port, 10, 16); err == nil && p < 65535 {
		list = append(list, at(uint16(p+1)))
	}
	if own != 0 && (len(list) == 0 || list[0] != at(own)) {
		list = append(list, at(own))
	}
	return list
}
