package core

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file is the receiver's side of a snapshot transfer, inside Step. It decides when to fetch
// and install a snapshot; the shell moves the data. See docs/internals/snapshots.md, and
// docs/internals/quorum.md for rules such as R3. "The library" is etcd's raft package.

// inbound is the state of a snapshot that this replica receives because its leader has compacted
// the entries that it needs.
//
//	state        meaning                                     advances when
//	none         no transfer                                 the leader offers a needed snapshot
//	fetching     the shell downloads it (a Fetch effect)     it is complete, durable and verified
//	fetched      it is stored beside the current state       the leader of this term has offered
//	                                                         one, and no entry is being applied
//	recorded     a WAL Write restarts the log after it       that Write is durable
//	installing   the state machine switches to it            that is done; the state is none again
//
// The states fetching and fetched return to none if the transfer fails or the leader compacts its
// log beyond the snapshot. The latter also does so if the replica has caught up from the log.
//
// A process that exits before the recorded state restarts in none. The next Fetch reuses the data
// on disk, and completes immediately if the snapshot is whole.
//
// A leader that cannot send entries offers a snapshot once a second, until the follower replicates
// from the log again. The offer is a small message without data and may be lost or duplicated. A
// replica that needs no snapshot responds with its log position, which recovers from a lost
// acknowledgement.
//
// In the recorded state, one Write restarts the log after the snapshot. It sets the log start, hard
// state, members and checkpoint together. A crash before it is durable leaves the old state and
// log; a later crash leaves the snapshot and the new log. The snapshot is acknowledged only after
// that Write is durable (R3, R4). Vote and term are preserved.
type inbound struct {
	state    inboundState
	attempt  uint64          // number of the current Fetch; results of other attempts are ignored
	meta     SnapshotMeta    // while fetching, at most Index is set; complete once fetched
	conf     configuration   // members at the snapshot, decoded from meta.Record
	offer    *raftpb.Message // the newest offer, or nil
	offerBy  id.UUID         // the host that sent offer
	rejected id.Index        // snapshots up to this index are unusable
	failures int             // consecutive failures, not counting lost connections
	retryAt  time.Duration   // end of the backoff after a failure
}

type inboundState uint8

const (
	inboundNone inboundState = iota
	inboundFetching
	inboundFetched
	inboundRecorded
	inboundInstalling
)

// MaxFetches is the number of snapshots that a host receives concurrently, not counting the
// mnode's. Other groups wait for a later offer.
const MaxFetches = 2

const (
	minFetchBackoff = time.Second      // initial backoff; doubles with each consecutive failure
	maxFetchBackoff = 30 * time.Second // shorter than the time that the sender keeps a snapshot open
)

// A SnapshotMeta identifies a snapshot: a log position and the configuration in force there. It
// originates in a Capture effect. A state machine must store a received SnapshotMeta unchanged.
type SnapshotMeta struct {
	Index id.Index // of the last entry that was handed to the state machine
	Term  id.Term  // of that entry
	// Record is the encoded configuration. It is opaque outside this package.
	Record []byte
}

// A SnapshotBase describes the state that the receiver of a snapshot has, so that the snapshot can omit it.
// Only state machines interpret its bytes. It is empty if the snapshot must be complete.
type SnapshotBase string

// Check validates a SnapshotMeta received from another host.
func (s SnapshotMeta) Check() error {
	if _, err := decodeConf(s.Record); err != nil {
		return err
	}
	if s.Index == 0 || s.Term == 0 {
		return fmt.Errorf("invalid snapshot position: entry %d of term %d", s.Index, s.Term)
	}
	return nil
}

// handleOffer handles a leader's offer of a snapshot. If a fetched snapshot is still needed, it is
// accepted once no entries are being applied. Otherwise, a replica whose log reaches the start of
// the leader's log responds with its position, and any other follower of that leader starts a
// fetch.
func (m *Machine) handleOffer(g *group, from id.UUID, msg *raftpb.Message) {
	m.drain(g) // bring g.log up to date with the library
	logStart := wal.Position{Index: id.Index(msg.GetIndex()), Term: id.Term(msg.GetLogTerm())}
	g.inbound.offer, g.inbound.offerBy = msg, from

	if m.abortIfOutdated(g, msg, logStart) {
		return
	}

	if in := &g.inbound; in.state == inboundFetched {
		switch {
		case in.meta.Index <= g.commit():
			m.out.report(g.id, false, "snapshot not needed: replica caught up from the WAL", "index", in.meta.Index)
			*in = inbound{}
		case len(g.batches) == 0:
			m.acceptSnapshot(g, msg)
			return
		}
	}

	if g.holds(logStart) {
		m.stepSnapshot(g, msg, logStart, g.conf.state)
		return
	}

	if g.role == raft.StateFollower && g.leader == id.Replica(msg.GetFrom()) && uint64(g.raftTerm()) == msg.GetTerm() {
		m.fetch(g, from, msg)
	}
}

// abortIfOutdated aborts the inbound snapshot if it ends before the leader's log begins, and reports
// whether it did. Such a snapshot would have to be followed by another immediately. This happens
// after a leader change, or when the leader was low on disk space.
func (m *Machine) abortIfOutdated(g *group, offer *raftpb.Message, logStart wal.Position) bool {
	in := &g.inbound
	if in.meta.Index == 0 || in.meta.Index >= logStart.Index || offer.GetTerm() < uint64(g.raftTerm()) {
		return false
	}

	switch in.state {
	case inboundFetching:
		m.out.responses = append(m.out.responses, AbortFetch{Group: g.id})
	case inboundFetched:
		m.out.report(g.id, false, "snapshot discarded", "index", in.meta.Index, "err", ErrCompacted)
		m.abortWithBackoff(in)
	default:
		return false
	}
	return true
}

// holds reports whether this replica's log has, or had, the entry at p.
func (g *group) holds(p wal.Position) bool {
	if p.Index <= g.commit() {
		return true
	}
	term, err := g.log.term(p.Index)
	return err == nil && term == p.Term
}

// stepSnapshot passes the leader's offer to the library with its position replaced by at. If at is
// the fetched snapshot, the library accepts it. If at is already in the log, the library responds
// with its position once its pending writes are durable.
func (m *Machine) stepSnapshot(g *group, msg *raftpb.Message, at wal.Position, conf *raftpb.ConfState) {
	index, term := uint64(at.Index), uint64(at.Term)
	_ = g.node.Step(&raftpb.Message{ // rejected if from an older term, as intended
		Type: msg.Type, From: msg.From, To: msg.To, Term: msg.Term,
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: conf}},
	})
	m.drain(g)
}

// fetch starts fetching a snapshot from the host that sent offer, unless MaxFetches
// are running. The mnode is exempt from the limit: its state is small, and the cluster could
// otherwise wait hours for its metadata behind the vgroups. It does nothing during another
// transfer for g, a backoff or a shutdown, or while the disk is full.
func (m *Machine) fetch(g *group, from id.UUID, offer *raftpb.Message) {
	if g.inbound.state != inboundNone || m.full || m.stopping || m.now < g.inbound.retryAt {
		return
	}
	if g.id != id.Mnode && m.vgroupFetches() >= MaxFetches {
		return
	}

	m.attempts++
	g.inbound.state, g.inbound.attempt = inboundFetching, m.attempts
	m.out.responses = append(m.out.responses, Fetch{
		Group: g.id, Attempt: m.attempts, From: from,
		Above: max(g.commit(), g.inbound.rejected), LogStart: id.Index(offer.GetIndex()), SameLog: g.sharesLog(offer),
	})
}

func (m *Machine) vgroupFetches() (n int) {
	for _, g := range m.groups {
		if g.id != id.Mnode && g.fault == nil && g.inbound.state == inboundFetching {
			n++
		}
	}
	return n
}

// opened records the index of the snapshot being fetched.
func (m *Machine) opened(g *group, e Opened) {
	if in := &g.inbound; in.state == inboundFetching && in.attempt == e.Attempt {
		in.meta.Index = e.Index
	}
}

// fetched handles the end of a Fetch.
func (m *Machine) fetched(g *group, e Fetched) {
	in := &g.inbound
	if in.state != inboundFetching || in.attempt != e.Attempt {
		return
	}

	if e.Disconnected {
		// The next offer proves that the link works again, and the transfer then resumes.
		// A growing backoff would only prolong the time without this replica (I9).
		*in = inbound{rejected: in.rejected, failures: in.failures, retryAt: m.now + minFetchBackoff}
		return
	}
	if e.Err != nil { // the shell has logged the error
		m.abortWithBackoff(in)
		return
	}

	conf, err := decodeConf(e.Meta.Record)
	if err == nil {
		err = conf.admits(g.self, m.self)
	}
	if err != nil {
		m.rejectSnapshot(g, e.Meta, err)
		return
	}

	in.conf = conf
	in.state, in.meta = inboundFetched, e.Meta
	// An offer from an older term is not replayed; the next offer decides whether the
	// snapshot is still needed.
	if in.offer != nil && in.offer.GetTerm() == uint64(g.raftTerm()) {
		m.handleOffer(g, in.offerBy, in.offer)
	}
}

// abortWithBackoff aborts the inbound snapshot. The first offer after a backoff starts another.
func (m *Machine) abortWithBackoff(in *inbound) {
	wait := rate.Backoff{Min: minFetchBackoff, Max: maxFetchBackoff}.Delay(in.failures)
	*in = inbound{rejected: in.rejected, failures: in.failures + 1, retryAt: m.now + wait}
}

// rejectSnapshot aborts an unusable snapshot and makes the next Fetch request a newer one.
func (m *Machine) rejectSnapshot(g *group, meta SnapshotMeta, err error) {
	m.out.report(g.id, true, "snapshot rejected", "err", err)
	g.inbound.rejected = meta.Index
	m.abortWithBackoff(&g.inbound)
}

// acceptSnapshot passes the fetched snapshot to the library in place of the one that the leader offered.
// The positions may differ: any committed and applied state is valid.
func (m *Machine) acceptSnapshot(g *group, msg *raftpb.Message) {
	in := &g.inbound
	m.stepSnapshot(g, msg, wal.Position{Index: in.meta.Index, Term: in.meta.Term}, in.conf.state)
	// If the library accepted the snapshot, stepSnapshot has advanced in.state.
	if in.state == inboundFetched && uint64(g.raftTerm()) == msg.GetTerm() {
		m.rejectSnapshot(g, in.meta, errSnapshotMismatch)
	}
}

var errSnapshotMismatch = errors.New("the snapshot does not match this replica's WAL")

// restartLogAtSnapshot restarts the log after the fetched snapshot, in one Write. It runs when
// the library has accepted the snapshot (ready.go).
func (m *Machine) restartLogAtSnapshot(g *group, hard wal.HardState, s *raftpb.Snapshot) {
	in := &g.inbound
	at := wal.Position{Index: id.Index(s.GetMetadata().GetIndex()), Term: id.Term(s.GetMetadata().GetTerm())}
	if in.state != inboundFetched || at.Index != in.meta.Index || at.Index <= g.applied {
		panic(fmt.Sprintf("Raft snapshot at entry %d, downloaded snapshot at %d (state %d), applied %d",
			at.Index, in.meta.Index, in.state, g.applied))
	}

	in.state = inboundRecorded
	g.reconfigure(in.conf.index, in.conf.list(), in.conf.state)
	m.markWitnessLinks(g)

	m.write(g, wal.Op{Start: &at, Hard: &hard, Meta: g.record(), Checkpoint: at.Index})
	g.log.restart(g.writes.seq, at)
	g.retention.checkpoint, g.retention.allowed = at.Index, max(g.retention.allowed, at.Index)
	g.writes.hard, g.writes.compactTo = nil, 0
}

// install emits Install, once the log durably starts after the snapshot. The library proceeds as if
// the installation were complete, because it cannot determine the end of its log while it has
// entries above a snapshot that it considers unwritten. This is safe: later Apply effects are
// queued behind Install, and g.applied advances only when the state machine confirms.
func (m *Machine) install(g *group) {
	in := &g.inbound
	in.state = inboundInstalling
	g.batches = append(g.batches, batch{last: in.meta.Index, since: m.now})
	m.out.applies = append(m.out.applies, Install{Group: g.id, Index: in.meta.Index})
}

// installingSnapshot reports whether a snapshot is being installed. The replica cannot serve during
// that time, so it does not request votes.
func (g *group) installingSnapshot() bool { return g.inbound.state >= inboundRecorded }

// installed finishes the installation once the state machine has reached the snapshot's index.
func (m *Machine) installed(g *group, i id.Index) {
	if in := &g.inbound; in.state == inboundInstalling && i >= in.meta.Index {
		m.out.report(g.id, false, "snapshot installed", "index", in.meta.Index)
		*in = inbound{}
		g.campaignAfterSnapshot()
	}
}

// admits checks that a configuration from another host lists replica r as a data member in the
// data directory u, and records a data directory for every member.
func (c *configuration) admits(r id.Replica, u id.UUID) error {
	for _, list := range [][]uint64{c.state.GetVoters(), c.state.GetVotersOutgoing(), c.state.GetLearners(), c.state.GetLearnersNext()} {
		for _, n := range list {
			if _, bound := c.members[id.Replica(n)]; !bound {
				return fmt.Errorf("replica %d of the configuration at entry %d is bound to no directory", n, c.index)
			}
		}
	}
	if mem := c.members[r]; mem.UUID == u && !mem.Witness {
		return nil
	}
	return fmt.Errorf("replica %d of this directory is not in the configuration at entry %d", r, c.index)
}
