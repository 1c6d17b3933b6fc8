package core

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file is the leader's side of a snapshot transfer, inside Machine.Step. It builds offers,
// which notify a follower that it needs a snapshot, and grants the follower's request for one.
// It pins the log after each snapshot until the receiver has installed it. There is at most one
// pin per group and receiver, which is identified by the UUID of its data directory. The shell
// sends the data, and snapshot_receive.go has the other side. Rules such as R3 are in
// docs/internals/quorum.md.
//
// The Machine owns the pins (Machine.pins). It grants a request with a Capture effect, which tells
// the shell (package consensus) to take a snapshot of the group's state machine. guard makes a
// panic stop only that group. touch and drain collect the group's pending Raft output.
// A Dismiss effect tells the shell to close a snapshot that is no longer pinned.

// snapshotPin prevents log compaction above a snapshot that another host is reading, so that the entries
// after the snapshot can still be sent.
type snapshotPin struct {
	group *group
	by    id.UUID  // the receiver
	index id.Index // the last entry in the snapshot
}

// maxPins limits the snapshots that are served concurrently. Further requesters must retry.
const maxPins = 4

// Errors specific to snapshot transfers.
var (
	// ErrNotMember means that the requesting directory has no data replica of the group.
	ErrNotMember = errors.New("not a member of the group")
	// ErrNoSnapshot means that no suitable snapshot is available at the moment.
	ErrNoSnapshot = errors.New("no snapshot is available now")
	// ErrCompacted means that the log no longer continues from the snapshot, so a newer
	// snapshot is needed.
	ErrCompacted = errors.New("the WAL entries after the snapshot were compacted")
)

// withLogStart returns the wire form of a snapshot offer: etcd/raft's message, with the start
// of the sender's log in the otherwise unused Index and LogTerm fields. A follower that has that
// entry needs no snapshot.
func (g *group) withLogStart(msg *raftpb.Message) *raftpb.Message {
	index, term := uint64(g.log.start.Index), uint64(g.log.start.Term)
	return &raftpb.Message{
		Type: msg.Type, From: msg.From, To: msg.To, Term: msg.Term, Snapshot: msg.Snapshot,
		Index: &index, LogTerm: &term,
	}
}

// snapshotMeta describes the state machine's state once all entries passed to it are applied. It returns
// false during a snapshot installation, and while replay has not yet reached the configuration's
// index or the state machine's index at startup.
func (g *group) snapshotMeta() (SnapshotMeta, bool) {
	handed := g.applied
	if n := len(g.batches); n > 0 {
		handed = g.batches[n-1].last
	}
	if handed < max(g.conf.index, g.replayTo) || g.installingSnapshot() {
		return SnapshotMeta{}, false
	}

	term, err := g.log.term(handed)
	if err != nil {
		return SnapshotMeta{}, false
	}
	return SnapshotMeta{Index: handed, Term: term, Record: g.conf.encode(nil)}, true
}

// raftSnapshot implements raft.Storage.Snapshot. It returns a position and a configuration,
// never data (R3).
func (g *group) raftSnapshot() (*raftpb.Snapshot, error) {
	meta, ok := g.snapshotMeta()
	if !ok {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	index, term := uint64(meta.Index), uint64(meta.Term)
	return &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: g.conf.state}}, nil
}

// requestSnapshot handles a snapshot request: it pins the log and emits Capture, or refuses.
func (m *Machine) requestSnapshot(e RequestSnapshot) {
	g := m.groups[e.Group]
	var meta SnapshotMeta
	err := ErrNoGroup // also the result if checkSnapshotRequest panics
	if g != nil {
		m.guard(g, func() { meta, err = m.checkSnapshotRequest(g, e) })
	}
	if err != nil {
		m.out.refuse(e.Ticket, err)
		return
	}

	m.pins = slices.DeleteFunc(m.pins, func(p snapshotPin) bool { return p.group == g && p.by == e.For })
	m.pins = append(m.pins, snapshotPin{group: g, by: e.For, index: meta.Index})
	m.out.applies = append(m.out.applies, Capture{Group: g.id, Ticket: e.Ticket, For: e.For, Base: e.Base, Meta: meta})
}

// checkSnapshotRequest returns the snapshot that e.For may read. The leader need not have committed
// an entry in its term, because it may be unable to until the requesting replica has caught up.
func (m *Machine) checkSnapshotRequest(g *group, e RequestSnapshot) (SnapshotMeta, error) {
	switch {
	case g.fault != nil:
		return SnapshotMeta{}, fmt.Errorf("%w: %w", ErrStopped, g.fault)
	case !g.leading():
		return SnapshotMeta{}, g.notLeader()
	case !g.hasReplicaAt(e.For):
		return SnapshotMeta{}, ErrNotMember
	}

	m.touch(g)
	m.drain(g)
	meta, ok := g.snapshotMeta()
	if !ok || meta.Index <= e.Above {
		return SnapshotMeta{}, ErrNoSnapshot
	}

	others := 0
	for _, p := range m.pins {
		if p.group != g || p.by != e.For {
			others++
		}
	}
	if others >= maxPins {
		return SnapshotMeta{}, fmt.Errorf("%w: %d other snapshots are in progress", ErrNoSnapshot, others)
	}
	return meta, nil
}

// hasReplicaAt reports whether directory u has a data member of g.
func (g *group) hasReplicaAt(u id.UUID) bool {
	return slices.ContainsFunc(g.conf.dataMembers(), func(r id.Replica) bool { return g.conf.members[r].UUID == u })
}

// unpinSnapshot removes the pin of one snapshot.
func (m *Machine) unpinSnapshot(g *group, e Release) {
	m.pins = slices.DeleteFunc(m.pins, func(p snapshotPin) bool { return p.group == g && p.by == e.For && p.index == e.Index })
}

// unpinAll removes all snapshot pins of g.
func (m *Machine) unpinAll(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p snapshotPin) bool { return p.group == g })
}

// unpinDone dismisses the snapshots whose receivers replicate from the log again. Only the leader's
// progress shows that a snapshot was installed successfully.
func (m *Machine) unpinDone(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p snapshotPin) bool {
		done := p.group == g && slices.ContainsFunc(g.conf.dataMembers(), func(r id.Replica) bool {
			return g.conf.members[r].UUID == p.by && g.match(r) >= p.index
		})
		if done {
			m.out.responses = append(m.out.responses, Dismiss{Group: g.id, For: p.by, Index: p.index})
		}
		return done
	})
}

// unpinCompacted dismisses the snapshots from which the log of g no longer continues.
func (m *Machine) unpinCompacted(g *group) {
	m.pins = slices.DeleteFunc(m.pins, func(p snapshotPin) bool {
		gone := p.group == g && p.index < g.log.start.Index
		if gone {
			m.out.responses = append(m.out.responses, Dismiss{Group: g.id, For: p.by, Index: p.index, Err: ErrCompacted})
		}
		return gone
	})
}

// snapshotPinLimit returns the compaction index to, or the oldest snapshot pin of g if that is lower. When
// disk space is low, pins are ignored, and their receivers must start again.
func (m *Machine) snapshotPinLimit(g *group, to id.Index) id.Index {
	if m.lowOnDisk() {
		return to
	}
	for _, p := range m.pins {
		if p.group == g {
			to = min(to, p.index)
		}
	}
	return to
}

// repeatOffers makes etcd/raft probe the members that were offered a snapshot. It would otherwise
// wait for an acknowledgement indefinitely, although the offer, its outcome or the acknowledgement
// may have been lost (R3).
func (m *Machine) repeatOffers(g *group) {
	for _, r := range g.conf.dataMembers() {
		if g.progress[r].State == tracker.StateSnapshot {
			g.node.ReportSnapshot(uint64(r), raft.SnapshotFailure)
			m.touch(g)
		}
	}
}
