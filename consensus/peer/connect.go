package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file establishes connections in both directions. It dials, accepts, decides which
// credentials an incoming peer must prove (decide), enforces the connection limits, and registers
// each member's connection with its link. handshake.go has the exchange itself, and link.go decides
// when to dial.
//
// Each accepted connection has its own goroutine. Net.mu guards the links and the connection
// counts, and is not held during a handshake.
//
// An incoming connection passes through accept, handleConn and handshakeAccepted, and is then
// served by serve. A peer whose cluster ID is zero claims no membership, and is served by
// serveUnauthenticated instead.

// dial connects to addr and performs the handshake as self. If p.UUID is zero, it accepts any
// directory. The caller must serve the connection.
func (n *Net) dial(ctx context.Context, addr string, class Class, self Identity, p Peer) (*conn, error) {
	timeout := handshakeTimeout
	if !p.UUID.IsZero() && !p.Arbitrator {
		timeout = dialTimeout
	}
	dialCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nc, err := n.cfg.Dial(dialCtx, addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	defer stop()
	if err := nc.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		nc.Close()
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	hello := n.hello(class, self, p.UUID)
	if p.Arbitrator {
		hello.votes = self.VotesKeys()
	}
	s, err := dialHandshake(nc, hello, credentials{n.key, self, p.AdmissionKey}, n.lineageExchange())
	if err != nil {
		nc.Close()
		n.notifyIfStale(err)
		return nil, fmt.Errorf("handshake with %s: %w", addr, explainHandshakeError(ctx, err))
	}
	if err := nc.SetDeadline(time.Time{}); err != nil {
		nc.Close()
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	c := newConn(n, nc, s, addr, p.Arbitrator)
	setSocketOptions(nc, maxSilentIntervals*c.keepAliveInterval)
	return c, nil
}

// explainHandshakeError rewrites a handshake error for operators if the peer did not respond in this protocol.
func explainHandshakeError(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, errNotPeer):
		return errors.New("the server at this address is neither a tnode nor a tarbitrator")
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(ctx.Err(), context.DeadlineExceeded):
		return errors.New("connected but got no response: the process is frozen, or is neither a tnode nor a tarbitrator")
	case errors.Is(err, io.EOF):
		return fmt.Errorf("connection closed by the peer: %w", err)
	}
	return err
}

// Is makes errors.Is(err, ErrSelf) and the like work.
func (e *refusedError) Is(target error) bool {
	switch e.verdict {
	case verdictSelf:
		return target == ErrSelf
	case verdictNeedsKey:
		return target == ErrNeedsKey
	case verdictOtherSecret:
		return target == ErrOtherSecret
	}
	return false
}

func (n *Net) hello(class Class, self Identity, expected id.UUID) hello {
	return hello{
		class: class, cluster: self.Cluster, host: self.Host, secretVersion: self.Number, expected: expected, addr: n.cfg.Addr, level: level.Newest,
		directory: [32]byte(n.key.PublicKey().Bytes()),
	}
}

// accept serves the connections on l until l is closed.
func (n *Net) accept(ctx context.Context, l net.Listener) error {
	for {
		nc, err := l.Accept()
		if err == nil {
			// Register before starting the goroutine, because eviction depends on arrival order.
			if slot := n.acquireSlot(nc); slot != nil {
				n.wg.Go(func() { n.handleConn(nc, slot) })
			} else {
				nc.Close()
			}
			continue
		}
		if errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
			return fmt.Errorf("accept connection: %w", err)
		}
		// The process is probably out of file descriptors. Retry when some have been closed.
		n.warnLimited("cannot accept connections", "err", err)
		_ = loop.Pause(ctx, 100*time.Millisecond) // the next iteration notices that ctx has ended
	}
}

// handleConn performs the handshake on an accepted connection and then serves it.
func (n *Net) handleConn(nc net.Conn, slot *connlimit.Slot) {
	c, err := n.handshakeAccepted(nc, slot)
	n.releaseSlot(nc, slot)
	if err != nil {
		nc.Close()
		var refused *refusedError
		var stale *staleError
		var clone *cloneError
		switch {
		case errors.As(err, &clone):
			n.notifyIfStale(err)
			n.warnLimited("cloned data directory refused: the original is running", "clone_addr", nc.RemoteAddr().String(), "original_addr", clone.first,
				"action", "stop tnode on the machine with the copy")
		case errors.Is(err, io.EOF): // a probe of whether the port is open
		case errors.Is(err, ErrSelf): // the dialler logs it
		case errors.As(err, &stale): // reported through Verify or OnRejectedAsStale
			n.notifyIfStale(err)
		case errors.As(err, &refused):
			n.warnLimited("connection refused", "remote", nc.RemoteAddr().String(), "reason", refused.Error())
		default:
			n.warnLimited("handshake failed", "remote", nc.RemoteAddr().String(), "err", err)
		}
		return
	}
	if c.remote.Cluster == 0 {
		n.serveUnauthenticated(c)
		return
	}
	n.serve(c)
}

// rankHelloReceived is the connlimit rank of a connection that has sent its hello. Silent connections are
// evicted before it.
const rankHelloReceived = 1

// handshakeAccepted performs the acceptor's side of the handshake on nc.
func (n *Net) handshakeAccepted(nc net.Conn, slot *connlimit.Slot) (*conn, error) {
	if err := nc.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	n.mu.Lock()
	self := n.mu.self
	n.mu.Unlock()
	decide := func(h *hello) decision {
		slot.MarkWaiting(rankHelloReceived)
		return n.decide(h, self)
	}
	s, err := acceptHandshake(nc, n.hello(0, self, id.UUID{}), n.key, decide, n.lineageExchange())
	if err != nil {
		return nil, err
	}
	s.remote.Source = ipOf(nc.RemoteAddr())
	s.remote.Local = s.remote.Source.IsLoopback()
	if err := nc.SetDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	c := newConn(n, nc, s, "", n.isArbitrator())
	setSocketOptions(nc, maxSilentIntervals*c.keepAliveInterval)
	return c, nil
}

// ipOf returns the IP address in a, or the zero address if a has none.
func ipOf(a net.Addr) netip.Addr {
	at, _ := netip.ParseAddrPort(a.String())
	return at.Addr().Unmap()
}

// decide rejects the sender of a hello, or selects the credentials that it must prove. Nothing in h
// is authenticated yet. A peer without a cluster may only make calls. An arbitrator
// checks a cluster's public key. Two hosts prove the older of their newest secrets, so that
// they can connect during a rotation.
func (n *Net) decide(h *hello, self Identity) decision {
	refuse := func(v verdict) decision { return decision{verdict: v} }
	switch uuid := h.uuid(); {
	case uuid == n.uuid:
		return refuse(verdictSelf)
	case h.class > classCalls:
		return refuse(verdictVersion)
	case !h.expected.IsZero() && h.expected != n.uuid:
		return refuse(verdictOtherUUID)
	case n.atConnLimit(h):
		return refuse(verdictFull)
	case h.cluster == 0 && h.class == classCalls:
		return n.requireAdmissionKey(h, decision{verdict: verdictUnauthenticated})
	case h.cluster == 0:
		return refuse(verdictNoCluster)
	case n.isArbitrator():
		return n.decideAsArbitrator(h)
	case self.Cluster == 0:
		return refuse(verdictNoCluster)
	case self.Cluster != h.cluster:
		return refuse(verdictOtherCluster)
	}
	version := min(h.secretVersion, self.Number)
	n.mu.Lock()
	admitted := n.secretAdmitsLocked(&self, version, h.uuid())
	n.mu.Unlock()
	if !admitted {
		return refuse(verdictOldSecret)
	}
	secret, _ := self.secret(version)
	return decision{verdict: verdictMember, secret: secret, secretVersion: version}
}

// decideAsArbitrator returns an arbitrator's decision on a host's hello. The host of an unknown cluster
// must prove the key that it presents. The host of a known cluster must prove the newest key that
// both sides have, which is its previous one if the arbitrator has not learned of a rotation yet.
// Without a common key, the host is rejected.
func (n *Net) decideAsArbitrator(h *hello) decision {
	known, ok := n.cfg.Keys.VotesKeys(h.cluster)
	if !ok && h.votes.Newest != (VotesKey{}) {
		return n.requireAdmissionKey(h, decision{verdict: verdictIntroduce, secretVersion: h.secretVersion, votes: h.votes.Newest})
	}
	key, former := h.votes.common(known)
	switch {
	case key == VotesKey{}:
		return decision{verdict: verdictOtherSecret}
	case former:
		return decision{verdict: verdictMember, secretVersion: h.secretVersion - 1, votes: key}
	}
	return decision{verdict: verdictMember, secretVersion: h.secretVersion, votes: key}
}

// requireAdmissionKey adds the admission key to the decision for a non-member if both sides have one. An
// arbitrator that has a key rejects a peer without one.
func (n *Net) requireAdmissionKey(h *hello, r decision) decision {
	switch {
	case n.cfg.AdmissionKey == Secret{}:
	case h.keyed:
		r.secret, r.keyed = n.cfg.AdmissionKey, true
	case n.isArbitrator():
		return decision{verdict: verdictNeedsKey}
	}
	return r
}

// atConnLimit reports whether a connection limit prevents admitting the sender of h.
func (n *Net) atConnLimit(h *hello) bool {
	if n.unknownCluster(h.cluster) && n.unknownClusterConns() >= n.cfg.MaxConns/unknownClusterShare {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.cluster == 0 {
		return false // another unauthenticated connection is evicted
	}
	if n.mu.links[linkKey{h.cluster, h.uuid()}] != nil {
		return false // it replaces its older connection
	}
	hosts := 0
	for key := range n.mu.links {
		if key.cluster == h.cluster {
			hosts++
		}
	}
	// A cluster's first reservedHosts hosts ignore MaxConns, so other clusters cannot lock it out.
	return hosts >= maxHosts || hosts >= reservedHosts && n.mu.accepted >= n.cfg.MaxConns
}

// unknownCluster reports whether this is an arbitrator that does not know cluster c. Any client can
// make up such a cluster.
func (n *Net) unknownCluster(c id.Cluster) bool {
	if !n.isArbitrator() || c == 0 {
		return false
	}
	_, known := n.cfg.Keys.VotesKeys(c)
	return !known
}

// unknownClusterConns returns the number of connections from unknown clusters.
func (n *Net) unknownClusterConns() (count int) {
	conns := map[id.Cluster]int{}
	n.mu.Lock()
	for key, l := range n.mu.links {
		conns[key.cluster] += len(l.served)
	}
	n.mu.Unlock()
	for c, k := range conns {
		if n.unknownCluster(c) {
			count += k
		}
	}
	return count
}

// acquireSlot registers a connection before its handshake. It returns nil if the Net has stopped. At the
// limit it evicts another connection; a legitimate handshake needs only a few round trips.
func (n *Net) acquireSlot(nc net.Conn) *connlimit.Slot {
	n.mu.Lock()
	stopped := n.mu.stopped
	if !stopped {
		n.mu.handshaking[nc] = struct{}{}
	}
	n.mu.Unlock()
	if stopped {
		return nil
	}
	slot, evicted := n.handshaking.Admit(nc) // always succeeds, because no slot is ever busy
	if evicted != nil {
		evicted.Close()
	}
	return slot
}

func (n *Net) releaseSlot(nc net.Conn, slot *connlimit.Slot) {
	slot.Release()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.handshaking, nc)
}

// serve registers c and serves it until it ends.
func (n *Net) serve(c *conn) {
	if !n.register(c) {
		c.Close()
		return
	}
	err := c.serve()
	n.unregister(c, err)
}

// serveUnauthenticated serves the calls of an unauthenticated peer for at most unauthLifetime. It
// creates no link.
func (n *Net) serveUnauthenticated(c *conn) {
	slot, evicted := n.unauth.Admit(c)
	defer slot.Release()
	if evicted != nil {
		evicted.Close()
	}
	n.mu.Lock()
	ok := !n.mu.stopped
	if ok {
		n.mu.unauth[c] = struct{}{}
	}
	n.mu.Unlock()
	if !ok || c.SetReadDeadline(time.Now().Add(unauthLifetime)) != nil {
		c.Close()
	} else {
		_ = c.serve() // a disconnect is not worth logging
	}
	n.mu.Lock()
	delete(n.mu.unauth, c)
	n.mu.Unlock()
}

// secretAdmitsLocked reports whether the secret with the given version admits directory u. The
// previous secret admits only current peers, because a dropped host also knows it and must not
// learn the newest one. A host that has the newest secret also knows every peer that may have
// missed it, because both are stored in one record.
func (n *Net) secretAdmitsLocked(self *Identity, version uint32, u id.UUID) bool {
	_, valid := self.secret(version)
	return valid && (version == self.Number || slices.ContainsFunc(n.mu.peers, func(p Peer) bool { return p.UUID == u }))
}

// authorizedLocked reports whether c belongs to the cluster of self and its credentials are still
// valid.
func (n *Net) authorizedLocked(self *Identity, c *conn) bool {
	return self.Cluster == c.remote.Cluster && (c.arbitrator || n.secretAdmitsLocked(self, c.secretVersion, c.remote.UUID))
}

// register makes c the link's connection for its class, and closes the connection that it replaces.
// If the peer has restarted, it closes all connections to the earlier process. It returns false if
// the Net has stopped or the credentials of c are no longer valid; the caller must then close c.
//
// An arbitrator learns a rotated secret's key only from a handshake, which still proves the
// previous secret. After such a handshake, register sets link.renew, so that the link dials again
// to prove the new secret.
func (n *Net) register(c *conn) bool {
	n.mu.Lock()
	self := n.mu.self
	if n.mu.stopped || !n.isArbitrator() && !n.authorizedLocked(&self, c) {
		n.mu.Unlock()
		return false // stopped, or SetIdentity was called during the handshake
	}
	l := n.linkLocked(linkKey{c.remote.Cluster, c.remote.UUID})
	var closing []*conn
	if l.remote.Start != c.remote.Start {
		closing = l.all()
		l.conns = [3]*conn{}
	} else if old := l.conns[c.class]; old != nil {
		closing = append(closing, old)
	} else if c.class == Beats && l.renew {
		l.lost, l.lostErr = nil, nil // the arbitrator closed the connection that c replaces; the link was not lost
	}
	l.conns[c.class], l.remote = c, c.remote
	if c.class == Beats {
		l.renew = !c.accepted() && c.arbitrator && c.secretVersion != self.Number // this handshake still proved the previous secret
	}
	l.served[c] = struct{}{}
	if c.accepted() {
		n.mu.accepted++
	}
	l.notice.Wake()
	sequence := n.mu.sequence
	n.mu.Unlock()
	if c.class == Beats && sequence > 0 {
		c.queueControl(control{kind: frameSequence, id: sequence})
	}
	n.kick.Wake()
	for _, old := range closing {
		old.fail(errReplaced)
	}
	return true
}

// unregister removes c, which has ended, from its link.
//
// The loss of the current Beats connection is left in link.lost for the link's goroutine to report.
// A link without a goroutine, as on an arbitrator, is deleted here once it is unused.
func (n *Net) unregister(c *conn, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := linkKey{c.remote.Cluster, c.remote.UUID}
	l := n.mu.links[key]
	delete(l.served, c)
	l.sent += c.sent.Load()
	l.received += c.received.Load()
	if c.accepted() {
		n.mu.accepted--
	}
	if l.conns[c.class] == c {
		l.conns[c.class] = nil
		if c.class == Beats {
			l.lost, l.lostErr = c, err
		}
	}
	if !l.started && len(l.served) == 0 && l.peer == nil {
		delete(n.mu.links, key)
	}
	l.notice.Wake()
}

// warnLimited logs a warning that unauthenticated peers can cause, at most once per warnInterval.
func (n *Net) warnLimited(msg string, args ...any) {
	n.mu.Lock()
	now := time.Now()
	quiet := now.Sub(n.mu.warnLimited.last) < warnInterval
	skipped := n.mu.warnLimited.skipped
	if quiet {
		n.mu.warnLimited.skipped++
	} else {
		n.mu.warnLimited.last, n.mu.warnLimited.skipped = now, 0
	}
	n.mu.Unlock()
	if !quiet {
		n.log.Warn(msg, append(args, "skipped", skipped)...)
	}
}
