package main

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// client sends operations, one at a time, to one host, its gateway. The gateway forwards each to
// the presumed leader. If the outcome is unknown, it retries with the same statement ID (R46)
// until the client times out.
type client struct {
	cluster     *cluster
	group       *group
	gateway     *host
	op          *operation
	incarnation uint64 // of the gateway when op was issued
	attempt     uint64 // answers to earlier attempts are ignored
	target      *host
	conn        uint64 // the connection on which the attempt was sent
	term        id.Term
	since       time.Duration // when the attempt started
}

const (
	clientTimeout  = 20 * time.Second // maxRetryWaitTime
	attemptTimeout = time.Second      // per attempt, because its frame may be lost
)

// startClients starts n clients per group. They use its registers while the load is on.
func (cl *cluster) startClients(n int) {
	for _, g := range cl.groups {
		for range n {
			c := &client{cluster: cl, group: g, gateway: cl.hosts[cl.pick(len(cl.hosts))]}
			cl.after(cl.between(0, 100*time.Millisecond), c.poll)
		}
	}
}

// poll runs every few milliseconds. It starts, retries or abandons an operation.
func (c *client) poll() {
	cl := c.cluster
	cl.after(cl.between(2*time.Millisecond, 12*time.Millisecond), c.poll)
	switch h := c.gateway; {
	case h.removed || h.dir.stale:
		c.op, c.gateway = nil, cl.hosts[cl.pick(len(cl.hosts))]
	case c.op == nil && cl.load.on && !c.group.dropped && h.up && !h.paused && cl.chance(0.4):
		c.startOperation()
	case c.op == nil:
	case c.incarnation != h.incarnation || cl.now-c.op.start > clientTimeout:
		c.op = nil // its outcome stays unknown
	case !h.paused && c.attemptFailed():
		c.send()
	}
}

// startOperation starts a random read or write.
func (c *client) startOperation() {
	cl := c.cluster
	c.incarnation = c.gateway.incarnation
	c.op = &operation{start: cl.now, register: uint8(cl.pick(registersPerGroup)), read: cl.chance(0.5)}
	c.group.history = append(c.group.history, c.op)
	if !c.op.read {
		cl.load.value++
		c.op.value = cl.load.value
		c.gateway.sequence++
		c.op.stmtID = statementID{c.gateway.dir.lineage.Nonce, c.gateway.sequence}
	}
	c.send()
}

// attemptFailed reports whether the current attempt must be abandoned because it has no target,
// its connection is lost, the term has changed, or it has timed out.
func (c *client) attemptFailed() bool {
	if c.target == nil || c.cluster.now-c.since > attemptTimeout {
		return true
	}
	if s, ok := c.gateway.view(c.group.id); ok && s.Term != c.term {
		return true
	}
	return c.target != c.gateway && c.cluster.net.path(&c.gateway.box, &c.target.box).conn != c.conn
}

// send makes one attempt. The target is the leader known to the gateway, or else a random host.
func (c *client) send() {
	cl, h := c.cluster, c.gateway
	c.attempt++
	c.target, c.since, c.term = nil, cl.now, 0
	s, _ := h.view(c.group.id)
	c.term = s.Term
	if s.Leader.IsZero() || s.Leader == h.uuid {
		c.target = cl.hosts[cl.pick(len(cl.hosts))]
		if s.Leader == h.uuid {
			c.target = h
		}
	} else if b := cl.net.locate(&h.box, s.Leader); b != nil {
		c.target = cl.hostAt(b)
	}
	op, attempt, target := c.op, c.attempt, c.target
	if target == nil {
		return
	}
	if target == h {
		h.serve(c.group, op, func(ok bool, value uint64) { c.handleAnswer(op, attempt, ok, value) })
		return
	}
	c.conn = cl.net.path(&h.box, &target.box).conn
	cl.net.send(&h.box, &target.box, peer.Bulk, func() {
		target.serve(c.group, op, func(ok bool, value uint64) {
			cl.net.send(&target.box, &h.box, peer.Bulk, func() { c.handleAnswer(op, attempt, ok, value) })
		})
	})
}

// handleAnswer handles the answer to an attempt.
func (c *client) handleAnswer(op *operation, attempt uint64, ok bool, value uint64) {
	if c.op != op || c.attempt != attempt || c.gateway.incarnation != c.incarnation || c.gateway.paused {
		return
	}
	if !ok {
		c.target = nil // retry at the next poll
		return
	}
	op.done, op.finish, op.result = true, c.cluster.now, value
	c.op = nil
}

// serve executes an operation if h is the leader, and refuses it otherwise. A frozen process
// serves it after resuming, and may have received it twice by then.
func (h *host) serve(g *group, op *operation, answer func(ok bool, value uint64)) {
	if h.paused {
		h.later(10*time.Millisecond, func() { h.serve(g, op, answer) })
		return
	}
	r := h.replicas[g.id]
	if !h.up || r == nil || !r.leads {
		answer(false, 0)
		return
	}
	q := h.cluster.newRequest(h, g)
	q.answer = answer
	if op.read {
		q.read, q.minIndex, q.register = true, g.acked, op.register
		h.post(core.Read{Group: g.id, Ticket: q.ticket})
		return
	}
	h.post(core.Propose{Group: g.id, Tickets: []uint64{q.ticket}, Data: [][]byte{r.encodeCommand(op.stmtID, op.register, op.value)}})
}

// pendingRead is a read that waits until its index is applied.
type pendingRead struct {
	index id.Index
	q     *request
}

// serveReads answers the pending reads whose index has been applied.
func (r *replica) serveReads() {
	kept := r.pendingReads[:0]
	for _, x := range r.pendingReads {
		if x.index > r.applied {
			kept = append(kept, x)
			continue
		}
		x.q.answer(true, r.state.registers[x.q.register].last())
	}
	r.pendingReads = kept
}
