package core

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file records the cause and the duration of leader changes for operators. It runs inside Step
// and influences no election.
//
// Two hosts observe a leader change. The new leader has the time of the old leader's last message,
// the trigger of the election and its duration, but no cause if the old leader just went silent.
// The old leader, if it is alive, can determine whether it was paused, had a hung disk or was
// partitioned. Both hosts report their observations, and the mnode merges them.
//
// A host failure moves many groups, but operators should see one event. The new leader builds it in
// these steps:
//
//  1. When a group loses its leader, recordLeaderEnd saves the time and the likely cause in the group.
//  2. When this host wins the group, recordElection adds it to the pendingFailover for the old
//     leader. The first such group creates that record.
//  3. recordFirstWrite adds the time of the first committed write, and recordServing extends it
//     for each group that recovers later.
//  4. reportLeaderChanges emits FailedOver a second after the first election, and again whenever
//     the record has changed. Once the record is complete, it is logged and deleted.
//
// The old leader collects its lost groups in the same way (recordDeposition), and emits one Deposed.

// A Leadership is one term of one group. At most one host leads in a term (I1), so it identifies a
// leader change.
type Leadership struct {
	Group id.Group
	Term  id.Term
}

// A Failover is a leader change as seen by the new leader. Groups that move from the same host
// within a second count as one change.
type Failover struct {
	Leadership              // of the first group; identifies the change
	Groups     int          // number of groups
	Ended      []Leadership // the leaderships that ended, the first maxEnded of them
	From       id.UUID      // the previous leader; zero if this host had seen none
	At         time.Time    // when the first group was won, by this host's clock
	Heard      time.Time    // last message from the old leader, by the same clock
	Cause      Cause
	Mode       Mode // replication mode (such as ModeSync) at the time of the change
	// Detection is the time from the old leader's last message to the first campaign.
	// Vote is the time from then until all groups had a leader. FirstWrite is the time
	// from the old leader's last message until a client write was committed and the last
	// group could commit too, or zero if there was no write yet.
	Detection, Vote, FirstWrite time.Duration
}

// A Deposition is a leader change as seen by the old leader.
type Deposition struct {
	Ended []Leadership
	Cause Cause
	// StalledFor is how long this host's process had been paused, or its disk had hung, when it
	// lost leadership. It is zero for other causes.
	StalledFor time.Duration `json:"Stood"`
}

const (
	// coalesceWindow is the minimum window in which groups are combined into one change. It is also
	// the delay before the change is first reported.
	coalesceWindow = time.Second
	// firstWriteTimeout is how long a change waits for its first write.
	firstWriteTimeout = 30 * time.Second
	// maxEnded limits the groups listed in a change. Both hosts list the lowest group ids, so
	// that their lists overlap.
	maxEnded = 16
)

// The effects that report leader changes.
type (
	// FailedOver reports a change that made this host the leader. The same change, identified by
	// its Leadership, may be reported again with more details.
	FailedOver struct {
		Failover
		// ElectedAt and HeardAt are At and Heard on the clock passed to Step. The shell
		// converts them to wall-clock time.
		ElectedAt, HeardAt time.Duration
	}

	// Deposed reports a change that ended this host's leadership.
	Deposed struct{ Deposition }
)

func (FailedOver) effect() {}
func (Deposed) effect()    {}

// previousLeader describes the previous leader as seen by this replica.
type previousLeader struct {
	leader        id.UUID // zero: none since this host has started
	term          id.Term
	cause         Cause
	heardAt       time.Duration // the leader's last message
	campaignAt    time.Duration // first campaign since; zero: none yet
	transferCause Cause         // cause sent with a leader transfer in transferTerm
	transferTerm  id.Term
}

// transfer records the cause and start time of a leader transfer.
type transfer struct {
	cause Cause
	at    time.Duration
}

// pendingFailover is a Failover whose details are still being collected.
type pendingFailover struct {
	Failover // the report so far; At and Heard stay zero until the shell sets them
	// The times of the old leader's last message, the first campaign and the first election won.
	heardAt, campaignAt, electedAt time.Duration
	hasVgroup                      bool // includes a group other than the mnode
	reported                       bool // reported at least once as FailedOver
	dirty                          bool // changed since it was last reported
}

// failoverTracker holds the state for reporting leader changes and their causes.
type failoverTracker struct {
	recent    []*pendingFailover // not yet reported, or waiting for the first write
	lost      *Deposition        // leaderships that this host has lost and not yet reported; nil: none
	lostAt    time.Duration      // when the first of them was lost
	tickedAt  time.Duration      // time of the last tick; a long gap between ticks is a process pause
	lastPause time.Duration      // length of the last process pause
	pauseEnd  time.Duration      // when that pause ended
}

// ---- follower ----

// recordLeaderEnd records the end of a leadership and the start of the first campaign. It must run before
// g.leader and g.term are updated.
func (m *Machine) recordLeaderEnd(g *group, lead id.Replica, role raft.StateType) {
	if g.leader != 0 && lead != g.leader {
		u := g.conf.members[g.leader].UUID
		p := previousLeader{leader: u, term: g.term, heardAt: m.lastContact(u), cause: m.endCause(g, u)}
		if u == m.self {
			p.heardAt = m.now
		}
		g.election.previous = p
	}
	if role != raft.StateFollower && g.election.previous.campaignAt == 0 {
		g.election.previous.campaignAt = m.now
	}
}

// lastContact returns when host u was last known to run. The messages that this process reads just after a pause
// may have waited throughout it, so they count as sent when the pause began.
func (m *Machine) lastContact(u id.UUID) time.Duration {
	heardAt := m.peer(u).heardAt
	length, end := m.latestPause()
	if length > 0 && heardAt <= end+m.conf.FailoverAfter {
		return min(heardAt, end-length)
	}
	return heardAt
}

// endCause infers why u is no longer the leader of g.
func (m *Machine) endCause(g *group, u id.UUID) Cause {
	l := m.peer(u)
	switch {
	case u == m.self:
		if cause, _ := m.lossCause(g); cause == CauseFrozen {
			return CauseFrozen
		}
		return CauseNoQuorum
	case g.election.previous.transferCause != CauseUnknown && g.election.previous.transferTerm == g.term:
		return g.election.previous.transferCause
	case l.exited && l.goodbye:
		return CauseStopped
	case l.exited:
		return CauseKilled
	case l.hung:
		return CauseDiskHung
	}
	return CauseSilent
}

// recordTransfer records the cause carried by the leader's MsgTimeoutNow.
func (g *group) recordTransfer(r *raftpb.Message) {
	g.election.previous.transferCause, g.election.previous.transferTerm = CauseRequested, id.Term(r.GetTerm())
	if c := r.GetContext(); len(c) == 1 && Cause(c[0]) < numCauses {
		g.election.previous.transferCause = Cause(c[0])
	}
}

// recordCause replaces CauseSilent with cause in the changes away from host u, both in recent ones
// and in those whose election is still running.
func (m *Machine) recordCause(u id.UUID, cause Cause) {
	for _, g := range m.sorted() {
		if p := &g.election.previous; p.leader == u && p.cause == CauseSilent {
			p.cause = cause
		}
	}
	for _, c := range m.failovers.recent {
		if c.From == u && c.Cause == CauseSilent {
			c.Cause, c.dirty = cause, true
		}
	}
}

// ---- new leader ----

// recordElection adds g, which this host has just won, to a change. The first election of a new
// group is not a change.
func (m *Machine) recordElection(g *group) {
	prev := g.election.previous
	if prev.leader.IsZero() {
		if g.log.last.Index <= 1 { // only the initial record: the group is new
			return
		}
		prev.cause = CauseStart
	}
	if prev.campaignAt == 0 {
		prev.campaignAt = m.now
	}

	// The groups that are taken over from the same host share one report.
	c := m.findOpenFailover(prev.leader)
	if c == nil {
		c = &pendingFailover{
			Failover:  Failover{Leadership: Leadership{g.id, g.term}, From: prev.leader, Cause: prev.cause},
			heardAt:   prev.heardAt,
			electedAt: m.now, campaignAt: prev.campaignAt,
		}
		m.failovers.recent = append(m.failovers.recent, c)
	}
	if c.Cause == CauseSilent { // this group may have a more specific cause
		c.Cause = prev.cause
	}

	c.Groups++
	c.Ended = insertLeadership(c.Ended, Leadership{g.id, prev.term})
	c.campaignAt = min(c.campaignAt, prev.campaignAt)
	c.Detection, c.Vote = max(c.campaignAt-c.heardAt, 0), m.now-c.campaignAt
	c.hasVgroup = c.hasVgroup || g.id != id.Mnode
	c.dirty = true
	g.failover = c
}

// changeWindow returns the window in which elections are combined into one change. Elections caused by
// the same failure fall within it.
func (m *Machine) changeWindow() time.Duration { return max(coalesceWindow, 2*m.conf.election()) }

// findOpenFailover returns the change away from the given host that still accepts groups, or nil.
func (m *Machine) findOpenFailover(from id.UUID) *pendingFailover {
	for _, c := range m.failovers.recent {
		if c.From == from && m.now-c.electedAt < m.changeWindow() {
			return c
		}
	}
	return nil
}

// insertLeadership inserts l into a list sorted by group and keeps the first maxEnded elements.
func insertLeadership(list []Leadership, l Leadership) []Leadership {
	at, _ := slices.BinarySearchFunc(list, l, func(a, b Leadership) int { return int(a.Group) - int(b.Group) })
	list = slices.Insert(list, at, l)
	return list[:min(len(list), maxEnded)]
}

// recordServing is called when g has committed the first entry of this leader's term. It extends the
// outage if other groups have taken writes earlier. The first write of g itself would be no measure,
// because clients may not write to g for hours.
func (m *Machine) recordServing(g *group) {
	if c := g.failover; c != nil && c.FirstWrite > 0 {
		c.FirstWrite, c.dirty = max(m.now-c.heardAt, 1), true
	}
}

// recordFirstWrite sets FirstWrite of g's failover, unless another group has done so. Writes of the
// mnode do not count. The value is at least 1 ns, because zero means no write. Once it is set, g
// drops its reference to the failover.
func (m *Machine) recordFirstWrite(g *group) {
	if c := g.failover; c.FirstWrite == 0 && g.id != id.Mnode {
		c.FirstWrite, c.Mode, c.dirty = max(m.now-c.heardAt, 1), m.mode(g), true
	}
	if g.failover.FirstWrite > 0 {
		g.failover = nil
	}
}

// ---- old leader ----

// withCause returns a copy of a MsgTimeoutNow that carries the cause of the transfer.
func (g *group) withCause(msg *raftpb.Message) *raftpb.Message {
	return &raftpb.Message{
		Type: msg.Type, To: msg.To, From: msg.From, Term: msg.Term, Context: []byte{byte(g.transfer.cause)},
	}
}

// recordDeposition adds g, which this host no longer leads, to the pending Deposition.
func (m *Machine) recordDeposition(g *group) {
	tracker := &m.failovers
	if tracker.lost == nil {
		tracker.lost, tracker.lostAt = &Deposition{}, m.now
		tracker.lost.Cause, tracker.lost.StalledFor = m.lossCause(g)
	}
	tracker.lost.Ended = insertLeadership(tracker.lost.Ended, Leadership{g.id, g.election.previous.term})
}

// lossCause infers why this host has lost leadership of g.
func (m *Machine) lossCause(g *group) (why Cause, stalledFor time.Duration) {
	election := m.conf.election()
	if g.transfer.cause != CauseUnknown && m.now-g.transfer.at <= 2*election {
		return g.transfer.cause, 0
	}
	if m.disk.hung {
		return CauseDiskHung, m.now - m.disk.writes[0].since
	}

	if length, end := m.latestPause(); length > 0 && m.now-end <= 2*election {
		return CauseFrozen, length
	}
	return CausePartitioned, 0
}

// ---- both ----

// latestPause returns the last pause of this process, or zero if it was too short to cause an election.
func (m *Machine) latestPause() (length, end time.Duration) {
	// A pause slightly shorter than the failover timeout is enough, because the heartbeat interval
	// and the network latency add to it.
	minPause := m.conf.FailoverAfter - 2*m.conf.Tick
	tracker := &m.failovers
	if pause := m.now - tracker.tickedAt; pause >= minPause { // just resumed, no tick yet
		return pause, m.now
	}
	if tracker.lastPause >= minPause {
		return tracker.lastPause, tracker.pauseEnd
	}
	return 0, 0
}

// reportLeaderChanges runs every tick. It detects process pauses from gaps between ticks and emits
// the FailedOver and Deposed effects that are due.
func (m *Machine) reportLeaderChanges() {
	tracker := &m.failovers
	if gap := m.now - tracker.tickedAt; gap > 2*m.conf.Tick && tracker.tickedAt > 0 {
		tracker.lastPause, tracker.pauseEnd = gap, m.now
	}
	tracker.tickedAt = m.now

	if tracker.lost != nil && m.now-tracker.lostAt >= m.changeWindow() {
		m.out.reports = append(m.out.reports, Deposed{*tracker.lost})
		tracker.lost = nil
	}

	tracker.recent = slices.DeleteFunc(tracker.recent, func(c *pendingFailover) bool {
		age := m.now - c.electedAt
		if age < coalesceWindow {
			return false
		}

		if c.FirstWrite == 0 {
			m.updateMode(c)
		}

		if c.dirty {
			report := c.Failover
			report.Ended = slices.Clone(c.Ended)
			m.out.reports = append(m.out.reports, FailedOver{Failover: report, ElectedAt: c.electedAt, HeardAt: c.heardAt})
			c.reported, c.dirty = true, false
		}

		// A change is complete when no further group can join it and no first write is awaited.
		complete := age >= m.changeWindow() && (c.FirstWrite > 0 || !c.hasVgroup || age >= firstWriteTimeout)
		if complete {
			m.logFailover(c)
		}
		return complete
	})
}

// updateMode sets c.Mode to the worst mode among c's groups, unless c was already reported.
func (m *Machine) updateMode(c *pendingFailover) {
	worst := ModeUnknown
	for _, g := range m.sorted() {
		if g.failover == c && g.leading() {
			if mode := m.mode(g); worst == ModeUnknown || mode < worst {
				worst = mode
			}
		}
	}
	if worst != ModeUnknown && !c.reported {
		c.Mode = worst
	}
}

// logFailover logs a summary of a completed change.
func (m *Machine) logFailover(c *pendingFailover) {
	from, write := c.From.Short(), "none"
	if c.From.IsZero() {
		from = "unknown"
	}
	if c.FirstWrite > 0 {
		write = c.FirstWrite.Round(time.Millisecond).String()
	}
	m.out.report(0, false, "master changed", "groups", c.Groups, "from", from, "cause", c.Cause.String(),
		"detection", c.Detection.Round(time.Millisecond), "vote", c.Vote.Round(time.Millisecond),
		"first_write", write, "mode", c.Mode.String())
}
