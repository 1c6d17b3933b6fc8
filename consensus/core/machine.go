package core

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Machine is all Raft groups of one host as a pure state machine: the same
// events at the same times give the same effects, byte for byte, as long as
// crypto/rand is the same (the Raft library draws election timeouts from it).
//
// Owned by whoever calls Step: one goroutine, or the simulation.
type Machine struct {
	conf   Config
	self   id.UUID
	reader LogReader
	now    time.Duration // of the current Step; monotonic, from an arbitrary start

	groups map[id.Group]*group
	order  []id.Group // sorted keys of groups: effects come in a fixed order
	peers  map[id.UUID]*link

	seq   uint64   // last Write handed out
	disk  disk     // what is on its way to the disk
	out   effects  // what this Step has to say
	dirty []*group // touched in this Step
	clean []*group // room for the next ones
	list  []Effect // what the last Step returned
	lazy  []*group // with something in writes
	full  bool     // the disk has no room for entries
	tight DiskTight

	yieldAt time.Duration // next time that a full host offers its groups

	uncommitted uint64 // bytes proposed here and not committed yet, all groups
	pulseAt     time.Duration
	secondAt    time.Duration // next once-a-second work
	stopping    bool
	moves       int  // transfers of R44 in this second
	spread      bool // there are more than two data hosts: R44 does not hold
	enrolments  []enrolment
	rollCalls   []*rollCall
	attempts    uint64 // Fetches handed out
	pins        []pin  // of the logs of all groups
	changes     changes
}

// link is what the machine knows about one directory, host or arbitrator.
type link struct {
	refused   bool          // its process is known to be gone (R15, R32)
	heard     bool          // anything ever arrived
	heardAt   time.Duration // last arrival
	hung      bool          // it said that its disk hangs, and has not synced since (R43)
	hungAt    time.Duration
	pingedAt  time.Duration
	isWitness bool
	greeted   bool     // it has answered a ping since it was connected
	distance  distance // of an arbitrator
	goodbye   bool     // it said that it stops, and has not been connected since
}

// NewMachine returns a machine without groups; Attach and Create add them.
func NewMachine(conf Config, self id.UUID, reader LogReader) *Machine {
	m := &Machine{
		conf: conf, self: self, reader: reader,
		groups: map[id.Group]*group{}, peers: map[id.UUID]*link{},
	}
	// Hosts pulse at different moments (R19: jittered), the same host always at
	// the same one.
	m.pulseAt = conf.PulseEvery * time.Duration(self[0]) / 256
	return m
}

// slept keeps the time for which this process stood still out of what it measures of others:
// its disk and the witnesses may have answered meanwhile, and nobody was there to hear it. A
// machine is stepped at every tick; what is more than two is sleep.
func (m *Machine) slept(still time.Duration) {
	if still <= 0 {
		return
	}
	m.disk.slept(still)
	for _, g := range m.groups {
		for _, f := range g.feeders {
			f.slept(still)
		}
	}
}

// Step takes events in order and returns what must be done about them, in a list
// that the next Step uses again.
func (m *Machine) Step(now time.Duration, events []Event) []Effect {
	m.slept(now - m.now - 2*m.conf.Tick)
	m.now = now
	for _, e := range events {
		m.take(e)
	}
	for len(m.dirty) > 0 {
		touched := m.dirty
		m.dirty = m.clean[:0]
		slices.SortFunc(touched, func(a, b *group) int { return int(a.id) - int(b.id) })
		for _, g := range touched {
			m.settle(g)
		}
		clear(touched)
		m.clean = touched
	}
	m.stepRollCalls()
	return m.flush()
}

// touch notes that g is to be settled before this Step ends.
func (m *Machine) touch(g *group) {
	if !g.dirty {
		g.dirty = true
		m.dirty = append(m.dirty, g)
	}
}

// take handles one event. Groups that it touches are drained at the latest at
// the end of the Step.
func (m *Machine) take(e Event) {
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
		m.with(e.Group, func(g *group) { m.applied(g, e.Index) })
	case Checkpointed:
		m.with(e.Group, func(g *group) { m.checkpointed(g, e.Index) })
	case Retain:
		m.with(e.Group, func(g *group) { g.retention.hold.after = e.After; m.compact(g) })
	case RetainAtMost:
		m.with(e.Group, func(g *group) { g.retention.hold.budgetBytes = e.Bytes; m.compact(g) })
	case Propose:
		m.propose(e)
	case Read:
		m.read(e)
	case Create:
		m.create(e.Spec)
	case Attach:
		m.attach(e)
	case Form:
		m.with(e.Group, m.form)
	case Drop:
		m.drop(e.Group)
	case ChangeMembers:
		m.changeMembers(e)
	case Transfer:
		m.with(e.Group, func(g *group) { m.transfer(g, e.To, CauseAsked) })
	case EnrollWitness:
		m.enrol(e)
	case RollCall:
		m.beginRollCall(e.Ticket)
	case Forget:
		m.forget(e.Ticket)
	case DiskSpace:
		m.diskSpace(e.Full)
	case DiskTight:
		m.tight = e
	case DataHosts:
		m.spread = e.Count > 2
	case AskCopy:
		m.askCopy(e)
	case Release:
		m.with(e.Group, func(g *group) { m.released(g, e) })
	case Opened:
		m.with(e.Group, func(g *group) { m.opened(g, e) })
	case Fetched:
		m.with(e.Group, func(g *group) { m.fetched(g, e) })
	case Failed:
		if g := m.groups[e.Group]; g != nil {
			m.fail(g, e.Err)
		}
	case Stopping:
		m.stopping = true
		m.handOver(anyGroup, CauseStopped)
	case Leaving:
		m.goodbye()
	default:
		panic(fmt.Sprintf("unknown event %T", e))
	}
}

// with runs f on a group that works. A panic of the Raft library in it stops
// this group and no other (R5).
func (m *Machine) with(gid id.Group, f func(*group)) {
	if g := m.groups[gid]; g != nil && g.fault == nil {
		m.guard(g, func() { m.touch(g); f(g) })
	}
}

func (m *Machine) guard(g *group, f func()) {
	defer func() {
		if p := recover(); p != nil {
			m.fail(g, fmt.Errorf("broken invariant: %v", p))
		}
	}()
	f()
}

// fail stops a group for good: it neither votes nor answers until it is restored
// as a new member (R5).
func (m *Machine) fail(g *group, err error) {
	if g.fault != nil {
		return
	}
	g.fault = err
	m.release(g)
	m.unpinAll(g)
	m.refuseAll(g, fmt.Errorf("%w: %w", ErrStopped, err))
	m.out.answers = append(m.out.answers, Halt{Group: g.id, Err: err})
	m.out.report(g.id, true, "group is faulty", "err", err)
	if g.announced.leader {
		g.announced = announcement{}
		m.out.leaders = append(m.out.leaders, LeaderChange{Group: g.id, Term: g.term})
	}
}

// tick moves all groups by one tick, in one frame per host (R34).
func (m *Machine) tick() {
	m.watchDisk()
	if m.stopping { // whoever was not ready may be now
		m.handOver(anyGroup, CauseStopped)
	}
	for _, g := range m.sorted() {
		if g.fault != nil || !g.formed {
			continue
		}
		m.guard(g, func() {
			m.touch(g)
			m.tickRaft(g)
			m.breakTie(g)
			m.recall(g)
			m.drain(g)
			m.lead(g)
		})
	}
	m.sayHung()
	m.pulse()
	m.tellChanges()
	if m.now >= m.secondAt {
		m.secondAt = m.now + time.Second
		m.everySecond()
	}
}

func (m *Machine) everySecond() {
	m.moves = 0
	for _, g := range m.sorted() {
		if g.fault == nil && g.formed {
			m.guard(g, func() { m.sample(g); m.shed(g); m.collocate(g) })
		}
	}
	if m.full {
		m.yield()
	}
	m.pingWitnesses()
	m.repeatEnrolments()
}

// settle drains a group that this Step has touched.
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
	})
}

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

// peer returns what is known about a directory.
func (m *Machine) peer(u id.UUID) *link {
	l := m.peers[u]
	if l == nil {
		l = &link{heardAt: -time.Hour, hungAt: -time.Hour, pingedAt: -time.Hour}
		m.peers[u] = l
	}
	return l
}

// Heard lists the directories that anything ever arrived from, with the time of the
// last arrival.
func (m *Machine) Heard() iter.Seq2[id.UUID, time.Duration] {
	return func(yield func(id.UUID, time.Duration) bool) {
		for u, l := range m.peers {
			if l.heard && !yield(u, l.heardAt) {
				return
			}
		}
	}
}
