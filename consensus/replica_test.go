package consensus

import (
	"context"
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// flaky is a state machine that fails once.
type flaky struct {
	Snapshotter // never called

	failed  bool
	applied []id.Index
}

func (f *flaky) Apply(entries []Entry) ([]any, error) {
	if !f.failed {
		f.failed = true
		return nil, errors.New("disk error")
	}
	for _, e := range entries {
		f.applied = append(f.applied, e.Index)
	}
	return make([]any, len(entries)), nil
}

func (f *flaky) Applied() id.Index                            { return 0 }
func (f *flaky) Checkpoint(context.Context) (id.Index, error) { return 0, nil }
func (f *flaky) LeaderChanged(id.Term, id.UUID, bool)         {}
func (f *flaky) Close() error                                 { return nil }

// After Apply fails, the state machine gets none of the batches that were already queued, and all
// waiting callers are released.
func TestNothingIsAppliedAfterAFailure(t *testing.T) {
	h := &Host{}
	h.inbox.init()
	sm := &flaky{}
	r := newReplica(1, sm)
	h.shared.replicas = map[id.Group]*replica{1: r}
	proposer, reader, late := make(chan outcome, 1), make(chan outcome, 1), make(chan outcome, 1)
	r.expect(3, 1, proposer)
	r.expectApplied(3, reader)
	w := newWorker(h)
	for i := id.Index(2); i < 4; i++ {
		w.apply(core.Apply{Group: 1, Entries: []Entry{{Index: i, Term: 1, Data: []byte{1}}}, Index: i})
	}
	if len(sm.applied) > 0 {
		t.Errorf("applied %d after an earlier entry had failed", sm.applied)
	}
	r.expect(4, 1, late)
	for what, c := range map[string]struct {
		out  chan outcome
		want error
	}{"proposer": {proposer, ErrUnknownOutcome}, "reader": {reader, ErrStopped}, "late proposer": {late, ErrUnknownOutcome}} {
		select {
		case o := <-c.out:
			if !errors.Is(o.err, c.want) {
				t.Errorf("%s: got %v, want %v", what, o.err, c.want)
			}
		default:
			t.Errorf("%s is still waiting", what)
		}
	}
	events, _ := h.inbox.take()
	if len(events) != 1 {
		t.Errorf("got events %+v, want one failure", events)
	}
	r.expectApplied(3, reader)
	if o := <-reader; !errors.Is(o.err, ErrStopped) {
		t.Errorf("late reader: got %v", o.err)
	}
}

// The entry at a proposal's index provides its result only if the terms match. Otherwise another
// leader wrote the entry.
func TestProposalResultRequiresSameTerm(t *testing.T) {
	r := newReplica(1, &flaky{})
	for _, c := range []struct {
		index id.Index
		term  id.Term
		want  error
	}{{index: 2, term: 5}, {index: 3, term: 6, want: ErrLost}} {
		out := make(chan outcome, 1)
		r.expect(c.index, 5, out)
		r.advanceApplied([]Entry{{Index: c.index, Term: c.term, Data: []byte{1}}}, []any{"done"}, c.index)
		if o := <-out; !errors.Is(o.err, c.want) || (o.err == nil) != (o.result == "done") {
			t.Errorf("an entry of term %d for a proposal of term 5: got %v, %v", c.term, o.result, o.err)
		}
	}
}

// A membership change that is already in effect is accepted at the index of another caller's entry.
func TestNoOpChangeKeepsTheWaitingWrite(t *testing.T) {
	r := newReplica(1, &flaky{})
	write, change := make(chan outcome, 1), make(chan outcome, 1)
	r.expect(2, 5, write)
	r.expect(2, 5, change)
	r.advanceApplied([]Entry{{Index: 2, Term: 5, Data: []byte{1}}}, []any{"done"}, 2)
	if len(write) == 0 || len(change) == 0 {
		t.Fatal("a caller is still waiting")
	}
	if w, c := <-write, <-change; w.result != "done" || c.err != nil {
		t.Errorf("the write got %+v, and the change %+v", w, c)
	}
}

func TestHaltFailsTheRequestsOfItsGroup(t *testing.T) {
	h := &Host{}
	h.replies.init()
	h.shared.replicas = map[id.Group]*replica{1: newReplica(1, &flaky{}), 2: newReplica(2, &flaky{})}
	_, halted := h.replies.register(h.replica(1))
	_, other := h.replies.register(h.replica(2))
	h.halt(core.Halt{Group: 1, Err: errors.New("broken invariant")})
	if len(halted) == 0 || !errors.Is((<-halted).err, ErrStopped) || len(other) > 0 {
		t.Error("want ErrStopped for the request of group 1 only")
	}
}
