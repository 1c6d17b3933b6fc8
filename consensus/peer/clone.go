package peer

import (
	"encoding/binary"
	"net"
	"time"
)

// This file detects a clone during the handshake, with a liveness probe over the existing connection.
// conn.mu guards the pending probes. A lineage is a directory's history of process starts.
//
// If a data directory is copied and started on another machine, peers see a newer
// start of the same directory, just as after a restart. The difference is that the earlier process
// still responds. In that case the second process is rejected before its lineage is verified, so
// that the first one is not mistaken for a stale copy.

// livenessTimeout is the timeout for a liveness probe. A frozen or unreachable process counts as gone.
const livenessTimeout = time.Second

// cloneError rejects a second process that uses the same directory. first is the address of the
// first process.
type cloneError struct{ first string }

func (e *cloneError) Error() string { return ClonedPrefix + e.first }

// verifyLineage checks a peer during the handshake: first for a clone, then with Config.Verify.
func (n *Net) verifyLineage(r Remote, l Lineage) error {
	if n.cfg.Verify == nil {
		return nil
	}
	if err := n.checkClone(r); err != nil {
		return err
	}
	return n.cfg.Verify(r.Cluster, r.UUID, l)
}

// checkClone returns a *cloneError if another start of r's directory is connected and still responds.
func (n *Net) checkClone(r Remote) error {
	n.mu.Lock()
	first := n.connLocked(linkKey{r.Cluster, r.UUID}, Beats)
	n.mu.Unlock()

	if first == nil || first.remote.Start == r.Start || !first.alive(livenessTimeout) {
		return nil
	}
	at := first.remote.Addr
	if host, _, err := net.SplitHostPort(first.RemoteAddr().String()); err == nil {
		at += " (" + host + ")"
	}
	return &cloneError{at}
}

// alive probes the peer's process and reports whether it responds in time.
func (c *conn) alive(timeout time.Duration) bool {
	answer := make(chan struct{})
	c.mu.Lock()
	c.mu.lastProbe++
	number := c.mu.lastProbe
	if c.mu.probes == nil {
		c.mu.probes = map[uint64]chan struct{}{}
	}
	c.mu.probes[number] = answer // bounded by the number of concurrent handshakes
	c.mu.Unlock()

	c.queueControl(control{kind: frameProbe, id: number})
	select {
	case <-answer:
		return true
	case <-c.closing:
	case <-time.After(timeout):
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.probes, number)
	return false
}

// handleProbe handles a liveness probe or the response to one.
func (c *conn) handleProbe(kind frameType, payload []byte) error {
	number, n := binary.Uvarint(payload)
	switch {
	case n != len(payload) || n == 0:
		return errNotPeer
	case kind == frameProbe && c.unread() > maxUnread:
		return errUnread
	case kind == frameProbe:
		c.queueControl(control{kind: frameProbeReply, id: number})
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if answer := c.mu.probes[number]; answer != nil {
		close(answer)
		delete(c.mu.probes, number)
	}
	return nil
}
