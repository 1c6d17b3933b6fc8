package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file reads the groups in a WAL without a Machine. ReadStored lists them at startup. The rest
// serves tnode recover, which makes the replicas of a stopped host continue without the other
// members (R35 in docs/internals/quorum.md). Nothing here writes: ForceSingleMember returns an
// operation for the caller to append.

// Stored describes one group in the WAL.
type Stored struct {
	Group      id.Group
	Replica    id.Replica
	Members    []Member
	Formed     bool     // the mnode has confirmed that all members exist
	Checkpoint id.Index // the state machine is durable up to this index
}

// ReadStored lists the groups that a log holds, ordered by group.
func ReadStored(log LogReader) ([]Stored, error) {
	var list []Stored
	for _, s := range log.Groups() {
		rec, err := decodeRecord(s.Meta)
		if err != nil {
			return nil, fmt.Errorf("read the record of group %d: %w", s.Group, err)
		}
		list = append(list, Stored{
			Group:      s.Group,
			Replica:    rec.self,
			Members:    rec.conf.list(),
			Formed:     rec.formed,
			Checkpoint: s.Checkpoint,
		})
	}
	return list, nil
}

// ReadTerms returns the term history of a group that is not running. It is empty if the log lacks the group.
func ReadTerms(log LogReader, g id.Group) (terms.History, error) {
	states := log.Groups()
	i := slices.IndexFunc(states, func(s wal.GroupState) bool { return s.Group == g })
	if i < 0 {
		return nil, nil
	}

	s := states[i]
	rec, err := decodeRecord(s.Meta)
	if err != nil {
		return nil, fmt.Errorf("read the record of group %d: %w", g, err)
	}

	// The record omits the end of the newest term.
	commit := max(min(s.Hard.Commit, s.Last.Index), s.Checkpoint, s.Start.Index)
	term, err := log.Term(g, commit)
	if err != nil {
		return nil, fmt.Errorf("read term of entry %d of group %d: %w", commit, g, err)
	}
	rec.terms.Add(terms.Span{Term: term, First: commit, Last: commit})
	return rec.terms, nil
}

// TermOf implements wal.Options.TermOf with the term history in the group's record (divergence.go).
func TermOf(s wal.GroupState, index id.Index) id.Term {
	if index == s.Last.Index {
		return s.Last.Term
	}

	rec, err := decodeRecord(s.Meta)
	if err != nil {
		return 0
	}
	for _, span := range rec.terms {
		if span.Term == s.Last.Term { // the end of the newest term is not recorded
			span.Last = s.Last.Index
		}
		if span.First != 0 && span.First <= index && index <= span.Last {
			return span.Term
		}
	}
	return 0
}

// RecoveryState describes one group in the WAL of a stopped host, for forced recovery (R35).
type RecoveryState struct {
	Group      id.Group
	Replica    id.Replica
	Members    []Member // ordered by replica
	Formed     bool
	Checkpoint id.Index     // the state machine is durable up to this index
	Commit     id.Index     // a lower bound of the commit index
	Last       wal.Position // the last entry
	Term       id.Term      // the replica's last term

	conf *raftpb.ConfState // as of the last entry
}

// ReadRecoveryStates lists the groups that a log holds, ordered by group.
func ReadRecoveryStates(log LogReader) ([]RecoveryState, error) {
	var list []RecoveryState
	for _, s := range log.Groups() {
		rec, err := decodeRecord(s.Meta)
		if err != nil {
			return nil, fmt.Errorf("read the record of group %d: %w", s.Group, err)
		}
		r := RecoveryState{
			Group: s.Group, Replica: rec.self, Members: rec.conf.list(), Formed: rec.formed,
			Checkpoint: max(s.Checkpoint, s.Start.Index), Last: s.Last, Term: s.Hard.Term,
		}
		r.Commit = max(min(s.Hard.Commit, s.Last.Index), r.Checkpoint, rec.conf.index)
		if r.conf, err = confAt(log, s.Group, rec, max(r.Checkpoint, rec.conf.index), s.Last.Index); err != nil {
			return nil, fmt.Errorf("read the membership changes of group %d: %w", s.Group, err)
		}
		list = append(list, r)
	}
	return list, nil
}

// confAt returns the configuration of rec after applying the membership changes in (from, last].
//
// The Raft library computes the result, in a temporary node with an empty log.
func confAt(log LogReader, g id.Group, rec record, from, last id.Index) (cs *raftpb.ConfState, err error) {
	defer func() {
		if p := recover(); p != nil { // the library panics on an invalid change
			err = fmt.Errorf("broken invariant: %v", p)
		}
	}()

	cs = rec.conf.state
	// The library computes the configurations. Its node needs only a log to start from, which is never used.
	first := wal.Position{Index: 1, Term: 1}
	l := &groupLog{start: first, last: first, hard: wal.HardState{Term: 1, Commit: 1}, initial: cs}
	node, err := raft.NewRawNode(&raft.Config{
		ID: uint64(rec.self), Storage: l, Applied: 1, ElectionTick: 10, HeartbeatTick: 1, MaxInflightMsgs: 1, Logger: peer.RaftLogger{},
	})

	for i := from + 1; err == nil && i <= last; {
		var stored []wal.Entry
		if stored, err = log.Entries(g, i, last+1, 1<<20); err != nil {
			break
		}
		for _, e := range stored {
			i = e.Index + 1
			if e.Type == uint8(raftpb.EntryNormal) {
				continue
			}
			cc, _, err := decodeChange(e.Data)
			if err != nil {
				return nil, fmt.Errorf("entry %d: %w", e.Index, err)
			}
			cs = node.ApplyConfChange(cc)
		}
	}
	return cs, err
}

// Missing returns lower and upper bounds on the number of entries that this log lacks, compared
// with an arbitrator's log that ends at record. No other acknowledged entry can be missing, because
// a leader that commits without this replica first sends the position to the arbitrator.
//
// Two logs that share an entry's index and term are identical up to that entry. If record is in
// this log's last term, the difference is therefore exact. If it is in a later term, only the
// committed entries are known to be common.
//
// For example, if this log ends at entry 100 of term 5 and is committed up to 90:
//
//	record        least  most
//	120, term 4   0      0     this log is newer
//	120, term 5   20     20
//	120, term 6   20     30    entries 91 to 100 may have been replaced
//	95, term 6    1      5     entry 95 certainly differs
func (r RecoveryState) Missing(record wal.Position) (least, most id.Index) {
	switch {
	case record.Term < r.Last.Term, record.Index <= r.Commit:
		return 0, 0
	case record.Term == r.Last.Term:
		exact := record.Index - min(record.Index, r.Last.Index)
		return exact, exact
	}
	return record.Index - min(record.Index-1, r.Last.Index), record.Index - r.Commit
}

// ForceSingleMember returns the WAL operation that makes this replica the only member of its group,
// under the new replica id newID. The replica keeps its whole log and no longer receives messages for
// the old id. The change is also appended as log entries, so that members that join later replay
// it. Each element of data is appended after it as a normal entry.
//
// The caller must use an id that was never assigned, and must make the operation durable before
// the host sends any message.
func (r RecoveryState) ForceSingleMember(newID id.Replica, directory id.UUID, data ...[]byte) wal.Op {
	term := r.Term + 1 // a term in which the new id has never been seen
	op := wal.Op{Group: r.Group}
	last := r.Last.Index
	add := func(kind raftpb.EntryType, data []byte) {
		last++
		op.Entries = append(op.Entries, wal.Entry{Index: last, Term: term, Type: uint8(kind), Data: data})
	}

	member := Member{Replica: newID, UUID: directory}
	if len(r.conf.GetVotersOutgoing()) > 0 {
		add(raftpb.EntryConfChangeV2, nil) // an empty change leaves the unfinished joint configuration
	}
	add(raftpb.EntryConfChangeV2, r.encodeReplacement(member)) // enter a joint configuration
	add(raftpb.EntryConfChangeV2, nil)                         // leave it
	for _, d := range data {
		add(raftpb.EntryNormal, d)
	}

	// Store the final configuration at index last, so that replay skips the changes above.
	conf := newConfiguration(last, member)
	conf.set(&raftpb.ConfState{Voters: []uint64{uint64(newID)}})
	op.Meta = record{self: newID, formed: true, conf: conf}.encode()
	op.Hard = &wal.HardState{Term: term, Vote: newID, Commit: last}
	return op
}

// encodeReplacement encodes a joint change that replaces all current members with to.
func (r RecoveryState) encodeReplacement(to Member) []byte {
	cc := &raftpb.ConfChangeV2{
		Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(), Context: encodeMembers(nil, []Member{to}),
		Changes: []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(uint64(to.Replica))}},
	}

	gone := slices.Concat(r.conf.GetVoters(), r.conf.GetLearners(), r.conf.GetLearnersNext())
	slices.Sort(gone)
	for _, n := range slices.Compact(gone) {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(n)})
	}

	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(cc)
	if err != nil {
		panic(fmt.Sprintf("group %d: encode membership change: %v", r.Group, err))
	}
	return b
}
