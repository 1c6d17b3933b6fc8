package core

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the Machine and its Step, which works in three phases. It first handles the events,
// which mark the groups that they affect (touch). It then settles each marked group, which turns
// the output of the Raft library into effects (drain in ready.go). Finally, flush returns the
// effects in order. Work on a group runs under guard, so that a panic stops only that group. Rules
// such as R5 are in docs/internals/quorum.md.

// Machine runs all Raft groups of one host as a pure state machine. The same events at the same
// times produce identical effects, provided that crypto/rand returns the same values (the Raft
// library draws election timeouts from it).
//
// A Machine is not safe for concurrent use. It is owned by the caller of Step.
type Machine struct {
	conf   Config
	self   id.UUID
	reader LogReader
	now    time.Duration // of the current Step; monotonic, from an arbitrary start
	ticks  int           // number of ticks so far

	resumedUntilTick int // see justResumed

	groups map[id.Group]*group
	order  []id.Group        // sorted keys of groups: effects come in a fixed order
	peers  map[id.UUID]*link // liveness of other hosts and arbitrators
	probed []id.UUID         // the peers that have been connected, in that order

	jitter       jitter    // gaps between heartbeats
	heartbeatsTo []id.UUID // arbitrators for which this tick has collected heartbeats

	seq   uint64    // Seq of the last Write emitted
	disk  disk      // pending writes and disk health
	out   effects   // effects of the current Step
	dirty []*group  // touched in this Step and not settled yet
	spare []*group  // spare buffer for dirty
	list  []Effect  // result of the last Step
	lazy  []*group  // groups with deferred writes
	full  bool      // the disk has no space for entries
	tight DiskTight // KeepBytes is not zero while disk space is low

	side         sideClaim
	campaignTick int            // of the last campaignInStep
	state        peer.HostState // as last announced to the other hosts
	damaged      bool           // the last DiskDamaged
	speed        diskSpeed      // whether the disk is slow (R51)
	applying     applyWatch     // whether a state machine is stuck (R43)
	withdrawn    []id.Group     // the last Withdraw (R52)

	uncommitted  uint64        // bytes proposed here and not committed yet, all groups
	pulseAt      time.Duration // when idle arbitrators are next sent the commit indexes
	secondAt     time.Duration // next once-a-second work
	peerWait     peerWait      // for the other hosts after a boot (R58)
	stopping     bool          // the host is shutting down: it refuses proposals and transfers its groups
	sites        sites         // the placement of the data hosts
	enrolments   []enrolment   // requests that an arbitrator has not answered
	healthChecks []*pendingCheck
	attempts     uint64          // number of Fetch effects emitted
	pins         []snapshotPin   // snapshot pins of all groups
	failovers    failoverTracker // leader changes that are still being reported
}

// NewMachine returns a machine without groups; Attach and Create add them.
func NewMachine(conf Config, self id.UUID, reader LogReader) *Machine {
	m := &Machine{
		conf: conf, self: self, reader: reader,
		groups: map[id.Group]*group{}, peers: map[id.UUID]*link{},
	}
	// Derive the pulse's phase from the UUID. This staggers the hosts (R19) and is
	// deterministic.
	m.pulseAt = conf.PulseInterval * time.Duration(self[0]) / 256
	return m
}

// Step processes events in order and returns the resulting effects. now is a monotonic time. The
// returned slice is valid only until the next call.
func (m *Machine) Step(now time.Duration, events []Event) []Effect {
	m.discountPause(now)
	m.now = now
	for _, e := range events {
		m.handle(e)
	}
	m.settleTouched()
	m.advanceClaim()
	m.settleTouched()
	m.stepHealthChecks()
	return m.flush()
}

// settleTouched settles groups until none is marked.
func (m *Machine) settleTouched() {
	for len(m.dirty) > 0 {
		touched := m.dirty
		m.dirty = m.spare[:0]
		slices.SortFunc(touched, func(a, b *group) int { return int(a.id) - int(b.id) })
		for _, g := range touched {
			m.settle(g)
		}
		clear(touched)
		m.spare = touched
	}
}

// touch marks g to be settled before this Step ends.
func (m *Machine) touch(g *group) {
	if !g.dirty {
		g.dirty, g.statusStale = true, true
		m.dirty = append(m.dirty, g)
	}
}

// handle handles one event. The groups that it touches are settled at the end of the Step.
func (m *Machine) handle(e Event) {
	switch e := e.(type) {
	case Tick:
		m.tick()
	case Received:
		m.receive(e)
	case Link:
		m.linkChanged(e)
	case Written:
		m.written(e.Seq)
	case Applied:
		m.withGroup(e.Group, func(g *group) { m.handleApplied(g, e.Index) })
	case Checkpointed:
		m.withGroup(e.Group, func(g *group) { m.checkpointed(g, e.Index) })
	case Retain:
		m.withGroup(e.Group, func(g *group) { g.retention.pin.after = e.After; m.compact(g) })
	case RetainAtMost:
		m.withGroup(e.Group, func(g *group) { g.retention.pin.budgetBytes = e.Bytes; m.compact(g) })
	case Propose:
		m.propose(e)
	case Read:
		m.read(e)
	case Create:
		m.create(e.Spec)
	case Attach:
		m.attach(e)
	case Booted:
		m.booted(e)
	case EndPeerWait:
		m.withGroup(e.Group, func(g *group) { m.endPeerWait(g.id) })
	case Sync:
		m.out.mustSync = true
	case Form:
		m.withGroup(e.Group, m.form)
	case Drop:
		m.drop(e.Group)
	case ChangeMembers:
		m.changeMembers(e)
	case Transfer:
		m.withGroup(e.Group, func(g *group) { m.transfer(g, e.To, CauseRequested) })
	case EnrollWitness:
		m.enrol(e)
	case HealthCheck:
		m.beginHealthCheck(e.Ticket)
	case Forget:
		m.forget(e.Ticket)
	case DiskSpace:
		m.full = e.Full
		m.announceState()
		m.preferLeaders()
	case Withdraw:
		m.withdrawn = e.Groups
	case DiskTight:
		m.tight = e
	case OwnWork:
		m.speed.workUntil = m.now + speedSeconds*time.Second
	case DiskDamaged:
		m.damaged = e.Damaged
	case Placement:
		m.place(e)
	case ConfirmCopies:
		m.confirmCopies(e)
	case RequestSnapshot:
		m.requestSnapshot(e)
	case Release:
		m.withGroup(e.Group, func(g *group) { m.unpinSnapshot(g, e) })
	case Opened:
		m.withGroup(e.Group, func(g *group) { m.opened(g, e) })
	case Fetched:
		m.withGroup(e.Group, func(g *group) { m.fetched(g, e) })
	case Failed:
		if g := m.groups[e.Group]; g != nil {
			m.fail(g, e.Err)
		}
	case Stopping:
		m.stopping = true
		m.preferLeaders()
	case Leaving:
		m.sendGoodbye()
	default:
		panic(fmt.Sprintf("unknown event %T", e))
	}
}

// withGroup runs f on the group, if it exists and has not failed. A panic in f, usually from the Raft
// library, stops only this group (R5).
func (m *Machine) withGroup(gid id.Group, f func(*group)) {
	if g := m.groups[gid]; g != nil && g.fault == nil {
		m.guard(g, func() { m.touch(g); f(g) })
	}
}

// guard runs f and turns a panic into a failure of g (R5).
func (m *Machine) guard(g *group, f func()) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case error: // the Raft library panics with the error of a WAL read
			m.fail(g, fmt.Errorf("broken invariant: %w", p))
		default:
			m.fail(g, fmt.Errorf("broken invariant: %v", p))
		}
	}()
	f()
}

// fail stops a group. The replica neither votes nor responds until it is attached again or restored as
// a new member (R5).
func (m *Machine) fail(g *group, err error) {
	if g.fault != nil {
		return
	}

	g.fault, g.statusStale = err, true
	m.releaseProposals(g)
	m.unpinAll(g)
	m.refuseAll(g, fmt.Errorf("%w: %w", ErrStopped, err))

	m.out.responses = append(m.out.responses, Halt{Group: g.id, Err: err})
	m.out.report(g.id, true, "group stopped after a fault", "err", err)
	if g.announced.serving {
		g.announced = announcement{}
		m.out.leaders = append(m.out.leaders, LeaderChange{Group: g.id, Term: g.term})
	}
}

// tick advances all groups by one tick. Their messages share one frame per host (R34).
func (m *Machine) tick() {
	m.ticks++
	m.watchDisk()
	m.watchApply()
	m.speed.observeTick(m.now, m.conf.Tick)
	m.tickSites()
	m.announceState()
	m.expireClaim()

	for i, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		m.guard(g, func() {
			m.watchLeader(g)
			if !m.trySkipTick(g, i) {
				m.tickGroup(g)
			}
			m.saveCommit(g)
			m.preferLeader(g)
			m.claim(g)
			m.collectHeartbeat(g)
		})
	}

	m.sendHostHeartbeats()
	m.reportHung()
	m.pulse()
	m.probeLinks()
	m.reportLeaderChanges()

	if m.now >= m.secondAt {
		m.secondAt = m.now + time.Second
		m.everySecond()
	}
}

// tickGroup advances the timers of g.
func (m *Machine) tickGroup(g *group) {
	m.touch(g)
	m.awaitRedial(g)
	m.releaseVotes(g)
	m.tickRaft(g)
	m.breakTie(g)
	m.expireTransfer(g)
	m.drain(g)
	m.campaignIfDue(g)
	m.lead(g)
}

func (m *Machine) everySecond() {
	m.compareDisks()
	for _, g := range m.sorted() {
		if g.fault == nil && g.formed {
			m.guard(g, func() {
				m.groupEverySecond(g)
				m.compactForSpace(g)
				m.compactDamaged(g)
			})
		}
	}
	m.pingWitnesses()
	m.repeatEnrolments()
}

// settle turns the pending work of a touched group into effects. It drains twice, because a
// leader's work and new reads give the Raft library more output.
func (m *Machine) settle(g *group) {
	g.dirty = false
	if g.fault != nil || m.groups[g.id] != g {
		return
	}

	m.guard(g, func() {
		m.drain(g)
		m.lead(g)
		m.startReads(g)
		m.drain(g)
		g.log.shrink(g.applied)
		g.idle.settled = m.sites.ShareHeartbeats && m.isSettled(g)
	})
}

// sorted returns the groups in order of ID, which keeps the effects deterministic.
func (m *Machine) sorted() []*group {
	gs := make([]*group, len(m.order))
	for i, gid := range m.order {
		gs[i] = m.groups[gid]
	}
	return gs
}

func (m *Machine) add(g *group) {
	m.groups[g.id] = g
	at, _ := slices.BinarySearch(m.order, g.id)
	m.order = slices.Insert(m.order, at, g.id)
}

func (m *Machine) remove(gid id.Group) {
	delete(m.groups, gid)
	if at, ok := slices.BinarySearch(m.order, gid); ok {
		m.order = slices.Delete(m.order, at, at+1)
	}
}
