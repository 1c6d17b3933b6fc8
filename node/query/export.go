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
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// packing is the weight of a backup byte in the rate limit, relative to a snapshot byte.
	// Backup data is decoded, checked and encoded again, which competes with writes for CPU.
	packing = 3
	// throttleBytes is the work between two calls of the rate limiter, about a millisecond's worth.
	throttleBytes = 32 << 10
	// keepaliveInterval is the time between flushes while an export has no data to send yet.
	keepaliveInterval = time.Second
)

// exporter writes a replica's export in the backup format: first the vgroup's part with the
// table definitions, then one part for each day.
type exporter struct {
	shard backup.Shard
	known backup.Known // days to omit
	to    io.Writer
	pace  func(ctx context.Context, bytes int) error
	cut   func(why error) // interrupts a blocked write

	w       *backup.Writer
	unpaced int // bytes since the last call of throttle
}

// write is the callback for Vnode.Export.
func (x *exporter) write(ctx context.Context, from *vnode.Export) error {
	defer context.AfterFunc(ctx, func() { x.cut(context.Cause(ctx)) })()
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
	x.shard.Index, x.shard.Stamp = from.Index, from.Stamp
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
	heard := time.Now()
	found, err := from.Days(ctx, func(bytes int) error {
		if err := x.pause(ctx, bytes); err != nil || time.Since(heard) < keepaliveInterval {
			return err
		}
		heard = time.Now()
		return x.w.Flush()
	})
	days := make([]backup.Day, len(found))
	for i, d := range found {
		days[i] = backup.Day{Number: d.Number, Rows: d.Rows, Digest: backup.Digest(d.Digest[:])}
	}
	return days, err
}

func (x *exporter) table(ctx context.Context, t *vnode.Table, v *vnode.VersionedRows) error {
	out := backup.Table{Name: t.Name, Time: t.Schema().Time, Rows: v.Rows, Stamps: v.Stamps, Origins: v.Origins, Continued: v.Rows.Len() > 0}
	if t.Stable != nil {
		out.Stable, out.Tags, out.Values = t.Stable.Name, t.Schema().Tags(), t.Tags()
	}
	n, err := x.w.Table(&out)
	if err != nil {
		return err
	}
	return x.pause(ctx, packing*n)
}

// pause accounts for bytes of work and applies the rate limit, to leave capacity for writes.
func (x *exporter) pause(ctx context.Context, bytes int) error {
	if x.unpaced += bytes; x.pace == nil || x.unpaced < throttleBytes {
		return nil
	}
	bytes, x.unpaced = x.unpaced, 0
	return x.pace(ctx, bytes)
}

// A host without a replica of a vgroup relays its backup from the leader in chunks. The leader
// keeps the export open between chunks, because it is a snapshot of one log index. If the
// leader changes, the vgroup's backup must restart.

const (
	// A chunk ends after relayBytes or relayFor, whichever comes first. A throttled export
	// may be slow, but each call must return promptly.
	relayBytes = 1 << 20
	relayFor   = time.Second
	// relayIdle is how long an export stays open without a request for its next chunk.
	relayIdle = time.Minute
)

// relayed is an open export that another host is reading.
type relayed struct {
	from *io.PipeReader
	idle *time.Timer // closes the export after relayIdle

	mu   sync.Mutex // held while a chunk is read
	next uint64     // number of the next chunk
	last []byte     // previous chunk, kept for retries
}

var errRelay = &sql.Error{Code: outcome.Uncoded, Text: "the master of the vgroup changed or timed out: the backup of this vgroup must start again"}

// relay copies the backup of g from its leader to the writer.
func (e *Engine) relay(ctx context.Context, g id.Group, known backup.Known, to io.Writer) error {
	body := binary.LittleEndian.AppendUint64(nil, rand.Uint64())
	for number := uint64(0); ; number++ {
		waiting, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaited)
		piece, err := e.cluster.Forward(waiting, g, MethodRelay, known.Append(binary.LittleEndian.AppendUint64(body[:8:8], number)))
		cancel()
		known = nil // sent only with the first request
		if err != nil {
			return err
		}
		if len(piece) == 0 {
			return errPart
		}
		if _, err := to.Write(piece[1:]); err != nil {
			return err
		}
		if piece[0] == 1 {
			return nil
		}
	}
}

// decodeRelay decodes a chunk request: the relay's key, the chunk number and the days to omit.
func decodeRelay(body []byte) (key, number uint64, known backup.Known, err error) {
	r := &reader{unpack.From(body)}
	key, number = r.Uint64(), r.Uint64()
	known, err = backup.DecodeKnown(r.Bytes(uint64(len(r.Rest()))))
	return key, number, known, errors.Join(r.end(), err)
}

// relayHere returns the requested chunk, preceded by a byte that is 1 for the last chunk.
func (e *Engine) relayHere(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	key, number, known, err := decodeRelay(body)
	if err != nil {
		return nil, err
	}
	open, _ := e.relays.Load(key)
	x, ok := open.(*relayed)
	if !ok {
		if number > 0 {
			return nil, e.noRelay(ctx, g)
		}
		if x, err = e.openRelay(ctx, g, key, known); err != nil {
			return nil, err
		}
	}
	piece, err := x.chunk(number)
	switch {
	case err == nil:
		return piece, nil
	case outcome.Of(err) == outcome.Refused:
		return nil, outcome.Coded(err)
	}
	return nil, errRelay // retrying the request would not help
}

// noRelay returns the error for an unknown relay. If this host is not the leader, the error
// redirects the caller to the leader, which may have the relay.
func (e *Engine) noRelay(ctx context.Context, g id.Group) error {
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
// completely, when it has been idle for relayIdle, or when the replica closes.
func (e *Engine) openRelay(ctx context.Context, g id.Group, key uint64, known backup.Known) (*relayed, error) {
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
	x := &relayed{from: from}
	x.idle = time.AfterFunc(relayIdle, func() {
		from.CloseWithError(errRelay)
		e.relays.CompareAndDelete(key, x) // a retry of the first request may have replaced x
	})
	e.relays.Store(key, x)
	out := &exporter{shard: e.shard(db, g), known: known, to: to, pace: e.config.Throttle, cut: func(why error) { to.CloseWithError(why) }}
	go func() { to.CloseWithError(v.Export(context.WithoutCancel(ctx), out.write)) }()
	return x, nil
}

// chunk returns the chunk with the given number, which must be the next or the previous one.
func (x *relayed) chunk(number uint64) ([]byte, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case number+1 == x.next:
		return x.last, nil
	case number != x.next:
		return nil, errRelay
	}
	x.idle.Reset(relayIdle)
	piece, n, begun := make([]byte, 1+relayBytes), 0, time.Now()
	for n < relayBytes && time.Since(begun) < relayFor {
		more, err := x.from.Read(piece[1+n:])
		if n += more; errors.Is(err, io.EOF) {
			piece[0] = 1
			break
		}
		if err != nil {
			return nil, err
		}
	}
	x.last, x.next = piece[:1+n], number+1
	return x.last, nil
}
