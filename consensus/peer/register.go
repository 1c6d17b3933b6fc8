package peer

import (
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file attaches a connection to the link of its peer (link.go) after the handshake, and
// detaches it when it ends. A peer may reconnect or restart before its old connection has timed
// out, so the newest connection always wins. Net.mu guards all the state.
//
// Invariant: link.conns has at most one connection per class, and all lead to the same process. A
// replaced connection stays in link.served until it has ended. The connection of class Beats, which
// carries votes and heartbeats, determines whether the link is up.

// serve registers c and serves it on a new goroutine. That frees the caller's stack, which the
// handshake has grown.
func (n *Net) serve(c *conn) {
	if !n.register(c) {
		c.Close()
		return
	}
	n.wg.Go(func() { n.unregister(c, c.serve()) })
}

// register makes c the link's connection for its class, and closes the connection that it replaces.
// If the peer has restarted, it closes all connections to the earlier process. It returns false if
// the Net has stopped, its directory is stale, or the credentials of c are no longer valid. The caller must then close c.
//
// An arbitrator learns a rotated secret's key only from a handshake, which still proves the
// previous secret. After such a handshake, register sets link.renew, so that the link dials again
// to prove the new secret.
func (n *Net) register(c *conn) bool {
	if c.class == Beats && n.cfg.Storage != mounts.Durable {
		c.push([]Message{{Kind: KindStorage, Storage: n.cfg.Storage}}) // the queue is still empty, so it has room
	}

	n.mu.Lock()
	self := n.mu.self
	unauthorized := !n.isArbitrator() && !n.authorizedLocked(&self, c)
	if n.mu.stopped || n.mu.lineage.Stale || unauthorized {
		n.mu.Unlock()
		return false // stopped, or MarkStale or SetIdentity was called during the handshake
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
	l.dialled = c.addr
	if c.class == Beats {
		provedPreviousSecret := c.secretVersion != self.SecretVersion
		l.renew = c.remote.Role == Arbitrator && provedPreviousSecret
	}

	l.served[c] = struct{}{}
	if c.accepted() {
		n.mu.accepted++
	}
	l.sendNameLocked()
	l.sendAlertingLocked()
	l.notice.Wake()
	sequence := n.mu.sequence
	n.mu.Unlock()

	if c.class == Beats && sequence > 0 {
		c.queueControl(control{kind: frameSequence, id: sequence})
	}
	if c.remote.Role == Arbitrator && n.cfg.Version != "" {
		c.push([]Message{{Kind: KindVersion, Version: n.cfg.Version}}) // only for display, so a loss is harmless
	}

	n.kick.Wake()
	for _, old := range closing {
		old.fail(errReplaced)
	}
	return true
}

// sendNameLocked queues the cluster's name for a connected arbitrator, unless it has been sent.
// If the queue is full, the next SetPeers tries again.
func (l *link) sendNameLocked() {
	c := l.conns[Beats]
	if c == nil || l.peer == nil {
		return
	}
	name := l.peer.ClusterName
	if name != c.sentName && c.push([]Message{{Kind: KindClusterName, ClusterName: name}}) {
		c.sentName = name
	}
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
			l.alerting = Alerting(c.alerting.Load())
		}
	}

	if !l.started && len(l.served) == 0 && l.peer == nil {
		delete(n.mu.links, key)
	}
	l.notice.Wake()
}
