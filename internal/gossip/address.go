package gossip

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file determines gossip addresses: the one that this host advertises, and those at which
// another host may listen. It keeps no state.

// awaitAddress returns the address that other hosts should gossip to. It retries
// until the host's name resolves, and returns the zero value if ctx ends first.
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
		if !logged && ctx.Err() == nil {
			logged = true
			g.log.Warn("gossip delayed: this host's name does not resolve, so other hosts cannot find it by name; check fqdn and the DNS server",
				"name", name, "err", err)
		}
		if loop.Pause(ctx, lookupTimeout) != nil {
			return netip.AddrPort{}
		}
	}
}

// ownAddress resolves this host's name, preferring an address that is not loopback.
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
		// A machine often resolves its own name to a loopback address, which other hosts cannot
		// use.
		if ip, ok := firstGlobalUnicast(); ok {
			best = ip
		}
	}
	return best, nil
}

// firstGlobalUnicast returns the first global unicast address of this machine.
func firstGlobalUnicast() (netip.Addr, bool) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}, false
	}
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok {
			if ip, ok := netip.AddrFromSlice(n.IP); ok && ip.IsGlobalUnicast() {
				return ip.Unmap(), true
			}
		}
	}
	return netip.Addr{}, false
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
