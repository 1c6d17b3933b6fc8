package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/cockroachdb/datadriven"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// list is the state machine of the scripts: it appends each entry. Its checkpoints and finished
// snapshots survive a restart.
type list struct {
	applied   []string
	at        id.Index
	saved     map[id.Index][]string // checkpoints
	snapshots map[id.Index][]string // finished snapshots
}

func (l *list) save(to *map[id.Index][]string, at id.Index, state []string) {
	if *to == nil {
		*to = map[id.Index][]string{}
	}
	(*to)[at] = slices.Clone(state)
}

// reopen restores the state at the WAL's checkpoint, as a state machine does at startup.
func (l *list) reopen(checkpoint id.Index) {
	state, ok := l.snapshots[checkpoint]
	if !ok {
		state = l.saved[checkpoint] // nil if there is none, so replay starts at the beginning
	}
	l.applied, l.at = slices.Clone(state), checkpoint
	maps.DeleteFunc(l.snapshots, func(at id.Index, _ []string) bool { return at != checkpoint })
}

// copies simulates snapshot transfers between hosts and the faults that affect them.
type copies struct {
	held           bool                    // snapshots arrive only on the deliver command
	dropOffers     map[string]int          // number of further offers to drop, by receiving host
	dropAcks       map[string]int          // number of further frames with acknowledgements to drop, by sender
	slow           map[string]bool         // hosts whose state machines confirm nothing
	pendingApplies []func()                // the confirmations that slow hosts have withheld
	fetches        map[uint64]pendingFetch // by ticket
	inflight       []func()                // snapshots in transit
	victim         string                  // the host to crash; after counts its remaining steps
	after          int
}

// pendingFetch is a Fetch that waits for the source's response.
type pendingFetch struct {
	a    *host
	m    *Machine // a's machine at the time; differs from a.m after a restart
	from *host
	f    Fetch
}

// end delivers the result of the Fetch, unless the receiver has restarted.
func (q *pendingFetch) end(e Fetched) {
	if q.a.m == q.m {
		e.Group, e.Attempt = q.f.Group, q.f.Attempt
		q.a.inbox = append(q.a.inbox, e)
	}
}

// abortFetchesFrom fails all fetches from a host.
func (cl *cluster) abortFetchesFrom(from *host) {
	for _, ticket := range slices.Sorted(maps.Keys(cl.fetches)) {
		if q := cl.fetches[ticket]; q.from == from {
			delete(cl.fetches, ticket)
			q.end(Fetched{Err: errors.New("connection lost")})
		}
	}
}

func newCopies() copies {
	return copies{fetches: map[uint64]pendingFetch{}, dropOffers: map[string]int{}, dropAcks: map[string]int{}, slow: map[string]bool{}}
}

func (cl *cluster) performSnapshotEffect(a *host, e Effect) {
	switch e := e.(type) {
	case Fetch:
		fmt.Fprintf(&cl.log, "%s fetches what is above %d from %s\n", a.name, e.Above, cl.nameOf(e.From))
		cl.next++
		from := cl.host(cl.nameOf(e.From))
		cl.fetches[cl.next] = pendingFetch{a, a.m, from, e}
		from.inbox = append(from.inbox, RequestSnapshot{Group: e.Group, For: a.uuid, Above: e.Above, Ticket: cl.next})
	case Capture:
		q, known := cl.fetches[e.Ticket]
		if !known { // requested by the ask command
			fmt.Fprintf(&cl.log, "%s gives a copy of %d\n", a.name, e.Meta.Index)
			return
		}
		state := slices.Clone(a.applied)
		cl.inflight = append(cl.inflight, func() {
			if _, waits := cl.fetches[e.Ticket]; !waits {
				return
			}
			delete(cl.fetches, e.Ticket)
			if q.a.m == q.m {
				q.a.save(&q.a.snapshots, e.Meta.Index, state)
			}
			q.end(Fetched{Meta: e.Meta})
		})
		if !cl.held {
			cl.deliver()
		}
	case Install:
		fmt.Fprintf(&cl.log, "%s installs the copy of %d\n", a.name, e.Index)
		a.applied, a.at = slices.Clone(a.snapshots[e.Index]), e.Index
		cl.finish(a, Applied(e))
	}
}

// handleSnapshotRefusal fails the Fetch that e refers to, and reports whether there was one.
func (cl *cluster) handleSnapshotRefusal(e Refused) bool {
	q, ok := cl.fetches[e.Ticket]
	if ok {
		delete(cl.fetches, e.Ticket)
		fmt.Fprintf(&cl.log, "%s gets no copy: %v\n", q.a.name, e.Err)
		q.end(Fetched{Err: e.Err})
	}
	return ok
}

// finish delivers an Applied event, or defers it if the host is slow.
func (cl *cluster) finish(a *host, e Applied) {
	if cl.slow[a.name] {
		cl.pendingApplies = append(cl.pendingApplies, func() { a.inbox = append(a.inbox, e) })
		return
	}
	a.inbox = append(a.inbox, e)
}

// losesAck reports whether to drop a frame with acknowledgements.
func (cl *cluster) losesAck(from string, e Send) bool {
	acks := slices.ContainsFunc(e.Messages, func(m peer.Message) bool {
		return m.Raft != nil && m.Raft.GetType() == raftpb.MsgAppResp
	})
	if !acks || cl.dropAcks[from] == 0 {
		return false
	}
	cl.dropAcks[from]--
	return true
}

// losesOffer reports whether to drop a frame with a snapshot offer.
func (cl *cluster) losesOffer(to string, e Send) bool {
	offers := slices.ContainsFunc(e.Messages, func(m peer.Message) bool {
		return m.Raft != nil && m.Raft.GetType() == raftpb.MsgSnap
	})
	if !offers || cl.dropOffers[to] == 0 {
		return false
	}
	cl.dropOffers[to]--
	return true
}

func (cl *cluster) deliver() {
	inflight := cl.inflight
	cl.inflight = nil
	for _, f := range inflight {
		f()
	}
}

// crashIfDue restarts a if it is due to crash at this step, and reports whether it did. The caller
// then discards the step's effects.
func (cl *cluster) crashIfDue(a *host) bool {
	if cl.victim != a.name {
		return false
	}
	if cl.after--; cl.after >= 0 {
		return false
	}
	cl.victim = ""
	cl.restart(a.name)
	return true
}

// checkpoint makes the applied state of a host durable.
func (cl *cluster) checkpoint(a *host) {
	a.save(&a.saved, a.at, a.applied)
	a.inbox = append(a.inbox, Checkpointed{Group: 2, Index: a.at})
	cl.settle()
}

func (cl *cluster) fill(a *host, n int) {
	for i := range n {
		cl.next++
		a.inbox = append(a.inbox, Propose{Group: 2, Tickets: []uint64{cl.next}, Data: [][]byte{fmt.Appendf(nil, "%s%d", a.name, i)}})
		cl.settle()
	}
}

func (cl *cluster) snapshotCommand(t *testing.T, d *datadriven.TestData) {
	name := func() string { return d.CmdArgs[0].Key }
	number := func(i int) int {
		n, err := strconv.Atoi(d.CmdArgs[i].Key)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		return n
	}
	switch d.Cmd {
	case "keep": // keep n: retain n entries for a lagging replica
		cl.conf.KeepForReplicaBytes = uint64(100 * number(0))
	case "fill":
		cl.fill(cl.host(name()), number(1))
	case "checkpoint":
		cl.checkpoint(cl.host(name()))
	case "hold": // snapshots stay in transit until deliver
		cl.held = true
	case "deliver":
		cl.deliver()
		cl.settle()
	case "lose": // lose a n: drop the next n offers to a
		cl.dropOffers[name()] = number(1)
	case "release": // release a b i: b's snapshot of a at index i has timed out
		a := cl.host(name())
		a.inbox = append(a.inbox, Release{Group: 2, For: cl.host(d.CmdArgs[1].Key).uuid, Index: id.Index(number(2))})
		cl.settle()
	case "lose-acks": // lose-acks a n: drop the next n acknowledgements from a
		cl.dropAcks[name()] = number(1)
	case "slow":
		cl.slow[name()] = true
	case "fast":
		delete(cl.slow, name())
		for _, f := range cl.pendingApplies {
			f()
		}
		cl.pendingApplies = nil
		cl.settle()
	case "ask": // ask a b i: b requests a snapshot above index i from a
		cl.next++
		a := cl.host(name())
		a.inbox = append(a.inbox, RequestSnapshot{Group: 2, For: id.UUID{d.CmdArgs[1].Key[0]}, Above: id.Index(number(2)), Ticket: cl.next})
		cl.settle()
	case "replace": // replace a b c: leader a replaces b with replica 9 on c
		a, n := cl.host(name()), cl.host(d.CmdArgs[2].Key)
		gone := cl.host(d.CmdArgs[1].Key)
		fresh := Member{Replica: 9, UUID: n.uuid}
		n.inbox = append(n.inbox, Create{Spec: GroupSpec{Group: 2, Replica: 9, Formed: true, Members: []Member{{Replica: 1, UUID: a.uuid}}}})
		cl.change(a, Change{AddLearner: []Member{fresh}})
		cl.run(2 * time.Second)
		cl.change(a, Change{AddVoter: []Member{fresh}, Remove: []id.Replica{2}})
		cl.run(time.Second)
		cl.offline[gone.name] = true
	case "logs":
		for _, n := range cl.names() {
			for _, g := range cl.hosts[n].log.Groups() {
				fmt.Fprintf(&cl.log, "%s log %d to %d, checkpoint %d, applied %d, %d values\n", n, g.Start.Index, g.Last.Index, g.Checkpoint, cl.hosts[n].at, len(cl.hosts[n].applied))
			}
		}
	case "same":
		cl.wantSameState(t)
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
}

// wantSameState checks that all online hosts have applied the same values.
func (cl *cluster) wantSameState(t *testing.T) {
	t.Helper()
	var first *host
	for _, n := range cl.names() {
		switch a := cl.hosts[n]; {
		case cl.offline[n]:
		case first == nil:
			first = a
		case !slices.Equal(a.applied, first.applied):
			t.Errorf("%s holds %d values up to entry %d, %s holds %d up to entry %d",
				n, len(a.applied), a.at, first.name, len(first.applied), first.at)
		}
	}
}

// TestSnapshotCrashAtEveryStep crashes the receiver or the sender after each step of a snapshot
// transfer. No host may be left with a partial state, and both must converge.
func TestSnapshotCrashAtEveryStep(t *testing.T) {
	for _, victim := range []string{"a", "b"} {
		for steps, done := 0, false; !done; steps++ {
			t.Run(fmt.Sprintf("%s after %d steps", victim, steps), func(t *testing.T) {
				cryptotest.SetGlobalRandom(t, 1)
				cl := newCluster(t)
				cl.conf.KeepForReplicaBytes = 500
				cl.form(2, []string{"a", "b"})
				cl.run(time.Second)
				cl.offline["b"] = true
				cl.run(time.Second)
				cl.fill(cl.host("a"), 50)
				cl.checkpoint(cl.host("a"))
				cl.run(2 * time.Second)
				if start := cl.host("a").log.Group(2).Start.Index; start < 30 {
					t.Fatalf("a's log starts after %d, so b needs no snapshot", start)
				}
				delete(cl.offline, "b")
				cl.host("b").inbox = nil
				cl.after, cl.victim = steps, victim
				for end := cl.now + 2*time.Second; cl.now < end; {
					cl.run(cl.conf.Tick)
					if testing.Short() && len(cl.host("b").applied) == 50 {
						break // omit the crashes after the transfer
					}
				}
				done = cl.victim != "" // the transfer ended before the crash was due
				cl.victim = ""
				cl.run(4 * time.Second)
				cl.fill(cl.host("a"), 1)
				cl.fill(cl.host("b"), 1)
				cl.run(time.Second)
				cl.wantSameState(t)
				for n, h := range cl.hosts {
					if g := h.log.Group(2); g.Hard.Commit < g.Start.Index || g.Hard.Term == 0 {
						t.Errorf("the log of %s begins after %d with %+v", n, g.Start.Index, g.Hard)
					}
				}
				if a := cl.host("a"); len(a.applied) != 51 {
					t.Errorf("a holds %d values, want 51", len(a.applied))
				}
			})
		}
	}
}
