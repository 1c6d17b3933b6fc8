package arbitrator

import (
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file implements the log of a Record, whose invariants are listed in event.go, and presents
// it to the Raft library as a raft.Storage. The log has no data. It is a committed position
// followed by runs, which are ranges of entries with the same term. Only the newest runs are
// stored; the comment above termDiscarded explains why that is safe. A feed is the message in which
// a leader sends its own runs. Records belong to Machine.
//
// For example, a record with Commit 10, Runs {First: 14, Term: 5}, {First: 17, Term: 6} and Last 18
// describes this log:
//
//	up to 10   committed; entry 10 has CommitTerm
//	11 to 13   terms discarded; each is at least CommitTerm and at most 5
//	14 to 16   term 5
//	17 to 18   term 6

// Check returns an error for the first invariant that r violates. The store checks every record
// that it reads, so the machine can assume valid records.
func (r *Record) Check() error {
	switch {
	case r.Cluster == 0 || r.Group == 0 || !isValidReplicaID(r.Replica):
		return fmt.Errorf("record of cluster %d, group %d, replica %d: invalid ID", r.Cluster, r.Group, r.Replica)
	case r.Commit > r.Last:
		return fmt.Errorf("record commits %d above its last entry %d", r.Commit, r.Last)
	case (r.Commit == 0) != (r.CommitTerm == 0) || r.CommitTerm > r.Term:
		return fmt.Errorf("record of term %d commits %d of term %d", r.Term, r.Commit, r.CommitTerm)
	case (len(r.Runs) == 0) != (r.Commit == r.Last):
		return fmt.Errorf("record of entries %d to %d has %d runs", r.Commit, r.Last, len(r.Runs))
	case r.Range && !r.Retired:
		return fmt.Errorf("range tombstone of replica %d is not retired", r.Replica)
	case r.Retired && (r.Term != 0 || r.Vote != 0 || r.Last != 0 || r.Tainted):
		return fmt.Errorf("retired record of replica %d is not empty", r.Replica)
	}

	at, term := r.Commit, r.CommitTerm
	for i, run := range r.Runs {
		if run.First <= at || run.First > r.Last {
			return fmt.Errorf("record run %d starts at %d after %d", i, run.First, at)
		}
		if run.Term < term || (i > 0 && run.Term == term) || run.Term > r.Term || run.Term == 0 {
			return fmt.Errorf("record run %d has term %d after %d in term %d", i, run.Term, term, r.Term)
		}
		at, term = run.First, run.Term
	}
	return nil
}

// isValidReplicaID reports whether r is a valid replica id for the Raft library, which reserves zero for none
// and the two highest values for its storage threads.
func isValidReplicaID(r id.Replica) bool { return r != 0 && r < math.MaxUint64-1 }

// The uncommitted tail of a log may span any number of terms: each election that is not followed by
// a commit adds one. A record stores only the newest terms. For the older entries, between Commit
// and Runs[0], it knows only that the term is at least CommitTerm and at most that of Runs[0].
// Within those bounds it trusts the current leader.
//
// This is as safe as storing all terms. A vote depends on the last entry, whose term is always
// stored. A leader uses an acknowledgement only to commit entries of its own term, which is higher
// than any term from earlier leaders, so its entries are never confused with older ones. Finally,
// an entry is replaced only if it certainly conflicts, so no acknowledged entry is dropped because
// its term was discarded.

// termDiscarded reports whether the term of entry i has been discarded.
func (r *Record) termDiscarded(i id.Index) bool {
	return i > r.Commit && len(r.Runs) > 0 && i < r.Runs[0].First
}

// trimRuns discards the oldest runs until at most limit remain.
func (r *Record) trimRuns(limit int) {
	if n := len(r.Runs); n > limit {
		r.Runs = slices.Clone(r.Runs[n-limit:])
	}
}

// feedTermAt returns the term of entry i according to feed f, and false if f does not cover i.
func feedTermAt(f *peer.Feed, i id.Index) (id.Term, bool) {
	if f == nil || i < f.Base || i > f.Last {
		return 0, false
	}
	term := f.BaseTerm
	for _, run := range f.Runs {
		if run.First <= i {
			term = run.Term
		}
	}
	return term, true
}

// termAt returns the term of entry i, which must be within Commit..Last. Its term must not have
// been discarded.
func (r *Record) termAt(i id.Index) id.Term {
	for k := len(r.Runs) - 1; k >= 0; k-- {
		if r.Runs[k].First <= i {
			return r.Runs[k].Term
		}
	}
	return r.CommitTerm
}

// mayContain reports whether the log may contain entry i with the given term. The answer is exact unless
// the term of entry i was discarded; then it is true for every term that the entry could have had.
func (r *Record) mayContain(i id.Index, term id.Term) bool {
	if r.termDiscarded(i) {
		return r.CommitTerm <= term && term <= r.Runs[0].Term
	}
	return r.Commit <= i && i <= r.Last && r.termAt(i) == term
}

// jump discards the log and restarts it after the committed entry to, as a Raft snapshot does.
func (r *Record) jump(to id.Index, term id.Term) {
	r.Commit, r.CommitTerm, r.Last, r.Runs = to, term, to, nil
}

// replace makes entries the end of the log. They follow each other without a
// gap, and the first of them is above Commit and at most Last+1.
func (r *Record) replace(entries []*raftpb.Entry) {
	first := id.Index(entries[0].GetIndex())
	kept := 0
	for kept < len(r.Runs) && r.Runs[kept].First < first {
		kept++
	}

	runs := append([]peer.Run(nil), r.Runs[:kept]...)
	for _, e := range entries {
		if term := id.Term(e.GetTerm()); len(runs) == 0 || runs[len(runs)-1].Term != term {
			runs = append(runs, peer.Run{First: id.Index(e.GetIndex()), Term: term})
		}
	}
	r.Runs, r.Last = runs, id.Index(entries[len(entries)-1].GetIndex())
}

// compact advances Commit to entry i, which must be in the log and have the given term, and
// discards the runs below it.
func (r *Record) compact(i id.Index, term id.Term) {
	// There are three cases. If the term of entry i+1 was discarded, all runs start later and are
	// kept. If i is the last entry, no run remains. Otherwise the runs are rebuilt to start at i+1.
	runs := r.Runs
	if !r.termDiscarded(i + 1) {
		runs = nil
	}
	if i < r.Last && runs == nil {
		runs = append(runs, peer.Run{First: i + 1, Term: r.termAt(i + 1)})
		for _, run := range r.Runs {
			if run.First > i+1 {
				runs = append(runs, run)
			}
		}
	}
	r.Commit, r.CommitTerm, r.Runs = i, term, runs
}

// storage adapts a Record to raft.Storage. It takes discarded terms from the current feed. It is
// read-only: the library returns its changes through Ready.
type storage struct {
	rec  *Record
	feed *peer.Feed // nil if the current message is not a feed
}

// termAt returns the term of entry i. If that was discarded, it returns the leader's term for the
// entry, clamped to the possible range, so that an impossible term shows as a conflict.
func (s storage) termAt(i id.Index) id.Term {
	if !s.rec.termDiscarded(i) {
		return s.rec.termAt(i)
	}
	term, _ := feedTermAt(s.feed, i) // the library asks only for entries that the feed covers
	return min(max(term, s.rec.CommitTerm), s.rec.Runs[0].Term)
}

// InitialState returns an empty configuration. Votes and appends do not depend on it (R8), and a
// node that is not a member cannot campaign (R6).
func (s storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	return &raftpb.HardState{
		Term: new(uint64(s.rec.Term)), Vote: new(uint64(s.rec.Vote)), Commit: new(uint64(s.rec.Commit)),
	}, &raftpb.ConfState{}, nil
}

// onlyVoter returns the configuration for the snapshot behind Record.jump. The library accepts a
// snapshot only if its configuration includes the recipient.
func onlyVoter(r id.Replica) *raftpb.ConfState {
	return &raftpb.ConfState{Voters: []uint64{uint64(r)}}
}

// Entries returns at least one entry. It applies maxBytes only approximately, because the entries
// are never used.
func (s storage) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	if id.Index(lo) <= s.rec.Commit {
		return nil, raft.ErrCompacted
	}
	if id.Index(hi) > s.rec.Last+1 {
		return nil, raft.ErrUnavailable
	}

	const entryBytes = 16 // approximate size of an entry without data
	n := min(hi-lo, max(1, maxBytes/entryBytes))
	out := newSlab(int(n))
	for i := lo; i < lo+n; i++ {
		out.add(id.Index(i), s.termAt(id.Index(i)))
	}
	return out.entries, nil
}

func (s storage) Term(i uint64) (uint64, error) {
	switch at := id.Index(i); {
	case at < s.rec.Commit:
		return 0, raft.ErrCompacted
	case at > s.rec.Last:
		return 0, raft.ErrUnavailable
	default:
		return uint64(s.termAt(at)), nil
	}
}

func (s storage) LastIndex() (uint64, error)  { return uint64(s.rec.Last), nil }
func (s storage) FirstIndex() (uint64, error) { return uint64(s.rec.Commit) + 1, nil }

// Snapshot is called only on leaders, and the arbitrator never leads.
func (s storage) Snapshot() (*raftpb.Snapshot, error) {
	return nil, raft.ErrSnapshotTemporarilyUnavailable
}

// slab builds any number of entries without data in three allocations.
type slab struct {
	entries []*raftpb.Entry // the result; points into values
	values  []raftpb.Entry
	numbers []uint64 // targets of the Index and Term pointers, two per entry
}

func newSlab(n int) *slab {
	return &slab{
		entries: make([]*raftpb.Entry, 0, n),
		values:  make([]raftpb.Entry, n),
		numbers: make([]uint64, 2*n),
	}
}

func (s *slab) add(i id.Index, term id.Term) {
	k := len(s.entries)
	e, n := &s.values[k], s.numbers[2*k:2*k+2]
	n[0], n[1] = uint64(i), uint64(term)
	e.Index, e.Term = &n[0], &n[1]
	s.entries = append(s.entries, e)
}

// entriesOf expands the runs of a feed into entries without data.
func entriesOf(f *peer.Feed) []*raftpb.Entry {
	s := newSlab(int(f.Last - f.Base))
	for k, run := range f.Runs {
		end := f.Last + 1
		if k+1 < len(f.Runs) {
			end = f.Runs[k+1].First
		}
		for i := run.First; i < end; i++ {
			s.add(i, run.Term)
		}
	}
	return s.entries
}
