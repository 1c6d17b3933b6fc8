package core

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file judges this host's disk, and informs the other hosts. A disk that still completes syncs
// may be much slower than another host's (R51 in docs/internals/quorum.md), damaged, or too full for
// rows (R52). preference.go moves leadership accordingly. The Machine owns all the state.
//
// A sync says nothing about the disk while this host loads it with work of its own, or waits for a CPU. So a host with
// background work interrupts it before it blames its disk, and the lateness of its ticks is deducted from its syncs.
//
// Commits wait for a slow disk, because a second copy is worth more than a low latency.

const (
	minSlowSync    = 50 * time.Millisecond // a faster sync is never slow
	slowFactor     = 4                     // relative to the sync time of another host
	slowCooldown   = 30 * time.Second      // a disk counts as slow for this long after it was slow or hung
	syncPercentile = 90
	speedSeconds   = 15
	maxSyncSamples = 128             // the newest of each second
	hostStateTTL   = 3 * time.Second // allows for two lost messages

	// maxLull lets the disk finish what the work has left in the page cache, and still gives a verdict within a minute.
	maxLull = 30 * time.Second
	// goodSeconds is the number of consecutive fast seconds that end a lull.
	goodSeconds = 3
	// wakeUps is how often a sync waits for a CPU: in the writer before and after the call, in the kernel, and in the Machine.
	wakeUps = 4
)

// Withdraw is the event that lists, in ascending order, the groups that must continue without this
// host because its disk is too full for rows (R52). It replaces the previous list. A withdrawn
// follower still votes, but accepts no entries and answers no heartbeats.
type Withdraw struct{ Groups []id.Group }

// DiskDamaged is the event that reports whether this host has data that it cannot read.
type DiskDamaged struct{ Damaged bool }

// OwnWork is the event that reports background work of this host on its disk, such as a compaction.
type OwnWork struct{}

func (OwnWork) event()     {}
func (Withdraw) event()    {}
func (DiskDamaged) event() {}

// diskSpeed measures this host's disk. Each second is summarized by a high percentile of its syncs,
// so that fast syncs cannot hide slow ones. The median of the last speedSeconds then ignores a
// single stall or a short burst of work.
type diskSpeed struct {
	syncs     [maxSyncSamples]time.Duration // of the current second; a ring
	count     int                           // syncs in the current second
	seconds   [speedSeconds]time.Duration   // the newest first
	slowUntil time.Duration                 // the disk counts as slow until then

	workUntil time.Duration // until then, seconds includes one with background work
	lullUntil time.Duration // zero unless that work is interrupted

	tickedAt time.Duration
	ticks    int           // in the current second
	lateness time.Duration // their sum
}

// observeTick records how late a tick is.
func (s *diskSpeed) observeTick(now, interval time.Duration) {
	if s.tickedAt > 0 {
		s.lateness += max(now-s.tickedAt-interval, 0)
		s.ticks++
	}
	s.tickedAt = now
}

// observe records the duration of a sync.
func (s *diskSpeed) observe(took time.Duration) {
	s.syncs[s.count%len(s.syncs)] = took
	s.count++
}

// endSecond summarizes the current second, unless it had no sync.
func (s *diskSpeed) endSecond() {
	cpuWait := wakeUps * s.lateness / time.Duration(max(s.ticks, 1))
	s.ticks, s.lateness = 0, 0
	if s.count == 0 {
		return
	}
	copy(s.seconds[1:], s.seconds[:])
	s.seconds[0] = percentile(s.syncs[:min(s.count, len(s.syncs))], syncPercentile)
	if s.seconds[0] > minSlowSync {
		s.seconds[0] = max(s.seconds[0]-cpuWait, minSlowSync)
	}
	s.count = 0
}

// bounds returns the lower and the higher of the median and the last second. A host judges itself by
// the lower and announces the higher, so that disks which change together never appear to differ.
func (s *diskSpeed) bounds() (low, high time.Duration) {
	median := percentile(s.seconds[:], 50)
	return min(median, s.seconds[0]), max(median, s.seconds[0])
}

func percentile(samples []time.Duration, percent int) time.Duration {
	return slices.Sorted(slices.Values(samples))[len(samples)*percent/100]
}

// DiskSlow reports whether this host's disk counts as slow (R51).
func (m *Machine) DiskSlow() bool { return m.now < m.speed.slowUntil }

// withdrawnFrom reports whether the last Withdraw lists g.
func (m *Machine) withdrawnFrom(g *group) bool {
	_, found := slices.BinarySearch(m.withdrawn, g.id)
	return found
}

// diskCondition returns the worst condition that applies to this host's disk.
func (m *Machine) diskCondition() peer.DiskCondition {
	switch {
	case m.full:
		return peer.DiskFull
	case len(m.withdrawn) > 0:
		return peer.DiskNoRows
	case m.damaged, m.isStuck():
		return peer.DiskDamaged
	case m.DiskSlow():
		return peer.DiskSlow
	}
	return peer.DiskGood
}

// WantsLull reports whether this host must interrupt its background work.
func (m *Machine) WantsLull() bool { return m.speed.lullUntil != 0 }

// compareDisks runs once a second, and decides whether this host's disk is slow.
func (m *Machine) compareDisks() {
	s := &m.speed
	s.endSecond()
	own, _ := s.bounds()

	if m.WantsLull() {
		if !m.isSlower(slices.Max(s.seconds[:goodSeconds])) { // the work was the cause, so its seconds are no evidence
			s.lullUntil = 0
			for i := range s.seconds {
				s.seconds[i] = s.seconds[0]
			}
			return
		}
		if m.now < s.lullUntil {
			return
		}
		own = percentile(s.seconds[:], 50) // one fast second at the end must not begin another lull
	}

	// A host that catches up writes more than the others. One that is already slow may lag as a result.
	isExcused := !m.DiskSlow() && slices.ContainsFunc(m.sorted(), (*group).lags)
	switch {
	case isExcused || !m.isSlower(own):
		s.lullUntil = 0
	case m.now < s.workUntil && !m.DiskSlow() && !m.WantsLull():
		s.lullUntil = m.now + maxLull
	default:
		s.lullUntil, s.slowUntil = 0, m.now+slowCooldown
	}
}

// isSlower reports whether a sync time is slow beside that of another host.
func (m *Machine) isSlower(own time.Duration) bool {
	for _, l := range m.peers {
		other := l.hostState(m.now)
		storesRows := other.Disk < peer.DiskNoRows // otherwise it writes far less than this host
		if own > minSlowSync && storesRows && other.SyncTime > 0 && own > slowFactor*other.SyncTime {
			return true
		}
	}
	return false
}

// lags reports whether this replica is catching up, from the log or from a snapshot.
func (g *group) lags() bool {
	return g.fault == nil && (g.log.durable < g.commitBefore || g.inbound.state != inboundNone)
}

// announceState runs on each tick. It sends this host's state to the others once a second, and after a change.
func (m *Machine) announceState() {
	state := peer.HostState{Disk: m.announcedCondition(), Ahead: m.isAhead(), SyncTime: m.state.SyncTime}
	if state == m.state && m.now < m.secondAt {
		return
	}
	_, state.SyncTime = m.speed.bounds()
	m.state = state
	for _, u := range m.probed {
		if l := m.peer(u); l.connected && !l.probe.arbitrator {
			m.out.send(u, peer.Beats, peer.Message{Kind: peer.KindHostState, State: state})
		}
	}
}

// hostState returns the state that another host has announced, or zero if that is out of date.
func (l *link) hostState(now time.Duration) (state peer.HostState) {
	if now-l.stateAt <= hostStateTTL {
		state = l.state
	}
	if now-l.hungAt < slowCooldown {
		state.Disk = max(state.Disk, peer.DiskSlow)
	}
	return state
}
