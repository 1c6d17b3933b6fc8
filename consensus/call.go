package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the blocking requests of a Host: proposals, reads, membership changes and the like.
// They may be called from any goroutine. A caller registers a ticket, puts an event into the inbox
// and waits. The goroutine of Run passes the machine's response to the ticket's channel or, if an
// entry must be applied first, hands the channel to the replica (replica.go). Each channel has a
// buffer and receives at most one outcome, so a caller that has left never blocks the sender. Rules
// such as R24 are in docs/internals/quorum.md.
//
// "The machine" is core.Machine, which makes the Raft decisions. An outcome is a result or an error.

// replies routes the machine's responses to the waiting callers. A ticket is a request ID.
type replies struct {
	mu struct {
		sync.Mutex
		last    uint64          // the last ticket that was issued
		waiting map[uint64]call // by ticket, until the machine responds or the caller withdraws it
		ended   bool            // Run has finished; new requests fail with ErrStopped
	}
}

// call is a caller that waits for the response to its ticket.
type call struct {
	replica *replica // the replica to wait on next; nil for an enrolment or a health check
	out     chan outcome
}

func (r *replies) init() { r.mu.waiting = map[uint64]call{} }

// register allocates a ticket. The returned channel receives at most one outcome: none if the
// caller withdraws the ticket with take before the machine responds.
func (r *replies) register(on *replica) (uint64, chan outcome) {
	out := make(chan outcome, 1)
	r.mu.Lock()
	defer r.mu.Unlock()

	r.mu.last++
	if r.mu.ended {
		out <- outcome{err: core.ErrStopped}
		return r.mu.last, out
	}
	r.mu.waiting[r.mu.last] = call{replica: on, out: out}
	return r.mu.last, out
}

// take removes and returns the call for ticket, so that only the first response reaches it.
func (r *replies) take(ticket uint64) (call, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, ok := r.mu.waiting[ticket]
	delete(r.mu.waiting, ticket)
	return c, ok
}

// accepted hands the caller of a proposal to its replica, which responds once the entry is applied.
func (r *replies) accepted(a core.Accepted) {
	if c, ok := r.take(a.Ticket); ok {
		c.replica.expect(a.Index, a.Term, c.out)
	}
}

func (r *replies) refused(f core.Refused) {
	if c, ok := r.take(f.Ticket); ok {
		c.out <- outcome{err: f.Err}
	}
}

func (r *replies) done(ticket uint64) {
	if c, ok := r.take(ticket); ok {
		c.out <- outcome{}
	}
}

// end fails all pending and future requests with ErrStopped.
func (r *replies) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.ended = true
	for t, c := range r.mu.waiting {
		delete(r.mu.waiting, t)
		c.out <- outcome{err: core.ErrStopped}
	}
}

// halt ends the replica of a group that has stopped after a fault, and fails its pending requests.
// The machine may never respond to the request that caused a panic.
func (h *Host) halt(e core.Halt) {
	r := h.replica(e.Group)
	if r == nil {
		return
	}

	r.end()
	h.replies.mu.Lock()
	defer h.replies.mu.Unlock()
	for ticket, c := range h.replies.mu.waiting {
		if c.replica == r {
			delete(h.replies.mu.waiting, ticket)
			c.out <- outcome{err: fmt.Errorf("%w: %w", core.ErrStopped, e.Err)}
		}
	}
}

// readReady hands the caller of Read to its replica, which responds once e.Index is applied.
func (h *Host) readReady(e core.ReadReady) {
	if c, ok := h.replies.take(e.Ticket); ok {
		c.replica.expectApplied(e.Index, c.out)
	}
}

type termKey struct{}

// InTerm returns a context in which Propose fails with a NotLeaderError unless the group is still in term. A caller needs that
// if its entry depends on what it has read as the leader. Zero allows any term.
func InTerm(ctx context.Context, term id.Term) context.Context {
	return context.WithValue(ctx, termKey{}, term)
}

// RequiredTerm returns the term that InTerm has put into ctx, or zero.
func RequiredTerm(ctx context.Context) id.Term {
	term, _ := ctx.Value(termKey{}).(id.Term)
	return term
}

// Propose appends data to the group's log and returns the state machine's result. It returns
// ErrUnknownOutcome if ctx ends or leadership is lost while the entry is in flight.
func (h *Host) Propose(ctx context.Context, g id.Group, data []byte) (any, error) {
	if len(data) == 0 {
		return nil, errors.New("empty proposal")
	}
	r := h.replica(g)
	if r == nil {
		return nil, core.ErrNoGroup
	}

	start := time.Now()
	ticket, out := h.replies.register(r)
	if err := h.inbox.propose(g, RequiredTerm(ctx), ticket, data); err != nil {
		h.replies.take(ticket)
		return nil, err
	}

	select {
	case o := <-out:
		if o.err == nil {
			h.limiter.observeWrite(time.Since(start))
			o.err = h.ConfirmCopies(ctx, g)
		}
		return o.result, o.err
	case <-ctx.Done():
		return nil, ErrUnknownOutcome
	}
}

// CommitEmpty commits an entry without data, like the first one of a leader. A replica that lacks the entry can no
// longer be elected. The state machine does not see it, and it needs no second copy (Placement.DegradeAfter).
func (h *Host) CommitEmpty(ctx context.Context, g id.Group) error {
	return h.request(ctx, g, func(ticket uint64) core.Event {
		return core.Propose{Group: g, Tickets: []uint64{ticket}, Data: [][]byte{nil}}
	})
}

// ConfirmCopies returns nil once the committed entries of g have the copies that its Placement
// requires. Propose includes this step. Any error wraps ErrUnknownOutcome: the entries are stored,
// but must not be acknowledged.
func (h *Host) ConfirmCopies(ctx context.Context, g id.Group) error {
	if p := h.placement.Load(); p == nil || p.DegradeAfter[g] == 0 {
		return nil
	}

	err := h.request(ctx, g, func(ticket uint64) core.Event { return core.ConfirmCopies{Group: g, Ticket: ticket} })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return nil
}

// Read blocks until a read of the local state is linearizable. It succeeds only on the group's
// leader.
func (h *Host) Read(ctx context.Context, g id.Group) error {
	return h.request(ctx, g, func(ticket uint64) core.Event { return core.Read{Group: g, Ticket: ticket} })
}

// ChangeMembers changes the group's membership and returns once the change is applied on this
// host. Requesting a change that is already in effect is not an error.
func (h *Host) ChangeMembers(ctx context.Context, g id.Group, c Change) error {
	return h.request(ctx, g, func(ticket uint64) core.Event { return core.ChangeMembers{Group: g, Ticket: ticket, Change: c} })
}

// request submits an event for group g and waits for its outcome. It returns ErrNoGroup if this
// host has no replica of g.
func (h *Host) request(ctx context.Context, g id.Group, event func(ticket uint64) core.Event) error {
	r := h.replica(g)
	if r == nil {
		return core.ErrNoGroup
	}
	return h.wait(ctx, r, event)
}

// wait submits a request to the machine and waits for its outcome. It cancels the request if ctx
// ends first.
func (h *Host) wait(ctx context.Context, r *replica, event func(ticket uint64) core.Event) error {
	ticket, out := h.replies.register(r)
	if !h.inbox.put(event(ticket)) {
		h.replies.take(ticket)
		return core.ErrStopped
	}

	select {
	case o := <-out:
		return o.err
	case <-ctx.Done():
		if _, ok := h.replies.take(ticket); ok {
			h.inbox.put(core.Forget{Ticket: ticket})
		}
		return context.Cause(ctx)
	}
}

// Enroll asks the arbitrator to keep a record for a replica of a group, and waits until the record
// is durable there. It is idempotent.
func (h *Host) Enroll(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error {
	return h.enrolOrRetire(ctx, core.EnrollWitness{Group: g, To: r, Witness: witness})
}

// Retire asks the arbitrator to remove a replica of a group permanently (R24).
func (h *Host) Retire(ctx context.Context, g id.Group, r id.Replica, witness id.UUID) error {
	return h.enrolOrRetire(ctx, core.EnrollWitness{Group: g, To: r, Witness: witness, Retire: true})
}

// enrolOrRetire submits a request to enrol or retire a replica, and waits for the arbitrator's
// response.
func (h *Host) enrolOrRetire(ctx context.Context, e core.EnrollWitness) error {
	err := h.wait(ctx, nil, func(ticket uint64) core.Event { e.Ticket = ticket; return e })
	if err != nil {
		op := "enrol"
		if e.Retire {
			op = "retire"
		}
		return fmt.Errorf("%s replica %d of group %d at arbitrator %s: %w", op, e.To, e.Group, e.Witness.Short(), err)
	}
	return nil
}

// Transfer starts a leadership transfer to another data voter, if this host leads the group. The
// result appears in Status.
func (h *Host) Transfer(ctx context.Context, g id.Group, to id.Replica) error {
	if h.replica(g) == nil {
		return core.ErrNoGroup
	}
	return h.do(ctx, core.Transfer{Group: g, To: to})
}

// handOverTimeout bounds HandOver, so that it cannot block a shutdown.
const handOverTimeout = time.Second

// HandOver transfers leadership of every group that this host leads, waits at most a second for
// the transfers, and then announces the shutdown to its peers (R32, R33).
func (h *Host) HandOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	if err := h.do(ctx, core.Stopping{}); err != nil {
		return err
	}

	left := h.numLed()
	for left > 0 && ctx.Err() == nil {
		// Watch before counting. Otherwise a transfer that completes in between would not end the wait.
		changed := h.Changed()
		left = h.numLed()
		if left == 0 {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}

	// The peers learn of the shutdown even if the transfers have timed out, so that they need not wait for an
	// election timeout (R32).
	if err := h.do(context.WithoutCancel(ctx), core.Leaving{}); err != nil {
		return err
	}
	if left > 0 {
		return fmt.Errorf("leader transfer did not complete for %d groups", left)
	}
	return nil
}

// numLed returns the number of groups that this host leads and that have other members.
func (h *Host) numLed() int {
	n := 0
	for _, s := range h.Statuses() {
		if s.Role == RoleMaster && len(s.Members) > 1 {
			n++
		}
	}
	return n
}

// CheckHealth runs a health check to find the voters that this host can currently rely on (R48). It
// takes at most core.HealthCheckTimeout.
func (h *Host) CheckHealth(ctx context.Context) (core.HealthReport, error) {
	ticket, out := h.replies.register(nil)
	defer h.replies.take(ticket)
	if !h.inbox.put(core.HealthCheck{Ticket: ticket}) {
		return core.HealthReport{}, core.ErrStopped
	}

	select {
	case o := <-out:
		report, _ := o.result.(core.HealthReport)
		return report, o.err
	case <-ctx.Done():
		return core.HealthReport{}, context.Cause(ctx)
	}
}

func (r *replies) healthChecked(e core.HealthChecked) {
	if c, ok := r.take(e.Ticket); ok {
		c.out <- outcome{result: e.Report}
	}
}
