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
// space is low or the entries are damaged, all but the checkpoint give way.
//
// The decision has two stages. Once a second, the leader computes an index that suits all members
// (compactLimit) and sends it to them. Each replica then lowers that index to what it needs itself
// (compactTo). For example, if the slowest member has entry 900, the leader allows 900. A replica
// with a checkpoint at 800 and a pipe that has read up to 700 drops the entries up to 700.

// retention determines how far a replica may compact its log.
//
// Invariant: an entry is retained until a local checkpoint covers it, and until either the leader,
// which tracks the other members' progress, allows its removal, disk space runs low, or its segment is damaged.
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
	m.dropEntries(g, m.retentionPinLimit(g, m.snapshotPinLimit(g, min(g.retention.checkpoint, g.applied, allowed))))
}

// compactDamaged drops the checkpointed entries in damaged segments, even if they are pinned. A replica that
// needed them receives a snapshot, and a pipe reads them from another member or resyncs.
func (m *Machine) compactDamaged(g *group) {
	m.dropEntries(g, min(g.retention.checkpoint, g.applied, m.reader.DamagedIndex(g.id)))
}

// dropEntries compacts the log up to the index to.
func (m *Machine) dropEntries(g *group, to id.Index) {
	if to <= g.log.start.Index {
		return
	}
	m.reportOvertaken(g, to)
	g.log.compact(to)
	m.unpinCompacted(g)
	g.writes.compactTo = to
	m.writeLazily(g)
}

// reportOvertaken logs the members that can catch up from the log of a leader now, but not after it is
// compacted up to the index to.
func (m *Machine) reportOvertaken(g *group, to id.Index) {
	if !g.leading() {
		return
	}
	for _, r := range g.conf.dataMembers() {
		if match := g.match(r); r != g.self && g.log.start.Index <= match && match < to {
			m.out.report(g.id, false, "WAL retained for a replica was truncated: it will receive a snapshot", "replica", r)
		}
	}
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

// compactLimit returns the index up to which a leader allows compaction:
//
//  1. It starts with the last committed entry that every data member has.
//  2. It raises that index if more than KeepForReplicaBytes of log would remain, so that an offline
//     member cannot fill the disk. That member will need a snapshot.
//  3. It lowers the index again for members that are receiving a snapshot or catching up after one.
func (m *Machine) compactLimit(g *group) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		to = min(to, g.match(r))
	}
	sizeLimit := m.reader.CompactableIndex(g.id, m.conf.KeepForReplicaBytes)
	return m.snapshotPinLimit(g, min(max(to, sizeLimit), g.commitSeen, m.catchUpLimit(g, sizeLimit)))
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

// catchUpLimit returns the highest compaction index that lets members catch up after a snapshot,
// and updates g.catchingUp. sizeLimit is the index that would leave KeepForReplicaBytes of log.
// More than that may be written during a snapshot transfer, so with sizeLimit alone a member could
// need one snapshot after another.
func (m *Machine) catchUpLimit(g *group, sizeLimit id.Index) id.Index {
	to := g.commitSeen
	for _, r := range g.conf.dataMembers() {
		best, offered := g.catchingUp[r]
		match := min(g.match(r), g.commitSeen)

		// If r has not responded to this new leader yet, it may be installing a snapshot from the
		// previous leader, at an unknown index. Keep the whole log for now.
		if match == 0 && !m.lowOnDisk() && m.now-g.leaderSince < m.conf.CatchUpTimeout {
			to = min(to, g.log.start.Index)
		}

		// Skip r if it was offered no snapshot, or has not installed it yet. During the transfer, a
		// snapshotPin retains the log.
		if !offered || match < g.log.start.Index {
			continue
		}

		if lag := g.commitSeen - match; lag < best.lag {
			best = catchUp{lag: lag, since: m.now}
			g.catchingUp[r] = best
		}

		caughtUp := match >= max(sizeLimit, g.commitBefore) // commitBefore is the commit index of a second ago
		lagStoppedShrinking := m.now-best.since >= m.conf.CatchUpTimeout
		if caughtUp || m.lowOnDisk() || lagStoppedShrinking {
			delete(g.catchingUp, r)
			continue
		}
		to = min(to, match)
	}
	return to
}

// retentionPin keeps log entries that pipes have yet to send. Every replica maintains its own,
// regardless of leadership.
//
// Invariant (P6): a pinned entry is dropped only if retaining it would exceed the budget, if
// disk space is low, if its segment is damaged, or if a snapshot replaces the whole log.
type retentionPin struct {
	after       id.Index // later entries are pinned; zero: nothing is pinned
	budgetBytes uint64   // zero: there is no bound
}

// retentionPinLimit lowers the compaction index to, so that the entries pinned for pipes are kept.
// If disk space is low or those entries exceed the pin's budget, it gives up as few of the oldest
// as necessary, and logs that the first time.
func (m *Machine) retentionPinLimit(g *group, to id.Index) id.Index {
	pin := g.retention.pin
	keepAfter := max(pin.after, g.log.start.Index)
	if pin.after == 0 || to <= keepAfter {
		return to
	}

	if m.lowOnDisk() {
		keepAfter = min(to, max(keepAfter, m.reader.CompactableIndex(g.id, m.tight.KeepBytes)))
	}
	fits := func(n int) bool { return m.reader.Pinned(g.id, keepAfter+id.Index(n)) <= pin.budgetBytes }
	if pin.budgetBytes > 0 && !fits(0) { // drop only the excess: faster readers may use the rest
		keepAfter += id.Index(sort.Search(int(to-keepAfter), fits))
	}

	if g.log.start.Index <= pin.after && pin.after < keepAfter {
		m.out.report(g.id, false, "WAL retained for pipes was truncated: pipes that still need it will resync",
			"retained_after", pin.after, "budget_bytes", pin.budgetBytes, "low_disk_space", m.lowOnDisk())
	}
	return keepAfter
}
