package consensus

import (
	"errors"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// copyLogBytes is the size of a batch of CopyLog, and the initial size of a segment of its WAL.
const copyLogBytes = 256 << 10

// CopyLog replaces dir with a new WAL that has the entries of g after its checkpoint, for wal.Salvage to read.
// The replica must have stopped. CopyLog does nothing if this host's WAL lacks g.
func (h *Host) CopyLog(g id.Group, dir string) (err error) {
	states := h.wal.Groups()
	i := slices.IndexFunc(states, func(s wal.GroupState) bool { return s.Group == g })
	if i < 0 {
		return nil
	}
	after, last := max(states[i].Checkpoint, states[i].Start.Index), states[i].Last.Index

	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	files, err := wal.DirFS(dir)
	if err != nil {
		return err
	}
	to, err := wal.Open(files, wal.Options{SegmentBytes: copyLogBytes})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }() // Close syncs

	return copyEntries(to, h.wal, wal.Op{Group: g, Start: &wal.Position{Index: after}}, last)
}

// CopyGroup replaces the group of s in to with its state in from, except for the entries that its checkpoint covers.
// The caller must sync to. A crash may leave any part of the group there.
func CopyGroup(to *wal.Log, from core.LogReader, s wal.GroupState) (err error) {
	start := wal.Position{Index: max(s.Checkpoint, s.Start.Index)}
	if start.Term, err = from.Term(s.Group, start.Index); err != nil {
		return err
	}
	if err := to.Append([]wal.Op{{Group: s.Group, Drop: true}}); err != nil {
		return err
	}
	return copyEntries(to, from, wal.Op{Group: s.Group, Start: &start, Hard: &s.Hard, Meta: s.Meta, Checkpoint: s.Checkpoint}, s.Last.Index)
}

// copyEntries appends first, and then the entries of its group in (first.Start, last].
func copyEntries(to *wal.Log, from core.LogReader, first wal.Op, last id.Index) error {
	if err := to.Append([]wal.Op{first}); err != nil {
		return err
	}

	for after := first.Start.Index; after < last; {
		entries, err := from.Entries(first.Group, after+1, last+1, copyLogBytes)
		if err != nil {
			return err
		}
		if err := errors.Join(to.Append([]wal.Op{{Group: first.Group, Entries: entries}}), to.Flush()); err != nil {
			return err
		}
		after += id.Index(len(entries))
	}
	return nil
}
