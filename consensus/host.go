package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// Log is the write-ahead log as a Host needs it: a *wal.Log to read and a
// *wal.Writer to append.
type Log struct {
	core.LogReader
	Appender
}

// Appender takes Writes. It does not wait for the disk; whoever owns it calls
// Host.Durable with the highest durable number after each sync.
type Appender interface {
	Append(seq uint64, ops []wal.Op)
}

// Transport is what a Host needs of the network. *peer.Net is one. Send never
// waits and reports whether the frame was queued; Raft repeats what was not.
type Transport interface {
	Send(to id.UUID, class peer.Class, msgs []peer.Message) bool
	// Call runs one of the other host's Methods and waits for its answer.
	Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error)
}

// Host runs all groups of this machine: the shell around Machine. It writes what
// the machine wants written, sends what it wants sent, and calls the state
// machines. It holds no rule.
//
// One goroutine, Run's, owns the Machine; everybody else puts events into the
// inbox. Lock order: none is ever held while another is taken.
type Host struct {
	conf    Config
	self    id.UUID
	wal     Log
	net     Transport
	log     *slog.Logger
	start   time.Time
	inbox   inbox
	replies replies
	workers []*worker
	toFetch chan core.Fetch // the loop to the fetchers; never closed
	copies  progresses
	pace    pace        // of what is sent as copies
	tight   atomic.Bool // the disk is
	changed loop.Signal // see Changed

	shared struct {
		sync.Mutex
		replicas map[id.Group]*replica
		statuses []Status
		ticked   time.Duration             // when Run has last moved all groups, by the host's clock
		diskHung time.Duration             // Machine.DiskHung at the last tick
		tooFar   bool                      // Machine.WitnessTooFar then
		heard    map[id.UUID]time.Duration // when, by the host's clock
		history  History
		ended    bool
	}

	// ---- owned by Run ----
	machine *core.Machine
	barrier []barrier // who waits for a Write, oldest first
}

// barrier is a caller that waits until Write seq is durable.
type barrier struct {
	seq  uint64
	done chan struct{} // closed once
}

// applyWorkers is how many goroutines run state machines. A group always meets
// the same one.
const applyWorkers = 4

// New returns a host that does nothing until Run. Whoever owns the log calls
// Durable after each sync; whoever owns the network calls Receive and Linked.
func New(conf Config, self id.UUID, log Log, net Transport, logger *slog.Logger) *Host {
	h := &Host{conf: conf, self: self, wal: log, net: net, log: logger, start: time.Now()}
	h.inbox.init()
	h.replies.init()
	h.shared.replicas = map[id.Group]*replica{}
	h.shared.heard = map[id.UUID]time.Duration{}
	h.machine = core.NewMachine(conf, self, log)
	h.toFetch = make(chan core.Fetch, fetchers)
	h.pace.bytesPerSecond = conf.CopyBytesPerSecond
	for range applyWorkers + 1 {
		h.workers = append(h.workers, newWorker(h))
	}
	return h
}

// Durable says that everything up to Write seq is durable. It never waits.
func (h *Host) Durable(seq uint64) { h.inbox.put(core.Written{Seq: seq}) }

// DiskSpace says whether the log has room for entries. It never waits.
func (h *Host) DiskSpace(full bool) { h.inbox.put(core.DiskSpace{Full: full}) }

// DiskTight says how little of each log is to be kept for others while room is running
// out; zero: it is not. It never waits.
func (h *Host) DiskTight(keepBytes uint64) {
	h.tight.Store(keepBytes > 0)
	h.inbox.put(core.DiskTight{KeepBytes: keepBytes})
}

// DataHosts says how many the cluster has: of two, one leads everything (R44). It never waits.
func (h *Host) DataHosts(n int) { h.inbox.put(core.DataHosts{Count: n}) }

// Receive takes one frame from a directory whose identity the transport has
// checked. It waits while too many frames are unread, so that the sender's
// connection fills up instead of this host's memory.
func (h *Host) Receive(from id.UUID, _ peer.Class, msgs []peer.Message) {
	h.inbox.putWaiting(core.Received{From: from, Messages: msgs})
}

// Linked takes what the transport knows about the way to a directory.
func (h *Host) Linked(u id.UUID, state peer.LinkState) { h.inbox.put(core.Link{Peer: u, State: state}) }

// Run drives all groups until ctx ends. When it returns, every goroutine that it
// started has returned, every state machine is closed, and every waiting caller
// has been answered.
func (h *Host) Run(ctx context.Context) error {
	work, stop := context.WithCancel(context.Background())
	var workers errgroup.Group
	for _, w := range h.workers {
		workers.Go(func() error { w.run(work); return nil })
	}
	for range fetchers {
		workers.Go(func() error { h.fetches(work); return nil })
	}
	workers.Go(func() error { h.checkpoints(work); return nil })
	workers.Go(func() error { h.sweep(work); return nil })
	h.loop(ctx)
	stop()
	for _, w := range h.workers {
		w.ready.Ring()
	}
	_ = workers.Wait() // workers report through the inbox and return nil
	h.end()
	return context.Cause(ctx)
}

func (h *Host) loop(ctx context.Context) {
	ticker := time.NewTicker(h.conf.Tick)
	defer ticker.Stop()
	for {
		ticked := false
		select {
		case <-ctx.Done():
			h.inbox.close()
			return
		case <-h.inbox.ready:
		case <-ticker.C: // one tick, however long the process was frozen (pitfall 6)
			ticked = true
		}
		events, after := h.inbox.take()
		if ticked {
			events = append(events, core.Tick{})
		}
		h.step(events, after, ticked)
	}
}

// step runs the machine once and acts on what it says.
func (h *Host) step(events []core.Event, after []chan struct{}, ticked bool) {
	for _, e := range events {
		if w, ok := e.(core.Written); ok {
			h.release(w.Seq)
		}
	}
	now := time.Since(h.start)
	effects := h.machine.Step(now, events)
	wrote := uint64(0)
	moved := false
	for _, e := range effects {
		switch e := e.(type) {
		case core.Write:
			wrote = e.Seq
			h.wal.Append(e.Seq, e.Ops)
		case core.Send:
			h.net.Send(e.To, e.Class, e.Messages)
		case core.Apply:
			h.workerOf(e.Group).add(e)
		case core.Capture:
			h.workerOf(e.Group).add(e)
		case core.Install:
			h.workerOf(e.Group).add(e)
		case core.Fetch:
			h.startFetch(e)
		case core.GiveUp:
			h.giveUp(e)
		case core.Dismiss:
			h.dismiss(e)
		case core.Halt:
			if r := h.replica(e.Group); r != nil {
				r.end()
			}
		case core.Accepted:
			h.replies.accepted(e)
		case core.Refused:
			h.replies.refused(e)
		case core.Enrolled:
			h.replies.done(e.Ticket)
		case core.RollCalled:
			h.replies.rollCalled(e)
		case core.ReadReady:
			h.readReady(e)
		case core.LeaderChange:
			moved = true
			h.leaderChanged(e)
		case core.Report:
			moved = true
			h.report(e)
		case core.FeedChange:
			moved = true
			h.log.Info("feed changed", "group", e.Group, "from", e.From.String(), "to", e.To.String(), "index", e.Index)
		case core.FailedOver:
			moved = true
			h.failedOver(now, e)
		case core.Deposed:
			moved = true
			h.deposed(e)
		}
	}
	if ticked || moved || len(after) > 0 {
		h.publish(now, moved)
	}
	for _, done := range after {
		if wrote > 0 {
			h.barrier = append(h.barrier, barrier{seq: wrote, done: done})
		} else {
			close(done)
		}
	}
}

// release lets callers go on whose Write is durable.
func (h *Host) release(seq uint64) {
	n := 0
	for n < len(h.barrier) && h.barrier[n].seq <= seq {
		close(h.barrier[n].done)
		n++
	}
	h.barrier = h.barrier[n:]
}

func (h *Host) report(r core.Report) {
	log := h.log.Info
	if r.Bad {
		log = h.log.Error
	}
	args := r.Args
	if r.Group != 0 {
		args = append([]any{"group", r.Group}, args...)
	}
	log(r.What, args...)
}

// publish makes the machine's view readable by others.
func (h *Host) publish(now time.Duration, changed bool) {
	statuses := h.machine.Status()
	h.copies.addTo(statuses)
	h.shared.Lock()
	h.shared.ticked = now
	h.shared.statuses, h.shared.diskHung, h.shared.tooFar = statuses, h.machine.DiskHung(), h.machine.WitnessTooFar()
	maps.Insert(h.shared.heard, h.machine.Heard())
	h.shared.Unlock()
	if changed {
		h.changed.Notify()
	}
}

func (h *Host) leaderChanged(e core.LeaderChange) {
	r := h.replica(e.Group)
	if r == nil {
		return
	}
	if !e.Self {
		r.abandon()
	}
	r.sm.LeaderChanged(e.Term, e.Leader, e.Self)
}

func (h *Host) replica(g id.Group) *replica {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.replicas[g]
}

// all lists the replicas that run here.
func (h *Host) all() []*replica {
	h.shared.Lock()
	defer h.shared.Unlock()
	return slices.Collect(maps.Values(h.shared.replicas))
}

// workerOf is who applies a group. The metadata have one more, as a vgroup may wait for its disk.
func (h *Host) workerOf(g id.Group) *worker {
	if g == id.Mnode {
		return h.workers[applyWorkers]
	}
	return h.workers[g%applyWorkers]
}

// end answers everybody who still waits and closes the state machines.
func (h *Host) end() {
	h.shared.Lock()
	replicas := h.shared.replicas
	h.shared.replicas = map[id.Group]*replica{}
	h.shared.ended = true
	h.shared.Unlock()
	h.changed.Notify()
	for _, r := range replicas {
		r.close(h.log)
	}
	h.replies.end()
	for _, b := range h.barrier {
		close(b.done)
	}
	_, after := h.inbox.take()
	for _, done := range after {
		close(done)
	}
}

// do hands an event to the machine and waits until what it wrote is durable.
func (h *Host) do(ctx context.Context, e core.Event) error {
	done := make(chan struct{})
	if !h.inbox.putThen(e, done) {
		return core.ErrStopped
	}
	select {
	case <-done:
		return h.stopped()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (h *Host) stopped() error {
	h.shared.Lock()
	defer h.shared.Unlock()
	if h.shared.ended {
		return core.ErrStopped
	}
	return nil
}

// Stored lists the groups that the log holds, ordered by group: at start each of
// them is to be attached or dropped.
func (h *Host) Stored() ([]Stored, error) { return core.ReadStored(h.wal) }

// Attach starts a stored group with its state machine.
func (h *Host) Attach(ctx context.Context, g id.Group, sm StateMachine) error {
	return h.begin(ctx, g, sm, core.Attach{Group: g, Applied: sm.Applied(), Retained: retainedBy(sm)})
}

// Create makes a new replica from the initial record (R40). When it returns nil
// the replica survives a power cut; it stays passive until it is formed.
func (h *Host) Create(ctx context.Context, spec GroupSpec, sm StateMachine) error {
	return h.begin(ctx, spec.Group, sm, core.Create{Spec: spec})
}

// begin gives a group its state machine and then its replica.
func (h *Host) begin(ctx context.Context, g id.Group, sm StateMachine, e core.Event) error {
	r := newReplica(g, sm)
	h.shared.Lock()
	if h.shared.ended || h.shared.replicas[g] != nil {
		ended := h.shared.ended
		h.shared.Unlock()
		if ended {
			return core.ErrStopped
		}
		return fmt.Errorf("group %d runs already", g)
	}
	h.shared.replicas[g] = r
	h.shared.Unlock()
	return h.do(ctx, e)
}

// Form lets a replica take part: the mnode has recorded that every member
// confirmed its creation (R40).
func (h *Host) Form(ctx context.Context, g id.Group) error { return h.do(ctx, core.Form{Group: g}) }

// Drop stops a replica and forgets its log. Its state machine is closed.
func (h *Host) Drop(ctx context.Context, g id.Group) error {
	if err := h.do(ctx, core.Drop{Group: g}); err != nil {
		return err
	}
	h.shared.Lock()
	r := h.shared.replicas[g]
	delete(h.shared.replicas, g)
	h.shared.Unlock()
	if r != nil {
		r.close(h.log)
	}
	return nil
}

// Status returns one group as this host last saw it, at most a tick ago.
func (h *Host) Status(g id.Group) (Status, bool) {
	for _, s := range h.Statuses() {
		if s.Group == g {
			return s, true
		}
	}
	return Status{}, false
}

// Statuses returns all groups, ordered by group. The slice must not be changed.
func (h *Host) Statuses() []Status {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.statuses
}

// SinceTick is how long ago Run has last moved the groups. More than some ticks mean that
// it hangs.
func (h *Host) SinceTick() time.Duration {
	h.shared.Lock()
	defer h.shared.Unlock()
	return time.Since(h.start) - h.shared.ticked
}

// DiskHung is how long this host's disk has left a write unanswered, zero unless
// that is too long. It is at most a tick old.
func (h *Host) DiskHung() time.Duration {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.diskHung
}

// WitnessTooFar reports whether the arbitrator's answers take too long to count on it
// when another host dies. It is at most a tick old.
func (h *Host) WitnessTooFar() bool {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.tooFar
}

// Changed returns a channel that is closed at the next change of any role,
// leader or feed, and when History has more.
func (h *Host) Changed() <-chan struct{} {
	return h.changed.Watch()
}

// Heard returns how long ago anything arrived from a directory.
func (h *Host) Heard(u id.UUID) (time.Duration, bool) {
	h.shared.Lock()
	defer h.shared.Unlock()
	at, ok := h.shared.heard[u]
	return time.Since(h.start) - at, ok
}
