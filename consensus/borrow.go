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
)

const (
	// callReadLog is Committed for another member: docs/format/wire.md.
	callReadLog = "log.read"
	// borrowWithin is how long a member may take to answer it, with borrowBytes at most beyond one entry.
	borrowWithin = 10 * time.Second
	borrowBytes  = 4 << 20
)

// CommittedAnywhere is Committed, and asks the other members for what this log lacks: a replica that was
// made from a copy has no entries from before it. ErrCut says that none who answers has them.
func (h *Host) CommittedAnywhere(ctx context.Context, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	entries, err := h.Committed(ctx, g, after, bytes)
	if !errors.Is(err, ErrCut) {
		return entries, err
	}
	for _, member := range h.otherMembers(g) {
		if entries, err = h.borrow(ctx, member, g, after, bytes); err == nil {
			return entries, nil
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		h.log.Debug("a member does not give entries", "group", g, "index", after+1, "peer", member, "err", err)
	}
	return nil, ErrCut
}

// otherMembers is the directories beside this one that hold data of a group.
func (h *Host) otherMembers(g id.Group) (list []id.UUID) {
	s, _ := h.Status(g)
	for _, m := range s.Members {
		if !m.Witness && m.UUID != h.self {
			list = append(list, m.UUID)
		}
	}
	return list
}

func (h *Host) borrow(ctx context.Context, from id.UUID, g id.Group, after id.Index, bytes int) ([]Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, borrowWithin)
	defer cancel()
	answer, err := h.net.Call(ctx, from, callReadLog, appendUvarints(nil, uint64(g), uint64(after), uint64(bytes)))
	if err != nil {
		return nil, err
	}
	return parseLent(answer, after)
}

// lend serves callReadLog.
func (h *Host) lend(ctx context.Context, to id.UUID, request []byte) (answer []byte, _ error) {
	r := unpack.From(request)
	g, after, bytes := id.Group(r.UpTo(math.MaxUint32)), id.Index(r.UpTo(math.MaxInt64)), min(r.Uvarint(), borrowBytes)
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("read a request for entries: %w", err)
	}
	if !slices.Contains(h.otherMembers(g), to) {
		return nil, core.ErrNotMember
	}
	entries, err := h.Committed(ctx, g, after, int(bytes))
	for _, e := range entries {
		answer = append(appendUvarints(answer, uint64(e.Term), uint64(len(e.Data))), e.Data...)
	}
	return answer, err
}

// parseLent reads one entry at least.
func parseLent(answer []byte, after id.Index) (entries []Entry, _ error) {
	r := unpack.From(answer)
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
