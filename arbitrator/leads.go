package arbitrator

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// talk is when this process last heard what about the lead of a group, by the
// clock of Step; zero: not yet. It is for status screens: no vote depends on it,
// and it is not stored.
//
// No message says whether the data hosts agree. But heartbeats come only while the
// feed is not shut (R9): a data host is away then, or catches up. What a leader
// says without them is a pulse, of a group in sync (R19).
type talk struct {
	leader time.Duration // the leader of the record's term spoke last
	needs  time.Duration // ... and its feed was not shut
	// A vote was asked for again and again, from then to then, and no leader has
	// spoken since.
	seekFrom, seekTo time.Duration
}

const (
	// beatsWithin is longer than leaders that need this vote are ever silent: they
	// send a heartbeat every 50 ms, or more often.
	beatsWithin = time.Second
	// seekWithin is longer than a host takes to ask again for a vote that it did not
	// get: twice as long as its cluster bears the silence of a leader, or more.
	seekWithin, seekElections = 3 * time.Second, 3
	// pulseWithin is how old the word of a leader may be when not all hosts are
	// connected: another one might lead by now and have no way to say so. Two
	// pulses (R19).
	pulseWithin = 10 * time.Second
	// aliveWithin is longer than a host that is well is ever silent: it asks every
	// few seconds whether this arbitrator is there.
	aliveWithin = 15 * time.Second
)

// heard notes a word of the leader. needs: its feed is not shut.
func (t *talk) heard(now time.Duration, needs bool) {
	if t.leader, t.seekFrom, t.seekTo = now, 0, 0; needs {
		t.needs = now
	}
}

// again is how long who did not get a vote takes at most to ask again.
func (m *Machine) again(c id.Cluster) time.Duration {
	return max(seekWithin, seekElections*m.electionOf(c))
}

// sought notes that a candidate asks for a vote, as it would within again.
func (t *talk) sought(now, again time.Duration) {
	if t.seekFrom == 0 || now-t.seekTo > again {
		t.seekFrom = now
	}
	t.seekTo = now
}

// DataStatus counts the groups of a cluster in which the arbitrator votes, by what
// their leaders let it know. The rest of Groups is not known.
type DataStatus struct {
	Groups     int `json:"groups"`
	Sync       int `json:"sync"`       // the data hosts agree without the arbitrator
	Async      int `json:"async"`      // one of them is away, or catches up
	Leaderless int `json:"leaderless"` // votes are asked for, and nobody wins
}

// sight is what the shell knows of a cluster at one moment.
type sight struct {
	now       time.Duration // as in Step
	heard     time.Duration // the last frame of any host; zero: none yet
	connected map[id.UUID]bool
	all       bool          // all hosts of the cluster are connected
	again     time.Duration // Machine.again; leads fills it in
}

// leads says how the groups of a cluster are, and how many of them each host leads.
func (m *Machine) leads(c id.Cluster, s *sight) (d DataStatus, by map[id.UUID]int) {
	by = make(map[id.UUID]int)
	cl := m.clusters[c]
	if cl == nil {
		return d, by
	}
	s.again = m.again(c)
	for _, replicas := range cl.groups {
		rep := spokenTo(replicas)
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

// standing is how a group is, as far as the arbitrator can tell.
type standing uint8

const (
	standsUnknown standing = iota
	standsLeaderless
	standsAsync
	standsInSync
)

func (r *replica) standing(s *sight) standing {
	switch t := &r.talk; {
	case r.Tainted, s.heard == 0, s.now-s.heard > aliveWithin:
		return standsUnknown
	case t.seekTo-t.seekFrom > beatsWithin && s.now-t.seekTo < s.again:
		return standsLeaderless
	case t.leader == 0 || !s.connected[r.leaseFrom]:
		return standsUnknown
	case t.needs > 0 && s.heard-t.needs < beatsWithin:
		return standsAsync // also when its heartbeats have ended, until a host speaks without them
	case !s.all && s.now-t.leader > pulseWithin:
		return standsUnknown
	}
	return standsInSync
}

// spokenTo returns the record of a group that its leader spoke to last: while the
// group gives the arbitrator a new membership there are two. Nil: none is live.
func spokenTo(replicas map[id.Replica]*replica) (last *replica) {
	for _, rep := range replicas {
		if !rep.Retired && (last == nil || rep.talk.leader > last.talk.leader) {
			last = rep
		}
	}
	return last
}
