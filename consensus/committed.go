package consensus

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file gives pipes access to a group's committed entries. A Retainer pins the log so that they
// stay readable, Committed reads them from the local WAL, and CommittedAnywhere falls back to the
// other members. Reads run on the caller's goroutine. The group's worker (replica.go) reports
// changes of the pin.
//
// The pin is an index: compaction keeps the entries after it, unless they exceed RetainAtMost or
// disk space is low. The group's StateMachine owns the pin. "The machine" is core.Machine, which
// compacts the log and receives the pin as an event.

// ErrLogCompacted means that the requested entries precede the start of this replica's log.
var ErrLogCompacted = errors.New("the entries were removed from the WAL")

// A Retainer is a StateMachine that pins the log beyond its checkpoint, so that the entries can be
// read with Committed.
type Retainer interface {
	// LogPin returns the index after which entries must be kept; held is false if there is no
	// pin. Only Apply and Install change the result. Apply must not pin entries before the one
	// that it applies, unless they were already pinned. LogPin must not block.
	LogPin() (after id.Index, held bool)
}

// retainedBy returns the value of core.Retain.After for sm, which is zero if it has no pin.
func retainedBy(sm StateMachine) id.Index {
	if r, ok := sm.(Retainer); ok {
		if after, held := r.LogPin(); held {
			return max(after, 1) // entry 1 is the initial record
		}
	}
	return 0
}

// reportApplied reports the applied index to the machine, preceded by any change of the retention pin.
func (w *worker) reportApplied(r *replica, index id.Index) {
	if after := retainedBy(r.sm); after != r.retained {
		r.retained = after
		w.host.inbox.put(core.Retain{Group: r.group, After: after})
	}
	w.host.inbox.put(core.Applied{Group: r.group, Index: index})
}

// RetainAtMost limits the bytes that a group's Retainer may pin on this disk. It does not block.
func (h *Host) RetainAtMost(g id.Group, bytes uint64) {
	h.inbox.put(core.RetainAtMost{Group: g, Bytes: bytes})
}

// Committed returns the group's entries with an index above after. It waits for the first entry,
// and adds more while their data fits in the given number of bytes. Entries for elections and
// membership changes have no Data. It works on any replica. The caller must not modify Data.
//
// Invariant: only locally applied entries are read. They are committed, and the Raft library
// releases no entry before it is durable here, so the WAL cannot hold an older one at that index.
func (h *Host) Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	r := h.replica(g)
	if r == nil {
		return nil, ErrNoGroup
	}

	last, err := r.appliedBeyond(ctx, after)
	if err != nil {
		return nil, err
	}

	entries, err := core.ReadEntries(h.wal, g, after, last, uint64(bytes))
	switch {
	case errors.Is(err, wal.ErrCompacted):
		return nil, ErrLogCompacted
	case errors.Is(err, wal.ErrNoGroup), h.replica(g) != r: // the log may belong to a later replica
		return nil, ErrNoGroup
	case err != nil:
		return nil, fmt.Errorf("read the WAL of group %d after entry %d: %w", g, after, err)
	}
	return entries, nil
}

// appliedBeyond waits until the applied index exceeds index, and returns the applied index.
func (r *replica) appliedBeyond(ctx context.Context, index id.Index) (id.Index, error) {
	if index >= r.attached {
		out := make(chan outcome, 1)
		r.expectApplied(index+1, out)
		select {
		case o := <-out:
			if o.err != nil {
				return 0, o.err
			}
		case <-ctx.Done():
			r.mu.Lock()
			defer r.mu.Unlock()
			r.mu.readers = slices.DeleteFunc(r.mu.readers, func(x reader) bool { return x.out == out }) // an idle group applies nothing
			return 0, context.Cause(ctx)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.attached, r.mu.applied), nil
}

const (
	// callReadLog is the method that runs Committed for another member; see docs/internals/format/wire.md.
	callReadLog = "log.read"
	// readLogTimeout is the timeout for callReadLog. maxReadLogBytes limits its response, beyond the
	// first entry.
	readLogTimeout  = 10 * time.Second
	maxReadLogBytes = 4 << 20
)

// CommittedAnywhere is like Committed, but asks the other members for entries that the local log
// lacks. A replica that was created from a snapshot has no entries from before it. It returns
// ErrLogCompacted if no reachable member has the entries.
func (h *Host) CommittedAnywhere(ctx context.Context, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	entries, err := h.Committed(ctx, g, after, bytes)
	if !errors.Is(err, ErrLogCompacted) {
		return entries, err
	}

	for _, member := range h.otherMembers(g) {
		if entries, err = h.readRemoteLog(ctx, member, g, after, bytes); err == nil {
			return entries, nil
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		h.log.Debug("fetching entries from a member failed", "group", g, "index", after+1, "peer", member, "err", err)
	}
	return nil, ErrLogCompacted
}

// otherMembers returns the directories of the group's other data replicas.
func (h *Host) otherMembers(g id.Group) (list []id.UUID) {
	s, _ := h.Status(g)
	for _, m := range s.Members {
		if !m.Witness && m.UUID != h.self {
			list = append(list, m.UUID)
		}
	}
	return list
}

// readRemoteLog reads committed entries from another member.
func (h *Host) readRemoteLog(ctx context.Context, from id.UUID, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, readLogTimeout)
	defer cancel()
	resp, err := h.net.Call(ctx, from, callReadLog, appendUvarints(nil, uint64(g), uint64(after), uint64(bytes)))
	if err != nil {
		return nil, err
	}
	return parseLogResponse(resp, after)
}

// serveReadLog serves callReadLog.
func (h *Host) serveReadLog(ctx context.Context, from id.UUID, request []byte) (resp []byte, _ error) {
	r := unpack.From(request)
	g, after, bytes := id.Group(r.UpTo(math.MaxUint32)), id.Index(r.UpTo(math.MaxInt64)), min(r.Uvarint(), maxReadLogBytes)
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("read a request for entries: %w", err)
	}

	if !slices.Contains(h.otherMembers(g), from) {
		return nil, core.ErrNotMember
	}

	entries, err := h.Committed(ctx, g, after, int(bytes))
	for _, e := range entries {
		resp = append(appendUvarints(resp, uint64(e.Term), uint64(len(e.Data))), e.Data...)
	}
	return resp, err
}

// parseLogResponse decodes a response to callReadLog, which must contain at least one entry.
func parseLogResponse(resp []byte, after id.Index) (entries []Entry, _ error) {
	r := unpack.From(resp)
	for r.Err() == nil && (len(entries) == 0 || len(r.Rest()) > 0) {
		after++
		entries = append(entries, Entry{Index: after, Term: id.Term(r.Uvarint()), Data: r.Bytes(r.Uvarint())})
	}
	return entries, r.End()
}

func appendUvarints(dst []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}
