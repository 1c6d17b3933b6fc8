package ingest

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file derives statement IDs from a client's request, so that a vgroup recognizes an INSERT that
// the client has resent through any host. Without a key, each batch gets a new ID.
//
// Invariant: two batches have the same ID only if they hold the same tables of the same request.
// The converse does not hold. After a split, or if only one of the two hosts had to retry with a
// newer schema, the resent rows are stored again.

// A RequestKey is a hash that identifies one request of one client, including its text.
type RequestKey [sha256.Size]byte

type requestKeyContext struct{}

// WithRequestKey returns a context in which Writer.Insert skips the rows that were stored under the
// same key within dedup.TTL, and reports them as stored. Writer.Write ignores the key.
func WithRequestKey(ctx context.Context, key RequestKey) context.Context {
	return context.WithValue(ctx, requestKeyContext{}, key)
}

// deriveIDs gives each batch an ID if ctx has a request key. attempt is part of the ID because a
// vgroup also remembers refusals, and would repeat them to a retry with a newer schema.
func (i *insertion) deriveIDs(ctx context.Context, attempt int) {
	key, ok := ctx.Value(requestKeyContext{}).(RequestKey)
	if !ok {
		return
	}
	for n := range i.batches {
		input := binary.AppendUvarint(key[:], uint64(attempt))
		for _, table := range i.batches[n].refIndexes {
			input = binary.AppendUvarint(input, uint64(table))
		}
		sum := sha256.Sum256(input)
		i.batches[n].id = op.StatementID{Boot: binary.BigEndian.Uint64(sum[:]), Seq: binary.BigEndian.Uint64(sum[8:])}
	}
}

// markImport gives the batches of an import the IDs by which a vgroup recognizes them.
func (w *Writer) markImport(ctx context.Context, s access.Session, work *insertion) {
	if !s.Import {
		return
	}
	for n := range work.batches {
		b := &work.batches[n]
		b.id = w.idOf(ctx, b).AsImport()
	}
}

type statementIDsContext struct{}

// WithStatementIDs returns a context in which each batch for a vgroup gets its ID from next, which
// must be safe for concurrent use.
func WithStatementIDs(ctx context.Context, next func(id.Group) op.StatementID) context.Context {
	return context.WithValue(ctx, statementIDsContext{}, next)
}

// idOf returns the statement ID for an attempt to store b.
func (w *Writer) idOf(ctx context.Context, b *batch) op.StatementID {
	if !b.id.IsZero() {
		return b.id
	}
	if next, ok := ctx.Value(statementIDsContext{}).(func(id.Group) op.StatementID); ok {
		return next(b.group)
	}
	return w.router.AllocateIDs(1)
}
