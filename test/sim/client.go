package main

import (
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// load describes the client workload: a write at every interval, and occasionally a read. Both go
// to every host that considers itself the leader, so a deposed leader gets requests too.
type load struct {
	interval     time.Duration
	batch        int     // writes per proposal
	reads        float64 // probability that a read accompanies a write
	anyHostReads float64 // probability that a host gets a read whether or not it leads
	bytes        int     // size of a write; raised to commandBytes if smaller
	on           bool
	value        uint64
	ticket       uint64
	refused      int
	issued       int
}

// request is an outstanding request to a host.
type request struct {
	host     *host
	group    *group
	ticket   uint64
	read     bool
	minIndex id.Index // for a read: the highest entry acknowledged before it was issued
	term     id.Term  // for a write: the term in which it was accepted
	index    id.Index
	onDone   func(err error)         // set for internal requests, such as membership changes
	onHealth func(core.HealthReport) // set for a health check

	fetch    *fetch                       // set for a snapshot request
	register uint8                        // the register that a client reads
	answer   func(ok bool, result uint64) // completes a client operation; called at most once
}

func itoa(n uint64) string { return strconv.FormatUint(n, 10) }

// startLoad starts the client workload unless it is running.
func (cl *cluster) startLoad() {
	if cl.load.on {
		return
	}
	cl.load.on = true
	cl.scheduleLoad()
}

func (cl *cluster) scheduleLoad() {
	l := &cl.load
	cl.after(cl.between(l.interval/2, l.interval*3/2), func() {
		if !l.on {
			return
		}
		for _, g := range cl.groups {
			if !g.dropped {
				cl.issueRequests(g)
			}
		}
		cl.scheduleLoad()
	})
}

// issueRequests issues one round of client requests to a group.
func (cl *cluster) issueRequests(g *group) {
	for _, h := range cl.hosts {
		r := h.replicas[g.id]
		if !h.up || r == nil {
			continue
		}
		if r.leads {
			cl.writeTo(h, g, cl.load.batch)
		}
		if r.leads && cl.chance(cl.load.reads) || cl.chance(cl.load.anyHostReads) {
			cl.readFrom(h, g)
		}
	}
}

func (cl *cluster) newRequest(h *host, g *group) *request {
	cl.load.ticket++
	q := &request{host: h, group: g, ticket: cl.load.ticket}
	h.tickets[q.ticket] = q
	return q
}

func (cl *cluster) writeTo(h *host, g *group, n int) {
	e := core.Propose{Group: g.id}
	for range n {
		cl.load.value++
		cl.load.issued++
		e.Tickets = append(e.Tickets, cl.newRequest(h, g).ticket)
		e.Data = append(e.Data, h.replicas[g.id].encodeCommand(statementID{}, 0, cl.load.value))
	}
	h.post(e)
}

func (cl *cluster) readFrom(h *host, g *group) {
	q := cl.newRequest(h, g)
	q.read, q.minIndex = true, g.acked
	h.post(core.Read{Group: g.id, Ticket: q.ticket})
}

// resolveTicket passes the request of a ticket to then. A second answer fails the run.
func (h *host) resolveTicket(ticket uint64, then func(*request)) {
	q := h.tickets[ticket]
	if q == nil {
		h.cluster.fail("face", "%s: second answer to ticket %d", h.name, ticket)
	}
	delete(h.tickets, ticket)
	then(q)
}

func (q *request) refused(err error) {
	q.host.cluster.load.refused++
	if q.onDone != nil {
		q.onDone(err)
	}
	if q.answer != nil {
		q.answer(false, 0)
	}
}

func (q *request) done() {
	if q.onDone != nil {
		q.onDone(nil)
	}
}

// lost fails a request whose entry was overwritten or whose outcome is unknown.
func (q *request) lost() {
	if q.answer != nil {
		q.answer(false, 0)
	}
}

// accepted records the index and term that the leader assigned to a write.
func (h *host) accepted(e core.Accepted) {
	h.resolveTicket(e.Ticket, func(q *request) {
		if q.onDone != nil {
			q.onDone(nil)
			return
		}
		q.index, q.term = e.Index, e.Term
		r := h.replicas[e.Group]
		if r == nil {
			return
		}
		r.pending[e.Index] = q
	})
}

// recordOutcome is called when the host that accepted q applies x, which is either the entry of q
// or another entry at the same index.
func (g *group) recordOutcome(r *replica, q *request, x core.Entry, before id.Index) {
	if x.Term != q.term {
		q.lost()
		return
	}
	g.checkAck(r, x, before)
	g.recordAck(r.host, x.Index)
}

// recordAck records that h acknowledges entry i to a client, and checks S3.
func (g *group) recordAck(h *host, i id.Index) {
	if g.degradeAfter == degradeNever && !g.inBothSites(i) {
		g.cluster.fail("S3", "%s acknowledges entry %d of group %d, which only one site has", h.name, i, g.id)
	}
	g.acks++
	if i > g.acked {
		g.acked, g.ackedIn = i, h.site
	}
	now := g.cluster.now
	g.gap = max(g.gap, now-max(g.ackedAt, g.gapSince))
	g.ackedAt = now
}

// readReady checks I8: a read sees every entry that was acknowledged before it was issued.
func (h *host) readReady(q *request, e core.ReadReady) {
	q.group.reads++
	if e.Index < q.minIndex {
		h.cluster.fail("I8", "%s: a read of group %d may be served at %d, entry %d was acknowledged before it was asked",
			h.name, e.Group, e.Index, q.minIndex)
	}
	if r := h.replicas[e.Group]; r != nil && q.answer != nil {
		r.pendingReads = append(r.pendingReads, pendingRead{e.Index, q})
		r.serveReads()
	}
}
