package gossip

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file finds the hosts that belong to the cluster but are missing from gossip. The joinScheduler
// schedules attempts to join them, with backoff, and detects a blocked gossip port. The goroutine
// of Gossip.Run owns it.

// Timing of the search for missing hosts.
const (
	minJoinBackoff = 500 * time.Millisecond // doubled up to maxJoinBackoff
	maxJoinBackoff = 15 * time.Second
	lookupTimeout  = 2 * time.Second
	// blockedAfter is how long a connected host may be missing from gossip before a warning is
	// logged. It covers several join attempts.
	blockedAfter = 20 * time.Second
	// idleInterval is the wake-up interval when nothing is scheduled.
	idleInterval = time.Minute
)

// joinScheduler decides when and where to look for hosts that are missing from gossip. It performs no
// I/O; its owner passes in the time and acts on the results.
type joinScheduler struct {
	expected []ExpectedHost      // the hosts that should be in gossip
	due      time.Time           // earliest time for the next join attempt
	backoff  time.Duration       // backoff after the next attempt
	silent   map[id.UUID]silence // expected hosts that are connected but missing from gossip
}

// silence tracks a host that is connected but missing from gossip.
type silence struct {
	since  time.Time
	logged bool
}

// blockage reports that gossip with a connected host is blocked, or that it has recovered.
type blockage struct {
	host      ExpectedHost
	recovered bool
}

func newJoinScheduler() joinScheduler {
	return joinScheduler{backoff: minJoinBackoff, silent: map[id.UUID]silence{}}
}

// setExpected sets the expected hosts. Any change resets the backoff.
func (s *joinScheduler) setExpected(now time.Time, list []ExpectedHost) {
	same := slices.EqualFunc(s.expected, list, func(a, b ExpectedHost) bool {
		return a.UUID == b.UUID && a.Connected == b.Connected && slices.Equal(a.Addrs, b.Addrs)
	})
	if same {
		return
	}
	s.expected, s.due, s.backoff = list, now, minJoinBackoff
	for u := range s.silent {
		if !slices.ContainsFunc(list, func(x ExpectedHost) bool { return x.UUID == u }) {
			delete(s.silent, u)
		}
	}
}

// addrsToJoin returns the addresses to join now. The result is empty if no host is missing or the backoff
// has not expired.
func (s *joinScheduler) addrsToJoin(now time.Time, alive func(id.UUID) bool) []string {
	var addrs []string
	for _, x := range s.expected {
		if alive(x.UUID) {
			continue
		}
		for _, a := range x.Addrs {
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	if len(addrs) == 0 {
		s.due, s.backoff = now, minJoinBackoff // search at once for the next host that is lost
		return nil
	}
	if now.Before(s.due) {
		return nil
	}
	s.due = now.Add(s.backoff)
	s.backoff = rate.Backoff{Min: minJoinBackoff, Max: maxJoinBackoff}.Next(s.backoff)
	return addrs
}

// nextDelay returns the delay until the next scheduled check.
func (s *joinScheduler) nextDelay(now time.Time) time.Duration {
	next := idleInterval
	if s.due.After(now) {
		next = s.due.Sub(now)
	}
	for _, x := range s.silent {
		if !x.logged {
			next = min(next, max(x.since.Add(blockedAfter).Sub(now), time.Millisecond))
		}
	}
	return next
}

// blocked returns the blockages and recoveries that are due to be logged.
func (s *joinScheduler) blocked(now time.Time, alive func(id.UUID) bool) (changes []blockage) {
	for _, x := range s.expected {
		prev, silent := s.silent[x.UUID]
		switch {
		case !x.Connected || alive(x.UUID):
			delete(s.silent, x.UUID)
			if prev.logged && alive(x.UUID) {
				changes = append(changes, blockage{x, true})
			}
		case !silent:
			s.silent[x.UUID] = silence{since: now}
		case !prev.logged && now.Sub(prev.since) >= blockedAfter:
			s.silent[x.UUID] = silence{since: prev.since, logged: true}
			changes = append(changes, blockage{x, false})
		}
	}
	return changes
}

// join tries to join the gossip at each address. It ignores failures, because the joinScheduler retries.
func join(ctx context.Context, s *serf.Serf, t *transport, addrs []string) {
	for _, addr := range addrs {
		name, _, _ := net.SplitHostPort(addr) // resolve checks it
		for _, at := range resolve(ctx, addr) {
			if ctx.Err() != nil {
				return
			}
			if _, err := s.Join([]string{at.String()}, true); err == nil { // the library logs the cause at debug level
				t.setRoute(s.Members(), name, at)
				break
			}
		}
	}
}

// resolve returns at most three addresses for host:port. The library's own resolver is avoided,
// because it queries name servers that this machine may not use.
func resolve(ctx context.Context, addr string) []netip.AddrPort {
	const maxAddrs = 3
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	number, err := net.DefaultResolver.LookupPort(ctx, "tcp", port)
	if err != nil {
		return nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil
	}
	var list []netip.AddrPort
	for _, ip := range ips[:min(len(ips), maxAddrs)] {
		list = append(list, netip.AddrPortFrom(ip.Unmap(), uint16(number)))
	}
	return list
}
