package arbitrator

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file infers, for status output only, whether each group is in sync, runs on one data host or
// has no leader. The evidence is the timing of the messages that reach the arbitrator. The state
// belongs to Machine, so only the goroutine that calls Step may use it. Rules such as R9 are in
// docs/internals/quorum.md.
//
// A record (type replica) is the arbitrator's state as a member of one group. Its leaseFrom field
// names the host of the most recent leader.

// activity records when this process last saw leader and election activity in a group. Times are on the
// clock of Step, and zero means never. It is used only for status output and is not stored.
//
// No message states whether the data hosts are in sync, so that is inferred. Heartbeats arrive only
// while the arbitrator is not idle (R9), which means that a data host is down or catching up.
// Without heartbeats, a leader's messages are the periodic commit index updates (pulses) of a group
// in sync (R19).
type activity struct {
	lastLeader  time.Duration // last message from the leader of the record's term
	lastEngaged time.Duration // last such message while the arbitrator was not idle
	// firstVoteRequest and lastVoteRequest delimit the latest sequence of vote requests with no message from a
	// leader since.
	firstVoteRequest, lastVoteRequest time.Duration
}

const (
	// heartbeatTimeout exceeds the longest silence of a leader that depends on this arbitrator. Such
	// a leader sends a heartbeat at least every 150 ms.
	heartbeatTimeout = time.Second
	// A failed candidate may take two election timeouts or more to retry. It is expected to retry
	// within voteRetryElections timeouts or within minVoteRetryWindow, whichever is longer.
	minVoteRetryWindow, voteRetryElections = 3 * time.Second, 3
	// pulseTimeout is how long a leader's last message stays valid when some hosts are
	// disconnected, as one of those may have become leader unnoticed. It is two pulses (R19).
	pulseTimeout = 10 * time.Second
	// hostTimeout exceeds the longest silence of a healthy host, which pings the arbitrator
	// every few seconds.
	hostTimeout = 15 * time.Second
)

// recordLeader records a message from the leader. engaged is true if the arbitrator is not idle.
func (a *activity) recordLeader(now time.Duration, engaged bool) {
	a.lastLeader = now
	a.firstVoteRequest, a.lastVoteRequest = 0, 0
	if engaged {
		a.lastEngaged = now
	}
}

// voteRetryWindow returns the longest time after which a failed candidate in cluster c retries.
func (m *Machine) voteRetryWindow(c id.Cluster) time.Duration {
	return max(minVoteRetryWindow, voteRetryElections*m.electionTimeout(c))
}

// recordVoteRequest records a vote request. It starts a new sequence if the previous request is older
// than retryWindow.
func (a *activity) recordVoteRequest(now, retryWindow time.Duration) {
	if a.firstVoteRequest == 0 || now-a.lastVoteRequest > retryWindow {
		a.firstVoteRequest = now
	}
	a.lastVoteRequest = now
}

// DataStatus counts the groups of a cluster in which the arbitrator votes, by the state inferred
// from their leaders' messages. Groups also includes those whose state is unknown.
type DataStatus struct {
	Groups     int `json:"groups"`
	Sync       int `json:"sync"`       // the data hosts commit without the arbitrator
	Async      int `json:"async"`      // a data host is down or catching up
	Leaderless int `json:"leaderless"` // elections keep failing
}

// connView is the server's current view of a cluster's connections.
type connView struct {
	now          time.Duration // as in Step
	lastFrame    time.Duration // the last frame of any host; zero: none yet
	connected    map[id.UUID]bool
	allConnected bool          // all hosts of the cluster are connected
	retryWindow  time.Duration // Machine.voteRetryWindow; set by dataStatus
}

// dataStatus returns the group counts of cluster c, and the number of groups that each host leads.
func (m *Machine) dataStatus(c id.Cluster, s *connView) (d DataStatus, ledBy map[id.UUID]int) {
	ledBy = make(map[id.UUID]int)
	cl := m.clusters[c]
	if cl == nil {
		return d, ledBy
	}

	s.retryWindow = m.voteRetryWindow(c)
	for _, replicas := range cl.groups {
		rep := activeRecord(replicas)
		if rep == nil {
			continue
		}

		d.Groups++
		switch rep.inferState(s) {
		case groupInSync:
			d.Sync++
		case groupAsync:
			d.Async++
		case groupLeaderless:
			d.Leaderless++
			continue
		default:
			continue
		}
		ledBy[rep.leaseFrom]++
	}
	return d, ledBy
}

// groupState is the state of a group as inferred by the arbitrator.
type groupState uint8

const (
	groupUnknown groupState = iota
	groupLeaderless
	groupAsync
	groupInSync
)

// inferState returns the state of r's group. The first matching case wins.
func (r *replica) inferState(s *connView) groupState {
	switch t := &r.activity; {
	case r.Tainted, s.lastFrame == 0, s.now-s.lastFrame > hostTimeout: // the record cannot vote, or all hosts are silent
		return groupUnknown
	case t.lastVoteRequest-t.firstVoteRequest > heartbeatTimeout && s.now-t.lastVoteRequest < s.retryWindow:
		return groupLeaderless // candidates keep requesting votes, and none has won
	case t.lastLeader == 0 || !s.connected[r.leaseFrom]: // no connected host is known to lead
		return groupUnknown
	case t.lastEngaged > 0 && s.lastFrame-t.lastEngaged < heartbeatTimeout:
		// The leader recently sent heartbeats or new log positions, so it needs the arbitrator. The
		// age is measured at the last frame, because silence does not show that the group is in
		// sync again.
		return groupAsync
	case !s.allConnected && s.now-t.lastLeader > pulseTimeout: // a disconnected host may have become leader
		return groupUnknown
	}
	return groupInSync
}

// activeRecord returns the live (not retired) record of a group that a leader contacted last, or
// nil if there is none. A group has two live records while the arbitrator's replica is being
// replaced.
func activeRecord(replicas []*replica) (last *replica) {
	for _, rep := range replicas {
		if !rep.Retired && (last == nil || rep.activity.lastLeader > last.activity.lastLeader) {
			last = rep
		}
	}
	return last
}
