package main

import (
	"runtime/debug"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// host is a data host: the shell around a core.Machine. It turns effects into disk writes,
// messages and calls, with delays and in the same order as the real shell. It implements no rule.
type host struct {
	box
	store       storage
	machine     *core.Machine // nil while the process is dead
	inbox       []core.Event
	handled     []core.Event // an earlier inbox, kept for reuse
	stepping    bool         // a step is scheduled
	stepNow     func()       // h.step, bound once
	replicas    map[id.Group]*replica
	tickets     map[uint64]*request
	maxCPUDelay time.Duration // longest scheduling delay before a step
	nextCheckAt time.Duration // see checkAfterStep
	mayFail     bool          // its disk was tampered with, so groups may halt
	removed     bool          // wiped or retired: never started again

	site            site
	placement       core.Placement // survives a restart, like the cached View
	placementIssued time.Duration  // zero if it has no placement

	pins pinState
	dir  directory
	seen map[id.UUID]peer.LastSeen // in-memory state of peers; see saveLastSeen

	skew     time.Duration // offset of its wall clock
	sequence uint64        // numbers the statements that it forwards for clients

	unread      []core.Event // frames of data hosts that wait for readsAt; see resumeSlowly
	readsAt     time.Duration
	installTime time.Duration // added to each installation of a snapshot
	appliesFrom time.Duration // no state machine finishes an entry before this time

	tickPending bool          // it missed ticks while frozen; one is delivered on resume (pitfall 6)
	pausedAt    time.Duration // when it last froze
	frozen      time.Duration // total time frozen, excluding the current pause
}

// newHost adds a data host with an empty directory.
func (cl *cluster) newHost(name string) *host {
	h := cl.newStoppedHost(name)
	h.start()
	return h
}

// newStoppedHost adds a data host without starting it.
func (cl *cluster) newStoppedHost(name string) *host {
	h := &host{box: cl.box(name, false), replicas: map[id.Group]*replica{}, maxCPUDelay: 15 * time.Microsecond}
	h.stepNow = h.step
	h.dir.savedSeen = map[id.UUID]peer.LastSeen{}
	h.onLink = func(to *box, state peer.LinkState) {
		if state != peer.LinkUp {
			h.saveLastSeen()
		}
		h.post(core.Link{Peer: to.uuid, State: state, Arbitrator: to.witness})
	}
	h.lineage = func() peer.Lineage { return h.dir.lineage }
	h.verifyPeer, h.onRefused, h.onSequence = h.verify, h.refused, h.recordSequence
	if cl.skewed {
		h.skew = cl.between(-time.Hour, time.Hour)
	}
	h.store.init(h)
	cl.hosts = append(cl.hosts, h)
	cl.net.add(&h.box)
	return h
}

// start starts the process from the current contents of the disk.
func (h *host) start() {
	if h.up || h.removed || h.dir.stale {
		return
	}
	h.incarnation++
	h.up, h.paused = true, false
	h.inbox, h.stepping, h.tickPending = nil, false, false
	h.unread, h.readsAt = nil, 0
	h.tickets = map[uint64]*request{}
	if !h.store.open() {
		h.cluster.after(50*time.Millisecond, h.start)
		return
	}
	h.recordStart()
	h.pins = pinState{applied: map[id.Group]id.Index{}, mayCompactTo: map[id.Group]id.Index{}}
	h.machine = core.NewMachine(h.cluster.conf, h.uuid, h.store.log)
	h.cluster.tracef("%s starts", h.name)
	if h.placementIssued != 0 {
		h.post(h.placement)
	}
	for _, s := range h.store.log.Groups() {
		r := h.replicas[s.Group]
		if r == nil {
			h.cluster.fail("disk", "%s: the log contains group %d, which was never created here", h.name, s.Group)
		}
		r.restart(s.Checkpoint)
		h.later(h.cluster.between(time.Millisecond, 20*time.Millisecond), func() {
			h.post(core.Attach{Group: s.Group, Applied: r.openedAt, Retained: h.cluster.pinnedAfter(r.openedAt)})
		})
	}
	for _, g := range h.cluster.groups { // forget replicas whose creation did not reach the disk
		if _, there := h.replicas[g.id]; there && !h.store.holds(g.id) {
			delete(h.replicas, g.id)
		}
	}
	h.later(h.cluster.between(0, h.cluster.conf.Tick), h.tick)
	h.dialAll()
}

func (h *host) tick() {
	h.later(h.cluster.conf.Tick, h.tick)
	if h.paused {
		h.tickPending = true
		return
	}
	h.post(core.Tick{})
}

// post queues an event for the machine. Events within a few microseconds share one step.
func (h *host) post(e core.Event) {
	if !h.up {
		return
	}
	if r, ok := e.(core.Received); ok && r.Role == peer.Member && h.readsAt != 0 {
		h.unread = append(h.unread, e)
		return
	}
	h.inbox = append(h.inbox, e)
	if !h.stepping && !h.paused {
		h.stepping = true
		h.later(h.cluster.between(time.Microsecond, h.maxCPUDelay), h.stepNow)
	}
}

func (h *host) step() {
	h.stepping = false
	if h.paused || len(h.inbox) == 0 {
		return
	}
	events := h.inbox
	h.inbox = h.handled[:0]
	h.allowForcedCompaction(events)
	effects := h.stepMachine(events)
	h.cluster.checkInvariants(h.name, h.machine)
	clear(events)
	h.handled = events
	h.markArbitratorChanges(effects)
	for _, e := range effects {
		h.performEffect(e)
		if !h.up {
			return
		}
	}
	h.cluster.checkAfterStep(h)
}

// markArbitratorChanges marks the replicas whose arbitrator state changes in this step. Messages
// that they send in the same step may predate the change.
func (h *host) markArbitratorChanges(effects []core.Effect) {
	for _, e := range effects {
		if e, ok := e.(core.ArbitratorChange); ok && h.replicas[e.Group] != nil {
			r := h.replicas[e.Group]
			r.prevIdleTerm, r.idleTerm = r.idleTerm, 0
		}
	}
}

// stepMachine steps the machine and turns a panic into a violation.
func (h *host) stepMachine(events []core.Event) []core.Effect {
	defer func() {
		if p := recover(); p != nil {
			h.cluster.fail("panic", "%s: %v\n%s", h.name, p, debug.Stack())
		}
	}()
	return h.machine.Step(h.cluster.now, events)
}

// performEffect performs one effect of the machine.
func (h *host) performEffect(e core.Effect) {
	switch e := e.(type) {
	case core.Write:
		h.checkCompaction(e)
		h.store.write(e)
	case core.Send:
		h.send(e)
	case core.Apply:
		h.enqueue(e.Group, e)
	case core.Capture:
		h.enqueue(e.Group, e)
	case core.Install:
		h.enqueue(e.Group, e)
	case core.Fetch:
		h.fetch(e)
	case core.AbortFetch:
		h.replicas[e.Group].fetching.end(core.SnapshotMeta{}, core.ErrCompacted)
	case core.Dismiss:
		if c := h.replicas[e.Group].captures[e.For]; c != nil && c.image.Index == e.Index {
			c.closed = true
		}
	case core.Accepted:
		h.accepted(e)
	case core.Refused:
		h.resolveTicket(e.Ticket, func(q *request) { q.refused(e.Err) })
	case core.ReadReady:
		h.resolveTicket(e.Ticket, func(q *request) { h.readReady(q, e) })
	case core.Enrolled:
		h.resolveTicket(e.Ticket, func(q *request) { q.done() })
	case core.CopiesConfirmed:
		h.resolveTicket(e.Ticket, func(q *request) { q.done() })
	case core.HealthChecked:
		h.resolveTicket(e.Ticket, func(q *request) { q.onHealth(e.Report) })
	case core.LeaderChange:
		h.leaderChanged(e)
	case core.Halt:
		h.cluster.checkHalt(h, e)
	case core.ArbitratorChange:
		h.arbitratorChanged(e)
	case core.WritesLost:
		// A liar can raise false alarms (R59). Beside a clone, the other side has committed entries that this log lacks (R53).
		if !h.cluster.witnessLies && !h.cluster.witnessCloned {
			h.cluster.fail("R58", "%s reports a loss of committed entries in group %d", h.name, e.Group)
		}
	case core.Report:
		h.cluster.tracef("%s group %d: %s %v", h.name, e.Group, e.Message, e.Args)
	}
}

func (h *host) enqueue(g id.Group, e core.Effect) {
	if r := h.replicas[g]; r != nil {
		r.enqueue(e)
	}
}

func (h *host) arbitratorChanged(e core.ArbitratorChange) {
	h.cluster.tracef("%s group %d: feed from %s to %s", h.name, e.Group, e.From, e.To)
	r := h.replicas[e.Group]
	if r == nil {
		return
	}
	s, _ := h.view(e.Group)
	deferred := h.site != "" && s.Arbitrator == core.ArbitratorReleasing // it waits for the mnode (S7)
	if r.prevIdleTerm == s.Term && (s.Arbitrator == core.ArbitratorEngaged || deferred) {
		r.group.engagements[s.Term]++
	}
	if r.prevIdleTerm = 0; s.Arbitrator == core.ArbitratorIdle {
		r.idleTerm = s.Term
	}
}

func (h *host) leaderChanged(e core.LeaderChange) {
	h.cluster.addToHash(1, uint64(h.index), uint64(e.Group), uint64(e.Term), uint64(e.Leader[0]))
	r := h.replicas[e.Group]
	if r == nil {
		return
	}
	r.leads = e.Self
	if e.Self {
		r.group.recordServing(h, r, e.Term)
	}
}

// send checks the messages of a frame and sends it.
func (h *host) send(e core.Send) {
	to := h.cluster.net.locate(&h.box, e.To)
	if to == nil {
		h.cluster.fail("wire", "%s sends to unknown directory %s", h.name, e.To)
	}
	for i := range e.Messages {
		h.checkSent(to, &e.Messages[i])
	}
	h.cluster.addToHash(2, uint64(h.index), uint64(to.index), uint64(len(e.Messages)))
	h.cluster.sendFrame(&h.box, to, e.To, e.Class, e.Messages)
}

// maxMessagesSent ends a run in which hosts answer each other without progress. Virtual time would
// almost stand still, so the run would never reach its checks. Long runs send about 50,000.
const maxMessagesSent = 3_000_000

// sendFrame sends messages for the directory target to the box to. In one run of eight they are
// split into frames and encoded as on a real connection, and decoded at each arrival. Otherwise the
// slice itself is passed and must not be modified. In both cases they arrive together.
func (cl *cluster) sendFrame(from, to *box, target id.UUID, class peer.Class, messages []peer.Message) {
	if cl.messagesSent += len(messages); cl.messagesSent > maxMessagesSent {
		cl.fail("livelock", "more than %d messages were sent in one run", maxMessagesSent)
	}
	if a := cl.arbAt(to); a != nil {
		a.incoming += len(messages)
	}
	if line := cl.net.path(from, to).line; line != nil {
		line.transmit(cl.now, len(peer.AppendMessages(nil, messages)))
	}
	if s := cl.net.path(from, to).stream; s != nil && !s.transmit(cl.now, class, messages) {
		return
	}
	if !cl.wire {
		cl.net.send(from, to, class, func() { cl.deliver(from, to, target, messages) })
		return
	}
	frames := peer.EncodeFrames(messages, class)
	cl.net.send(from, to, class, func() {
		var decoded []peer.Message
		for i, frame := range frames {
			part, err := peer.DecodeFrame(frame, class)
			if err != nil {
				cl.fail("wire", "frame %d of %d can't be decoded: %v", i+1, len(frames), err)
			}
			decoded = append(decoded, part...)
		}
		cl.deliver(from, to, target, decoded)
	})
}

// deliver passes a frame to the process that now has the address.
func (cl *cluster) deliver(from, to *box, target id.UUID, messages []peer.Message) {
	cl.addToHash(3, uint64(from.index), uint64(to.index), uint64(len(messages)))
	if a := cl.arbAt(to); a != nil {
		a.receive(from.uuid, target, messages)
		return
	}
	if h := cl.hostAt(to); h != nil && h.uuid == target {
		for i := range messages {
			h.recordAnswer(from, &messages[i])
		}
		if h.paused && len(h.inbox) >= maxPausedFrames {
			return
		}
		h.recordGeneration(from, messages)
		h.post(core.Received{From: from.uuid, Role: from.role(), Messages: messages})
	}
}

// maxPausedFrames models the limit of the kernel's buffers for a frozen process.
const maxPausedFrames = 4096

func (cl *cluster) hostAt(b *box) *host {
	for _, h := range cl.hosts {
		if &h.box == b {
			return h
		}
	}
	return nil
}

func (cl *cluster) arbAt(b *box) *witness {
	for _, a := range cl.arbs {
		if &a.box == b {
			return a
		}
	}
	return nil
}

// ---- faults ----

// kill ends the process. Only data that had not reached the kernel is lost. Its peers see their
// connections reset and a redial refused.
func (h *host) kill() { h.die(true) }

// powerOff cuts the power. Any part of the unsynced data may be lost, and peers are not notified.
func (h *host) powerOff() { h.die(false) }

// dieAfter makes the process or the machine die during the n-th disk operation from now. Zero
// cancels that.
func (h *host) dieAfter(n int) { h.store.disk.DieAfter(n) }

func (h *host) die(process bool) {
	if !h.up {
		return
	}
	h.cluster.tracef("%s dies, power off: %t", h.name, !process)
	h.end(process, func() { h.cluster.net.notifyDeath(&h.box, process) })
}

// end ends this incarnation and calls gone to notify the peers.
func (h *host) end(process bool, gone func()) {
	h.cluster.addToHash(4, uint64(h.index))
	h.up = false
	h.incarnation++
	h.machine = nil
	h.store.die(process)
	for _, r := range h.replicas {
		r.leads = false
	}
	gone()
}

// pause freezes the process. Events queue up until resume is called.
func (h *host) pause() {
	h.cluster.tracef("%s freezes", h.name)
	if !h.paused {
		h.paused, h.pausedAt = true, h.cluster.now
	}
}

func (h *host) resume() {
	if !h.paused {
		return
	}
	h.cluster.tracef("%s resumes", h.name)
	h.paused, h.resumedAt = false, h.cluster.now
	h.frozen += h.cluster.now - h.pausedAt
	if h.tickPending && h.up {
		h.tickPending = false
		h.inbox = append(h.inbox, core.Tick{})
	}
	if h.up && len(h.inbox) > 0 {
		h.stepping = true
		h.later(h.cluster.between(time.Microsecond, h.maxCPUDelay), h.stepNow)
	}
}

// resumeSlowly is like resume, but the frames of other data hosts are read only after d. In a real process,
// the readers of the connections compete with the timer and with each other.
func (h *host) resumeSlowly(d time.Duration) {
	readsAt := h.cluster.now + d
	queued := h.inbox
	h.inbox, h.readsAt = nil, readsAt
	for _, e := range queued {
		h.post(e)
	}
	h.resume()

	h.later(d, func() {
		if h.readsAt != readsAt {
			return
		}
		unread := h.unread
		h.unread, h.readsAt = nil, 0
		for _, e := range unread {
			h.post(e)
		}
	})
}

// shutDown stops the process as SIGTERM does: it transfers leadership, waits briefly, notifies its
// peers, checkpoints its state machines and exits. The log does not record those checkpoints.
func (h *host) shutDown() {
	h.post(core.Stopping{})
	h.later(200*time.Millisecond, func() {
		h.post(core.Leaving{})
		h.announceSequence()
		h.later(time.Millisecond, func() {
			for _, r := range h.replicas {
				r.checkpoint()
			}
			h.kill()
		})
	})
}
