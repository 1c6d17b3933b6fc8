package core

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// This file detects a host that cannot apply entries although its WAL syncs, as when the storage of its row files hangs (R43 in
// docs/internals/quorum.md). It runs inside Machine.Step, which owns all its state.
//
// A long entry looks the same from within, but it is long on every host. So a host that has needed long for an entry announces a
// damaged disk until slowFactor times that time has passed. A leader that is still not done by then hands over, and two
// hosts that are both stuck prefer neither.

const (
	// longApply is the time for one entry that makes a host busy. A leader is stuck after slowFactor times as long.
	longApply = maxApplyDelay / slowFactor
	// maxBusyFor bounds how long a host stays busy after a long entry, and so how long an entry can excuse another host.
	maxBusyFor = time.Minute
)

// applyWatch holds how long the state machines of this host take for their entries.
type applyWatch struct {
	delay     time.Duration // the longest applyDelay at the last tick
	busyUntil time.Duration
}

// applyDelay returns how long the state machine has had an entry to apply without finishing one.
func (g *group) applyDelay(now time.Duration) time.Duration {
	if g.fault != nil || len(g.batches) == 0 || g.installingSnapshot() {
		return 0
	}
	return now - max(g.batches[0].since, g.appliedAt)
}

// watchApply runs on each tick.
func (m *Machine) watchApply() {
	w := &m.applying
	w.delay = 0
	for _, g := range m.sorted() {
		w.delay = max(w.delay, g.applyDelay(m.now))
	}
	if w.delay > longApply {
		w.busyUntil = max(w.busyUntil, m.now+min((slowFactor-1)*w.delay, maxBusyFor))
	}
}

func (m *Machine) isStuck() bool { return m.applying.delay > maxApplyDelay }

// announcedCondition returns diskCondition as the other hosts must see it.
func (m *Machine) announcedCondition() peer.DiskCondition {
	if m.now < m.applying.busyUntil {
		return max(m.diskCondition(), peer.DiskDamaged)
	}
	return m.diskCondition()
}

// ApplyStuck returns how long this host has applied no entry of some group, or zero while a long entry may explain that.
func (m *Machine) ApplyStuck() time.Duration {
	if !m.isStuck() {
		return 0
	}
	for _, l := range m.peers {
		if m.now-l.stateAt <= hostStateTTL && l.stateAt > 0 && l.state.Disk < peer.DiskDamaged {
			return m.applying.delay
		}
	}
	if m.applying.delay > maxBusyFor {
		return m.applying.delay
	}
	return 0
}
