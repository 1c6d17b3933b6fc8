package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/serf/serf"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file has the state behind Gossip: the table of known hosts, and the seeker, which schedules
// attempts to join the missing ones. The goroutine of Gossip.Run owns both. A host is identified by
// the UUID of its data directory, and a start is one run of a process on that directory.
//
// The end of the file encodes and validates the tags with which a host identifies itself in gossip.

// maxHosts limits the size of a hostTable. Only hosts with the gossip key are recorded, and a
// cluster has about four.
const maxHosts = 64

// hostTable holds the last known state of the other hosts. It performs no I/O; its owner passes in the
// updates.
//
// Invariant: an update from an earlier start never replaces one from a later start.
type hostTable struct {
	self  id.UUID
	hosts map[id.UUID]Host
}

func newHostTable(self id.UUID) hostTable { return hostTable{self: self, hosts: map[id.UUID]Host{}} }

// update records the state of a host, and reports whether the table changed.
func (b *hostTable) update(h Host) bool {
	prev, known := b.hosts[h.UUID]
	switch {
	case h.UUID == b.self, h.Start < prev.Start, !known && len(b.hosts) >= maxHosts:
		return false
	case !known && h.State != Alive: // it was gone before this host started listening
		return false
	case h.Start == prev.Start && h.State == prev.State && h.EndPoint == prev.EndPoint && h.Dnode == prev.Dnode:
		return false
	case h.Start > prev.Start && h.State != Alive:
		return false // this start was never seen alive
	}
	b.hosts[h.UUID] = h
	return true
}

func (b *hostTable) alive(u id.UUID) bool { return b.hosts[u].State == Alive }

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

// seeker decides when and where to look for hosts that are missing from gossip. It performs no
// I/O; its owner passes in the time and acts on the results.
type seeker struct {
	expected []ExpectedHost
	due      time.Time
	backoff  time.Duration // backoff after the next attempt
	silent   map[id.UUID]silence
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

func newSeeker() seeker { return seeker{backoff: minJoinBackoff, silent: map[id.UUID]silence{}} }

// setExpected sets the expected hosts. Any change resets the backoff.
func (s *seeker) setExpected(now time.Time, list []ExpectedHost) {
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
func (s *seeker) addrsToJoin(now time.Time, alive func(id.UUID) bool) []string {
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
func (s *seeker) nextDelay(now time.Time) time.Duration {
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
func (s *seeker) blocked(now time.Time, alive func(id.UUID) bool) (changes []blockage) {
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

// join tries to join the gossip at each address. It ignores failures, because the seeker retries.
func join(ctx context.Context, s *serf.Serf, addrs []string) {
	for _, addr := range addrs {
		for _, at := range resolve(ctx, addr) {
			if ctx.Err() != nil {
				return
			}
			_, _ = s.Join([]string{at.String()}, true) // the library logs the cause at debug level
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

// The tags that every host carries in gossip. Serf bounds their total at 512
// bytes.
const (
	tagCluster  = "c"
	tagUUID     = "u"
	tagDnode    = "n"
	tagEndPoint = "e"
	tagStart    = "s"
)

// maxEndPointBytes is the maximum length of an endpoint, the same as in consensus/peer.
const maxEndPointBytes = 255

func encodeTags(c Config) map[string]string {
	return map[string]string{
		tagCluster:  strconv.FormatUint(uint64(c.Cluster), 10),
		tagUUID:     c.UUID.String(),
		tagDnode:    strconv.FormatUint(uint64(c.Dnode), 10),
		tagEndPoint: c.EndPoint,
		tagStart:    strconv.FormatUint(c.Start, 10),
	}
}

// parseTags converts gossip tags to a Host. It returns an error unless the host belongs to cluster
// and has a valid identity and endpoint.
func parseTags(tags map[string]string, cluster id.Cluster) (Host, error) {
	if tags[tagCluster] != strconv.FormatUint(uint64(cluster), 10) {
		return Host{}, fmt.Errorf("host belongs to another cluster: %.20q", tags[tagCluster])
	}
	u, err := id.ParseUUID(tags[tagUUID])
	if err != nil {
		return Host{}, err
	}
	dnode, err := strconv.ParseUint(tags[tagDnode], 10, 32)
	if err != nil {
		return Host{}, fmt.Errorf("parse dnode ID: %w", err)
	}
	start, err := strconv.ParseUint(tags[tagStart], 10, 64)
	if err != nil {
		return Host{}, fmt.Errorf("parse start number: %w", err)
	}
	endPoint := tags[tagEndPoint]
	host, port, err := net.SplitHostPort(endPoint)
	if err != nil {
		return Host{}, fmt.Errorf("parse endpoint: %w", err)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" || len(endPoint) > maxEndPointBytes {
		return Host{}, errors.New("invalid endpoint")
	}
	if u.IsZero() || dnode == 0 {
		return Host{}, errors.New("UUID or dnode ID is zero")
	}
	return Host{UUID: u, Dnode: id.Host(dnode), EndPoint: endPoint, Start: start}, nil
}

// mergeDelegate is a serf.MergeDelegate that admits only hosts of the local cluster.
type mergeDelegate struct{ cluster id.Cluster }

// NotifyMerge rejects the whole merge if any member has invalid tags or is from another cluster.
func (m *mergeDelegate) NotifyMerge(members []*serf.Member) error {
	for _, x := range members {
		if _, err := parseTags(x.Tags, m.cluster); err != nil {
			return fmt.Errorf("refuse %s: %w", x.Name, err)
		}
	}
	return nil
}
