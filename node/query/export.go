package query

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file produces the backup of one vgroup for Engine.Backup. An exporter encodes a local
// replica in the format of package backup. Here "part" means a section of that format, not the
// partial result of a statement. The second half of the file relays an export from the leader to a
// host that has no usable replica.

const (
	// backupByteWeight is the weight of a backup byte in the rate limit, relative to a snapshot byte.
	// Backup data is decoded, checked and encoded again, which competes with writes for CPU.
	backupByteWeight = 3
	// throttleBytes is the work between two calls of the rate limiter, about a millisecond's worth.
	throttleBytes = 32 << 10
	// keepaliveInterval is the time between flushes while an export has no data to send yet.
	keepaliveInterval = time.Second
)

// exporter writes a replica's export in the backup format: first the vgroup's part with the
// table definitions, then one part for each day.
type exporter struct {
	shard     backup.Shard
	known     backup.DigestSet // days to omit
	to        io.Writer
	throttle  func(ctx context.Context, bytes int) error
	interrupt func(cause error) // interrupts a blocked write

	w                *backup.Writer
	unthrottledBytes int // bytes since the last call of throttle
}

// write is the callback for Vnode.Export.
func (x *exporter) write(ctx context.Context, from *vnode.Export) error {
	defer context.AfterFunc(ctx, func() { x.interrupt(context.Cause(ctx)) })()
	if err := x.definitions(ctx, from); err != nil {
		return err
	}
	days, err := x.days(ctx, from)
	if err != nil {
		return err
	}
	if err := x.w.End(days...); err != nil {
		return err
	}
	for _, d := range days {
		if x.known[d.Digest] {
			continue
		}
		if err := x.w.BeginDay(d); err != nil {
			return err
		}
		err := from.Rows(ctx, d.Number, func(t *vnode.Table, rows *vnode.VersionedRows) error { return x.table(ctx, t, rows) })
		if err != nil {
			return err
		}
		if err := x.w.End(); err != nil {
			return err
		}
	}
	return nil
}

// definitions begins the part of the vgroup, and writes all tables without their rows.
func (x *exporter) definitions(ctx context.Context, from *vnode.Export) (err error) {
	x.shard.Index, x.shard.HLCTime = from.Index, from.HLCTime
	if x.w, err = backup.NewWriter(x.to, x.shard); err != nil {
		return err
	}
	for _, s := range from.Stables {
		if err := x.w.Stable(&backup.Stable{Name: s.Name, Columns: s.Schema().All(), Tags: s.Schema().Tags()}); err != nil {
			return err
		}
	}
	for _, t := range from.Tables {
		if err := x.table(ctx, t, &vnode.VersionedRows{Rows: sql.NewRows(t.Schema().Live(), 0)}); err != nil {
			return err
		}
	}
	return nil
}

// days returns the days that have rows. The scan can exceed the reader's idle timeout, so it
// flushes the writer every keepaliveInterval.
func (x *exporter) days(ctx context.Context, from *vnode.Export) ([]backup.Day, error) {
	lastFlush := time.Now()
	found, err := from.Days(ctx, func(bytes int) error {
		if err := x.applyRateLimit(ctx, bytes); err != nil || time.Since(lastFlush) < keepaliveInterval {
			return err
		}
		lastFlush = time.Now()
		return x.w.Flush()
	})
	days := make([]backup.Day, len(found))
	for i, d := range found {
		days[i] = backup.Day{Number: d.Number, Rows: d.Rows, Digest: backup.Digest(d.Digest[:])}
	}
	return days, err
}

func (x *exporter) table(ctx context.Context, t *vnode.Table, v *vnode.VersionedRows) error {
	out := backup.Table{Name: t.Name, Time: t.Schema().Time, Rows: v.Rows, HLCTimes: v.HLCTimes, Origins: v.Origins, Continued: v.Rows.Len() > 0}
	if t.Stable != nil {
		out.Stable, out.Tags, out.Values = t.Stable.Name, t.Schema().Tags(), t.Tags()
	}
	n, err := x.w.Table(&out)
	if err != nil {
		return err
	}
	return x.applyRateLimit(ctx, backupByteWeight*n)
}

// applyRateLimit accounts for bytes of work and applies the rate limit, to leave capacity for writes.
func (x *exporter) applyRateLimit(ctx context.Context, bytes int) error {
	if x.unthrottledBytes += bytes; x.throttle == nil || x.unthrottledBytes < throttleBytes {
		return nil
	}
	bytes, x.unthrottledBytes = x.unthrottledBytes, 0
	return x.throttle(ctx, bytes)
}

// A host without a replica of a vgroup relays its backup from the leader in chunks. The leader
// keeps the export open between chunks, because it is a snapshot of one log index. If the
// leader changes, the vgroup's backup must restart.

const (
	// A chunk ends after relayChunkBytes or relayChunkDuration, whichever comes first. A throttled export
	// may be slow, but each call must return promptly.
	relayChunkBytes    = 1 << 20
	relayChunkDuration = time.Second
	// relayIdleTimeout is how long an export stays open without a request for its next chunk.
	relayIdleTimeout = time.Minute
)

// relayedExport is an open export that another host is reading.
type relayedExport struct {
	from *io.PipeReader
	idle *time.Timer // closes the export after relayIdleTimeout

	mu   sync.Mutex // held while a chunk is read
	next uint64     // number of the next chunk
	last []byte     // previous chunk, kept for retries
}

var errRelay = &sql.Error{Code: outcome.Uncoded, Text: "the master of the vgroup changed or timed out: the backup of this vgroup must start again"}

// relay copies the backup of g from its leader to the writer.
func (e *Engine) relay(ctx context.Context, g id.Group, known backup.DigestSet, to io.Writer) error {
	body := binary.LittleEndian.AppendUint64(nil, rand.Uint64())
	for number := uint64(0); ; number++ {
		waitCtx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
		chunk, err := e.cluster.Forward(waitCtx, g, MethodRelay, known.Append(binary.LittleEndian.AppendUint64(body[:8:8], number)))
		cancel()
		known = nil // sent only with the first request
		if err != nil {
			return err
		}
		if len(chunk) == 0 {
			return route.ErrBadResponse
		}
		if _, err := to.Write(chunk[1:]); err != nil {
			return err
		}
		if chunk[0] == 1 {
			return nil
		}
	}
}

// decodeRelay decodes a chunk request: the relay's key, the chunk number and the days to omit.
func decodeRelay(body []byte) (key, number uint64, known backup.DigestSet, err error) {
	r := &route.Reader{Reader: unpack.From(body)}
	key, number = r.Uint64(), r.Uint64()
	known, err = backup.DecodeDigestSet(r.Bytes(uint64(len(r.Rest()))))
	return key, number, known, errors.Join(r.Finish(), err)
}

// handleRelay returns the requested chunk, preceded by a byte that is 1 for the last chunk.
func (e *Engine) handleRelay(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	key, number, known, err := decodeRelay(body)
	if err != nil {
		return nil, err
	}
	open, _ := e.relays.Load(key)
	x, ok := open.(*relayedExport)
	if !ok {
		if number > 0 {
			return nil, e.noRelayError(ctx, g)
		}
		if x, err = e.openRelay(ctx, g, key, known); err != nil {
			return nil, err
		}
	}
	chunk, err := x.chunk(number)
	switch {
	case err == nil:
		return chunk, nil
	case outcome.Of(err) == outcome.Refused:
		return nil, outcome.Coded(err)
	}
	return nil, errRelay // retrying the request would not help
}

// noRelayError returns the error for an unknown relay. If this host is not the leader, the error
// redirects the caller to the leader, which may have the relay.
func (e *Engine) noRelayError(ctx context.Context, g id.Group) error {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return err
	}
	return errRelay
}

// openRelay starts an export for another host. The export ends when it has been read
// completely, when it has been idle for relayIdleTimeout, or when the replica closes.
func (e *Engine) openRelay(ctx context.Context, g id.Group, key uint64, known backup.DigestSet) (*relayedExport, error) {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	db, err := e.databaseOf(g)
	if err != nil {
		return nil, err
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	from, to := io.Pipe()
	x := &relayedExport{from: from}
	x.idle = time.AfterFunc(relayIdleTimeout, func() {
		from.CloseWithError(errRelay)
		e.relays.CompareAndDelete(key, x) // a retry of the first request may have replaced x
	})
	e.relays.Store(key, x)
	out := &exporter{shard: e.shard(db, g), known: known, to: to, throttle: e.config.Throttle, interrupt: func(cause error) { to.CloseWithError(cause) }}
	go func() { to.CloseWithError(v.Export(context.WithoutCancel(ctx), out.write)) }()
	return x, nil
}

// chunk returns the chunk with the given number, which must be the next or the previous one.
func (x *relayedExport) chunk(number uint64) ([]byte, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case number+1 == x.next:
		return x.last, nil
	case number != x.next:
		return nil, errRelay
	}
	x.idle.Reset(relayIdleTimeout)
	chunk, n, started := make([]byte, 1+relayChunkBytes), 0, time.Now()
	for n < relayChunkBytes && time.Since(started) < relayChunkDuration {
		more, err := x.from.Read(chunk[1+n:])
		if n += more; errors.Is(err, io.EOF) {
			chunk[0] = 1
			break
		}
		if err != nil {
			return nil, err
		}
	}
	x.last, x.next = chunk[:1+n], number+1
	return x.last, nil
}
