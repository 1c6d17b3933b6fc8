package consensus

import (
	"errors"
	"os"
	"slices"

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

	for start := (&wal.Position{Index: after}); after < last; start = nil {
		entries, err := h.wal.Entries(g, after+1, last+1, copyLogBytes)
		if err != nil {
			return err
		}
		if err := errors.Join(to.Append([]wal.Op{{Group: g, Start: start, Entries: entries}}), to.Flush()); err != nil {
			return err
		}
		after += id.Index(len(entries))
	}
	return nil
}
