package arbitrator

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// activity records when this process last saw leader and election activity in a group. Times are on the
// clock of Step, and zero means never. It is used only for status output and is not stored.
//
// No message states whether the data hosts are in sync, so that is inferred. Heartbeats arrive only
// while the arbitrator is not idle (R9), which means that a data host is down or catching up.
// Without heartbeats, a leader's messages are the pulses of a group in sync (R19).
type activity struct {
	leader time.Duration // last message from the leader of the record's term
	needs  time.Duration // last such message while the arbitrator was not idle
	// seekFrom and seekTo delimit the latest series of vote requests with no message from a
	// leader since.
	seekFrom, seekTo time.Duration
}

const (
	// beatsWithin exceeds the longest silence of a leader that depends on this arbitrator. Such
	// a leader sends a heartbeat at least every 50 ms.
	beatsWithin = time.Second
	// The larger of seekWithin and seekElections election timeouts exceeds the time after which
	// a failed candidate retries, which can be two election timeouts or more.
	seekWithin, seekElections = 3 * time.Second, 3
	// pulseWithin is how long a leader's last message stays valid when some hosts are
	// disconnected, as one of those may have become leader unnoticed. It is two pulses (R19).
	pulseWithin = 10 * time.Second
	// aliveWithin exceeds the longest silence of a healthy host, which pings the arbitrator
	// every few seconds.
	aliveWithin = 15 * time.Second
)

// noteLeader records a message from the leader. engaged is true if the arbitrator is not idle.
func (t *activity) heard(now time.Duration, needs bool) {
	if t.leader, t.seekFrom, t.seekTo = now, 0, 0; needs {
		t.needs = now
	}
}

// voteRetryWindow returns the longest time after which a failed candidate in cluster c retries.
func (m *Machine) voteRetryWindow(c id.Cluster) time.Duration {
	return max(seekWithin, seekElections*m.electionOf(c))
}

// noteVoteRequest records a vote request. It starts a new series if the previous request is older
// than retryWindow.
func (t *activity) noteVoteRequest(now, again time.Duration) {
	if t.seekFrom == 0 || now-t.seekTo > again {
		t.seekFrom = now
	}
	t.seekTo = now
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
	now       time.Duration // as in Step
	heard     time.Duration // the last frame of any host; zero: none yet
	connected map[id.UUID]bool
	all       bool          // all hosts of the cluster are connected
	again     time.Duration // Machine.voteRetryWindow; set by dataStatus
}

// leads returns the group counts of cluster c, and the number of groups that each host leads.
func (m *Machine) leads(c id.Cluster, s *connView) (d DataStatus, by map[id.UUID]int) {
	by = make(map[id.UUID]int)
	cl := m.clusters[c]
	if cl == nil {
		return d, by
	}
	s.again = m.voteRetryWindow(c)
	for _, replicas := range cl.groups {
		rep := activeRecord(replicas)
		if rep == nil {
			continue
		}
		d.Groups++
		switch rep.standing(s) {
		case standsInSync:
			d.Sync++
		case standsAsync:
			d.Async++
		case standsLeaderless:
			d.Leaderless++
			continue
		default:
			continue
		}
		by[rep.leaseFrom]++
	}
	return d, by
}

// groupState is the state of a group as inferred by the arbitrator.
type groupState uint8

const (
	standsUnknown groupState = iota
	standsLeaderless
	standsAsync
	standsInSync
)

func (r *replica) standing(s *connView) groupState {
	switch t := &r.talk; {
	case r.Tainted, s.heard == 0, s.now-s.heard > aliveWithin:
		return standsUnknown
	case t.seekTo-t.seekFrom > beatsWithin && s.now-t.seekTo < s.again:
		return standsLeaderless
	case t.leader == 0 || !s.connected[r.leaseFrom]:
		return standsUnknown
	case t.needs > 0 && s.heard-t.needs < beatsWithin:
		return standsAsync // even after heartbeats stop, until a host sends a later frame
	case !s.all && s.now-t.leader > pulseWithin:
		return standsUnknown
	}
	return standsInSync
}

// activeRecord returns the live record of a group that a leader contacted last, or nil if there is
// none. A group has two live records while the arbitrator's replica is being replaced.
func activeRecord(replicas map[id.Replica]*replica) (last *replica) {
	for _, rep := range replicas {
		if !rep.Retired && (last == nil || rep.talk.leader > last.talk.leader) {
			last = rep
		}
	}
	return last
}
