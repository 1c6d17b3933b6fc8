package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file has the Host and its loop, which takes events from the inbox, steps "the machine"
// (core.Machine, the Raft protocol) and performs the effects. A "state machine" is something else:
// the data of one group (StateMachine).
//
// State machines apply entries on workers (replica.go), and snapshots are transferred on their own
// goroutines (snapshot_receive.go, snapshot_send.go). Of the machine's state, other goroutines read
// only the status that the loop publishes in Host.shared. Hosts and arbitrators are identified by
// the UUIDs of their data directories. Rules such as R40 are in docs/internals/quorum.md.

// Log is the WAL as a Host uses it: a *wal.Log for reading and a *wal.Writer for appending.
type Log struct {
	core.LogReader
	Appender
}

// An Appender accepts the machine's Writes without waiting for the disk. After each sync, its
// owner calls Host.Durable with the highest durable sequence number.
type Appender interface {
	Append(seq uint64, ops []wal.Op)
}

// Transport is the network as a Host uses it. *peer.Net implements it. Send does not block, and
// reports whether the messages were queued. Raft resends dropped messages.
type Transport interface {
	Send(to id.UUID, class peer.Class, msgs []peer.Message) bool
	// Call invokes one of the other host's Methods and waits for the response.
	Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error)
}

// A Host runs all Raft groups of one server. core.Machine makes the decisions. The Host performs the
// machine's WAL writes and sends, and calls the state machines. It contains no protocol rules.
//
// The goroutine of Run owns the machine. All other goroutines put events into the inbox.
// Lock order: only replica.busy and outgoingSnapshot.sem are held while another lock is acquired.
type Host struct {
	conf      Config
	self      id.UUID // this host's data directory
	wal       Log
	net       Transport
	log       *slog.Logger
	start     time.Time                 // origin of the machine's clock
	inbox     inbox                     // events for the next step
	replies   replies                   // callers that wait for a response from the machine
	workers   []*worker                 // applyWorkers for the vgroups, then one for the mnode
	toFetch   chan core.Fetch           // snapshot downloads, from the loop to the fetchers; never closed
	diverged  chan *DivergedError       // capacity 1; further errors are dropped
	losses    chan core.WritesLost      // capacity maxLosses; further ones are only logged
	transfers progressTracker           // bytes transferred of each running snapshot
	limiter   rateLimiter               // rate limit for outgoing snapshots
	lull      loop.Lull                 // interrupts background work while the disk is measured (R51)
	lowOnDisk atomic.Bool               // disk space is low
	diskSlow  atomic.Bool               // Machine.DiskSlow at the last tick
	awaits    atomic.Bool               // Machine.AwaitsPeers at the last tick
	placement atomic.Pointer[Placement] // nil until Place is called
	changed   loop.Signal               // notified when a role, a leader or an arbitrator state changes

	shared struct {
		sync.Mutex
		replicas   map[id.Group]*replica
		statuses   []Status
		ticked     time.Duration       // time of the last publish, relative to start
		diskHung   time.Duration       // Machine.DiskHung at the last tick
		applyStuck time.Duration       // Machine.ApplyStuck at the last tick
		health     core.HostHealth     // Machine.Health at the last tick
		heartbeats core.HeartbeatStats // Machine.HeartbeatStats at the last tick
		history    History
		ended      bool // Run has finished
	}

	// ---- owned by Run ----
	machine  *core.Machine
	barriers []barrier // callers waiting for a Write, oldest first
}

// barrier is a caller that waits until Write seq is durable.
type barrier struct {
	seq  uint64
	done chan struct{} // closed once
}

// applyWorkers is the number of goroutines that run the state machines of vgroups. A group always
// uses the same one.
const applyWorkers = 4

// maxLosses limits the queue of Losses. A disk loses writes of many groups at once, and one of them suffices for the alarm.
const maxLosses = 16

// New returns a Host that is idle until Run is called. The owner of the WAL must call Durable
// after each sync, and the owner of the network must call Receive and LinkChanged.
func New(conf Config, self id.UUID, log Log, net Transport, logger *slog.Logger) *Host {
	h := &Host{conf: conf, self: self, wal: log, net: net, log: logger, start: time.Now()}
	h.inbox.init()
	h.replies.init()
	h.shared.replicas = map[id.Group]*replica{}

	h.machine = core.NewMachine(conf, self, log)
	h.shared.health = h.machine.Health()
	h.toFetch = make(chan core.Fetch, numFetchers)
	h.diverged = make(chan *DivergedError, 1)
	h.losses = make(chan core.WritesLost, maxLosses)
	h.limiter.bytesPerSecond = conf.SnapshotBytesPerSecond

	for range applyWorkers + 1 {
		h.workers = append(h.workers, newWorker(h))
	}
	return h
}

// Durable records that all Writes up to seq are durable. It does not block.
func (h *Host) Durable(seq uint64) { h.inbox.put(core.Written{Seq: seq}) }

// DiskSpace records whether the WAL's disk is too full for new entries. It does not block.
func (h *Host) DiskSpace(full bool) { h.inbox.put(core.DiskSpace{Full: full}) }

// Withdraw sets the groups that must continue without this host. See [core.Withdraw]. It does not block.
func (h *Host) Withdraw(groups []id.Group) { h.inbox.put(core.Withdraw{Groups: groups}) }

// Booted reports that the machine has booted. See [core.Booted]. Call it before Run.
func (h *Host) Booted(wait time.Duration) {
	h.awaits.Store(true)
	h.inbox.put(core.Booted{Wait: wait})
}

// AwaitsPeers reports whether the wait of Booted is still to come or in progress. See [core.Machine.AwaitsPeers].
func (h *Host) AwaitsPeers() bool { return h.awaits.Load() }

// EndPeerWait ends the wait of Booted for one group. It does not block.
func (h *Host) EndPeerWait(g id.Group) { h.inbox.put(core.EndPeerWait{Group: g}) }

// Losses returns a channel that receives the losses of committed entries that this host finds as a leader.
func (h *Host) Losses() <-chan core.WritesLost { return h.losses }

// Lull returns the Lull to which all background work on this host's disk must yield (R51).
func (h *Host) Lull() *loop.Lull { return &h.lull }

// DiskSlow reports whether this host's disk is much slower than that of another host (R51).
func (h *Host) DiskSlow() bool { return h.diskSlow.Load() }

// DiskTight records that disk space is low, so that only keepBytes of each log are kept for other
// replicas. Zero means that space is not low. It does not block.
func (h *Host) DiskTight(keepBytes uint64) {
	h.lowOnDisk.Store(keepBytes > 0)
	h.inbox.put(core.DiskTight{KeepBytes: keepBytes})
}

// Place sets the sites and ranks of the data hosts, and the groups that need two copies. It does not
// block. Calls must not overlap.
func (h *Host) Place(p Placement) {
	h.inbox.put(p)
	h.placement.Store(&p)
}

// DiskDamaged records whether this host has data that it cannot read. See [core.DiskDamaged].
func (h *Host) DiskDamaged(damaged bool) { h.inbox.put(core.DiskDamaged{Damaged: damaged}) }

// Receive accepts one frame from a directory that the transport has authenticated. It blocks while
// too many frames are queued, which applies backpressure to the sender and bounds memory use.
func (h *Host) Receive(from peer.Remote, msgs []peer.Message) {
	h.inbox.putFrame(core.Received{From: from.UUID, Role: from.Role, Messages: msgs})
}

// LinkChanged records the state of the transport's link to a directory.
func (h *Host) LinkChanged(r peer.Remote, s peer.LinkState) {
	h.inbox.put(core.Link{Peer: r.UUID, State: s, Arbitrator: r.Role == peer.Arbitrator})
}

// Run drives all groups until ctx ends. When it returns, all its goroutines have exited, all state
// machines are closed, and all waiting callers have been released.
func (h *Host) Run(ctx context.Context) error {
	ctx = loop.Align(ctx)
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	var workers errgroup.Group
	for _, w := range h.workers {
		workers.Go(func() error { w.run(work); return nil })
	}
	for range numFetchers {
		workers.Go(func() error { h.runFetcher(work); return nil })
	}
	workers.Go(func() error { h.runCheckpoints(work); return nil })
	workers.Go(func() error { h.closeIdleSnapshots(work); return nil })

	// The workers have a context of their own, so that they stop only after the loop, which gives them their jobs.
	h.loop(ctx)
	stop()
	for _, w := range h.workers {
		w.ready.Wake()
	}
	_ = workers.Wait() // workers report through the inbox and return nil

	h.checkpointAtStop(context.WithoutCancel(ctx))
	h.end()
	return context.Cause(ctx)
}

func (h *Host) loop(ctx context.Context) {
	timer := time.NewTimer(loop.UntilTick(ctx, h.conf.Tick))
	defer timer.Stop()
	for {
		ticked := false
		select {
		case <-ctx.Done():
			h.inbox.close()
			return
		case <-h.inbox.ready:
		case <-timer.C: // a single tick, however long the process was frozen
			timer.Reset(loop.UntilTick(ctx, h.conf.Tick))
			ticked = true
		}

		events, after := h.inbox.take()
		if ticked {
			if h.lull.Set(h.machine.WantsLull()) {
				events = append(events, core.OwnWork{})
			}
			events = append(events, core.Tick{})
		}
		h.step(events, after, ticked)
	}
}

// step runs the machine once and starts its effects, without waiting for the disk or the network.
// Each channel in after belongs to a caller of do. It is closed once this step's Write is durable,
// or immediately if there is none. The status is published first, so that such a caller sees the
// result of its event.
func (h *Host) step(events []core.Event, after []chan struct{}, ticked bool) {
	for _, e := range events {
		if w, ok := e.(core.Written); ok {
			h.release(w.Seq)
		}
	}

	now := time.Since(h.start)
	effects := h.machine.Step(now, events)

	lastSeq := uint64(0)
	changed := false
	for _, e := range effects {
		switch e := e.(type) {
		case core.Write:
			lastSeq = e.Seq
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
		case core.AbortFetch:
			h.cancelFetch(e)
		case core.Dismiss:
			h.dismiss(e)
		case core.Halt:
			h.halt(e)
			h.notifyIfDiverged(e.Err)
		case core.Accepted:
			h.replies.accepted(e)
		case core.Refused:
			h.replies.refused(e)
		case core.CopiesConfirmed:
			h.replies.done(e.Ticket)
		case core.Enrolled:
			h.replies.done(e.Ticket)
		case core.HealthChecked:
			h.replies.healthChecked(e)
		case core.ReadReady:
			h.readReady(e)
		case core.LeaderChange:
			changed = true
			h.leaderChanged(e)
		case core.Report:
			changed = true
			h.report(e)
		case core.WritesLost:
			select {
			case h.losses <- e:
			default:
			}
		case core.ArbitratorChange:
			changed = true
			h.log.Info("arbitrator state changed", "group", e.Group, "from", e.From.String(), "to", e.To.String(), "index", e.Index)
		case core.ProbeChange:
			changed = true
			if e.Result == core.ProbeFailed {
				h.log.Warn("link probe failed", "peer", e.Peer.Short(), "timeout", core.ProbeTimeout)
			}
		case core.FailedOver:
			changed = true
			h.recordFailover(now, e)
		case core.Deposed:
			changed = true
			h.recordDeposition(e)
		}
	}

	if ticked || changed || len(after) > 0 {
		h.publish(now, changed)
	}

	for _, done := range after {
		if lastSeq > 0 {
			h.barriers = append(h.barriers, barrier{seq: lastSeq, done: done})
		} else {
			close(done)
		}
	}
}

// release wakes the callers that wait for Writes up to seq.
func (h *Host) release(seq uint64) {
	n := 0
	for n < len(h.barriers) && h.barriers[n].seq <= seq {
		close(h.barriers[n].done)
		n++
	}
	h.barriers = h.barriers[n:]
}

func (h *Host) report(r core.Report) {
	log := h.log.Info
	if r.IsError {
		log = h.log.Error
	}
	args := r.Args
	if r.Group != 0 {
		args = append([]any{"group", r.Group}, args...)
	}
	log(r.Message, args...)
}

// publish makes the machine's status available to other goroutines.
func (h *Host) publish(now time.Duration, changed bool) {
	statuses := h.machine.Status()
	h.diskSlow.Store(h.machine.DiskSlow())
	h.awaits.Store(h.machine.AwaitsPeers())
	h.transfers.addTo(statuses)

	h.shared.Lock()
	h.shared.ticked = now
	h.shared.statuses = statuses
	h.shared.diskHung = h.machine.DiskHung()
	h.shared.applyStuck = h.machine.ApplyStuck()
	h.shared.health = h.machine.Health()
	h.shared.heartbeats = h.machine.HeartbeatStats()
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
		r.failProposals()
	}
	r.sm.LeaderChanged(e.Term, e.Leader, e.Self)
}

func (h *Host) replica(g id.Group) *replica {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.replicas[g]
}

// allReplicas returns the replicas that run on this host.
func (h *Host) allReplicas() []*replica {
	h.shared.Lock()
	defer h.shared.Unlock()
	return slices.Collect(maps.Values(h.shared.replicas))
}

// workerOf returns the worker that applies a group's entries. The mnode has its own, because a
// vgroup may block on its disk.
func (h *Host) workerOf(g id.Group) *worker {
	if g == id.Mnode {
		return h.workers[applyWorkers]
	}
	return h.workers[g%applyWorkers]
}

// end releases all waiting callers and closes the state machines.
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
	for _, b := range h.barriers {
		close(b.done)
	}
	_, after := h.inbox.take()
	for _, done := range after {
		close(done)
	}
}

// do submits an event to the machine and waits until the resulting writes are durable.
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

// Stored lists the groups in the WAL, ordered by group. At startup, the caller must attach or drop
// each of them.
func (h *Host) Stored() ([]Stored, error) { return core.ReadStored(h.wal) }

// StoredTerms returns the term history of a group that is not running. See [core.ReadTerms].
func (h *Host) StoredTerms(g id.Group) (terms.History, error) { return core.ReadTerms(h.wal, g) }

// Attach starts a stored group with its state machine.
func (h *Host) Attach(ctx context.Context, g id.Group, sm StateMachine) error {
	return h.startReplica(ctx, g, sm, core.Attach{Group: g, Applied: sm.Applied(), Retained: retainedBy(sm)})
}

// Create creates a replica from the initial record (R40). If it returns nil, the replica is
// durable. The replica stays passive until it is formed.
func (h *Host) Create(ctx context.Context, spec GroupSpec, sm StateMachine) error {
	return h.startReplica(ctx, spec.Group, sm, core.Create{Spec: spec})
}

// startReplica registers the group's state machine and then submits e, which starts the replica.
func (h *Host) startReplica(ctx context.Context, g id.Group, sm StateMachine, e core.Event) error {
	r := newReplica(g, sm)

	h.shared.Lock()
	if h.shared.ended || h.shared.replicas[g] != nil {
		ended := h.shared.ended
		h.shared.Unlock()
		if ended {
			return core.ErrStopped
		}
		return fmt.Errorf("group %d is already running", g)
	}
	h.shared.replicas[g] = r
	h.shared.Unlock()

	return h.do(ctx, e)
}

// Form activates a replica. It is called once the mnode has recorded that every member confirmed
// its creation (R40).
func (h *Host) Form(ctx context.Context, g id.Group) error { return h.do(ctx, core.Form{Group: g}) }

// Drop stops a replica, discards its log and closes its state machine.
func (h *Host) Drop(ctx context.Context, g id.Group) error {
	if err := h.do(ctx, core.Drop{Group: g}); err != nil {
		return err
	}
	h.closeReplica(g)
	return nil
}

// Detach closes the state machine of a replica that has failed, and keeps its log. If it returns nil,
// Stored describes all that the replica has written, and Attach may start it again.
func (h *Host) Detach(ctx context.Context, g id.Group) error {
	if err := h.do(ctx, core.Sync{}); err != nil {
		return err
	}

	flushed := make(flushJob) // a queued job must not reach the next state machine
	h.workerOf(g).add(flushed)
	select {
	case <-flushed:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	h.closeReplica(g)
	return nil
}

// closeReplica unregisters and closes the state machine of g, if there is one.
func (h *Host) closeReplica(g id.Group) {
	h.shared.Lock()
	r := h.shared.replicas[g]
	delete(h.shared.replicas, g)
	h.shared.Unlock()
	if r != nil {
		r.close(h.log)
	}
}

// Status returns this host's view of a group, which is at most one tick old.
func (h *Host) Status(g id.Group) (Status, bool) {
	statuses := h.Statuses()
	if i, ok := sort.Find(len(statuses), func(i int) int { return cmp.Compare(g, statuses[i].Group) }); ok {
		return statuses[i], true
	}
	return Status{}, false
}

// Statuses returns the status of all groups, ordered by group. The caller must not modify the
// slice.
func (h *Host) Statuses() []Status {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.statuses
}

// SinceTick returns the time since Run last advanced the groups. A value above a few ticks means
// that Run is stuck.
func (h *Host) SinceTick() time.Duration {
	h.shared.Lock()
	defer h.shared.Unlock()
	return time.Since(h.start) - h.shared.ticked
}

// ApplyStuck returns how long a replica has failed to apply an entry, or zero. See [core.Machine.ApplyStuck].
func (h *Host) ApplyStuck() time.Duration {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.applyStuck
}

// DiskHung returns how long a write to this host's disk has been pending, or zero unless the disk
// counts as hung. The value is at most one tick old.
func (h *Host) DiskHung() time.Duration {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.diskHung
}

// Health returns the state of this host's disk, and the results of its background probes (R48). The
// value is at most one tick old. The caller must not modify its Links.
func (h *Host) Health() core.HostHealth {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.health
}

// HeartbeatStats returns the gaps between the heartbeats of other hosts. It is at most one tick old.
func (h *Host) HeartbeatStats() core.HeartbeatStats {
	h.shared.Lock()
	defer h.shared.Unlock()
	return h.shared.heartbeats
}

// Changed returns a channel that is closed at the next change of any role, leader or arbitrator state,
// or of History.
func (h *Host) Changed() <-chan struct{} {
	return h.changed.Watch()
}

// Diverged returns a channel that receives the reason when all groups stop because of a divergence (R53).
func (h *Host) Diverged() <-chan *DivergedError { return h.diverged }

func (h *Host) notifyIfDiverged(fault error) {
	if e, ok := errors.AsType[*DivergedError](fault); ok {
		select {
		case h.diverged <- e:
		default:
		}
	}
}
