package core

import (
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file decides, inside Step, how far a group's log is compacted. Four things hold entries
// back: the local checkpoint, members that lag or catch up after a snapshot, snapshots that are
// being sent (snapshot_send.go), and the pin for pipes (P6 in docs/internals/pipes.md). When disk
// space is low, all but the checkpoint give way.

// retention determines how far a replica may compact its log.
//
// Invariant: an entry is retained until a local checkpoint covers it, and until either the leader,
// which tracks the other members' progress, allows its removal or disk space runs low.
type retention struct {
	checkpoint id.Index // the state is durable up to this index; may be ahead of a replay
	allowed    id.Index // the leader allows compaction up to this index (KindCompact)
	pin        retentionPin
}

// checkpointed records that the state machine is durable up to i. The index is written immediately,
// because the state machine waits for it before its next checkpoint. A replay therefore never
// starts before the second-to-last checkpoint.
func (m *Machine) checkpointed(g *group, i id.Index) {
	if i <= g.retention.checkpoint {
		return
	}
	if commit := g.commit(); i > commit {
		panic(fmt.Sprintf("checkpoint at entry %d is beyond commit index %d", i, commit))
	}
	g.retention.checkpoint = i
	m.write(g, wal.Op{Checkpoint: i})
	m.compact(g)
}

// compact drops the log entries that are checkpointed, applied, released by the leader and not
// pinned.
func (m *Machine) compact(g *group) { m.compactTo(g, g.retention.allowed) }

// compactTo compacts the log as far towards allowed as the checkpoint, the applied index and the
// pins permit. The WAL records the compaction with the next Write.
func (m *Machine) compactTo(g *group, allowed id.Index) {
	to := m.retentionPinLimit(g, m.snapshotPinLimit(g, min(g.retention.checkpoint, g.applied, allowed)))
	if to <= g.log.start.Index {
		return
	}
	g.log.compact(to)
	m.unpinCompacted(g)
	g.writes.compactTo = to
	m.writeLazily(g)
}

// lowOnDisk reports whether freeing disk space takes priority over lagging readers.
func (m *Machine) lowOnDisk() bool { return m.full || m.tight.KeepBytes > 0 }

// compactForSpace compacts the log to DiskTight.KeepBytes when disk space is low, on leaders and followers
// alike. A replica that needed the dropped entries receives a snapshot.
func (m *Machine) compactForSpace(g *group) {
	if m.tight.KeepBytes > 0 {
		m.compactTo(g, m.reader.CompactableIndex(g.id, m.tight.KeepBytes))
	}
}

// compactLimit returns the index up to which a leader allows compaction: the entries that every data
// member has, and any others beyond KeepForReplicaBytes, unless a snapshot's receiver needs them.
func (m *Machine) compactLimit(g *group) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		to = min(to, g.match(r))
	}
	compactable := m.reader.CompactableIndex(g.id, m.conf.KeepForReplicaBytes)
	return m.snapshotPinLimit(g, min(max(to, compactable), g.commitSeen, m.catchUpLimit(g, compactable)))
}

// catchUp tracks a member that catches up after a snapshot.
type catchUp struct {
	lag   id.Index      // its smallest lag so far, in entries
	since time.Duration // when it reached that lag
}

// trackCatchUp records that r was offered a snapshot.
func (g *group) trackCatchUp(r id.Replica) {
	if _, known := g.catchingUp[r]; g.leading() && !known {
		g.catchingUp[r] = catchUp{lag: math.MaxUint64}
	}
}

// catchUpLimit returns the highest compaction index that lets members catch up after a snapshot.
// compactable is the limit for an absent replica. More than that may be written during a snapshot
// transfer, and without these entries the member would need one snapshot after another.
//
// A new leader has no record of snapshots served by its predecessor. At first it therefore retains
// all entries that such a snapshot may need.
func (m *Machine) catchUpLimit(g *group, compactable id.Index) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		b, known := g.catchingUp[r]
		match := min(g.match(r), g.commitSeen)
		if match == 0 && !m.lowOnDisk() && m.now-g.leaderSince < m.conf.CatchUpTimeout { // no acknowledgement yet
			to = min(to, g.log.start.Index)
		}
		if !known || match < g.log.start.Index { // a snapshot served by this host has a pin
			continue
		}
		if lag := g.commitSeen - match; lag < b.lag {
			b = catchUp{lag: lag, since: m.now}
			g.catchingUp[r] = b
		}
		// Stop retaining the log for r if it has caught up, space is low, or its lag has stopped
		// shrinking.
		if match >= max(compactable, g.commitBefore) || m.lowOnDisk() || m.now-b.since >= m.conf.CatchUpTimeout {
			delete(g.catchingUp, r)
			continue
		}
		to = min(to, match)
	}
	return to
}

// retentionPin keeps log entries for readers outside the group. Every replica maintains its own,
// regardless of leadership.
//
// Invariant (P6): an entry above after is dropped only if retaining it would exceed the budget, if
// disk space is low, or if a snapshot replaces the whole log.
type retentionPin struct {
	after       id.Index // zero: nothing is pinned
	budgetBytes uint64   // zero: there is no bound
}

// retentionPinLimit returns the compaction index to, lowered as far as the retention pin of g requires.
func (m *Machine) retentionPinLimit(g *group, to id.Index) id.Index {
	pin := g.retention.pin
	from := max(pin.after, g.log.start.Index)
	if pin.after == 0 || to <= from {
		return to
	}
	if m.lowOnDisk() {
		from = min(to, max(from, m.reader.CompactableIndex(g.id, m.tight.KeepBytes)))
	}
	fits := func(n int) bool { return m.reader.Pinned(g.id, from+id.Index(n)) <= pin.budgetBytes }
	if pin.budgetBytes > 0 && !fits(0) { // drop only the excess: faster readers may use the rest
		from += id.Index(sort.Search(int(to-from), fits))
	}
	if g.log.start.Index <= pin.after && pin.after < from {
		m.out.report(g.id, false, "WAL retained for pipes was truncated: pipes that still need it will resync",
			"retained_after", pin.after, "budget_bytes", pin.budgetBytes, "low_disk_space", m.lowOnDisk())
	}
	return from
}
