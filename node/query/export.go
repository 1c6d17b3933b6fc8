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
	// packing is how many times as much as a byte of a copy a byte of a backup counts: it is
	// unpacked, checked and packed again on a processor that writes need, too.
	packing = 3
	// paceBytes is how much work is done between two pauses: about a millisecond's worth.
	paceBytes = 32 << 10
	// exportBeat is how often a reader hears of an export that has nothing to send yet.
	exportBeat = time.Second
)

// exporter writes what a replica exports: the part of its vgroup, then those of the days.
type exporter struct {
	shard backup.Shard
	known backup.Known // days that are left out
	to    io.Writer
	pace  func(ctx context.Context, bytes int) error
	cut   func(why error) // ends a write that waits

	w       *backup.Writer
	unpaced int // bytes since the last pause
}

// write is what Vnode.Export calls.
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

// days finds the days that have rows. That takes longer than a reader waits for a silent host.
func (x *exporter) days(ctx context.Context, from *vnode.Export) ([]backup.Day, error) {
	heard := time.Now()
	found, err := from.Days(ctx, func(bytes int) error {
		if err := x.pause(ctx, bytes); err != nil || time.Since(heard) < exportBeat {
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
	out := backup.Table{Name: t.Name, Time: t.Schema().Time, Rows: v.Rows, Stamps: v.Stamps, Origins: v.Origins, More: v.Rows.Len() > 0}
	if t.Stable != nil {
		out.Stable, out.Tags, out.Values = t.Stable.Name, t.Schema().Tags(), t.Tags()
	}
	n, err := x.w.Table(&out)
	if err != nil {
		return err
	}
	return x.pause(ctx, packing*n)
}

// pause gives way to writes after so much work.
func (x *exporter) pause(ctx context.Context, bytes int) error {
	if x.unpaced += bytes; x.pace == nil || x.unpaced < paceBytes {
		return nil
	}
	bytes, x.unpaced = x.unpaced, 0
	return x.pace(ctx, bytes)
}

// A host that has no replica of a group gets its part of a backup from the master, piece
// by piece. The master keeps the export open from one piece to the next, since all of it
// shows one moment: if another host leads meanwhile, the part begins anew.

const (
	// A piece is so long, or what came in such a time: an export that gives way to
	// writes may be slow, and a call must not be.
	relayBytes = 1 << 20
	relayFor   = time.Second
	// relayIdle is how long an export waits for somebody to ask for its next piece.
	relayIdle = time.Minute
)

// relayed is one export that another host reads.
type relayed struct {
	from *io.PipeReader
	idle *time.Timer // ends it

	mu   sync.Mutex // held while a piece is made
	next uint64     // number of the next piece
	last []byte     // the piece before, for who has not got it
}

var errRelay = &sql.Error{Code: outcome.Uncoded, Text: "the master of the group has changed, or has waited too long: this part of the backup begins anew"}

// relay copies the part of a group from its master.
func (e *Engine) relay(ctx context.Context, g id.Group, known backup.Known, to io.Writer) error {
	body := binary.LittleEndian.AppendUint64(nil, rand.Uint64())
	for number := uint64(0); ; number++ {
		waiting, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaited)
		piece, err := e.cluster.Forward(waiting, g, MethodRelay, known.Append(binary.LittleEndian.AppendUint64(body[:8:8], number)))
		cancel()
		known = nil // goes with the first piece only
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

// decodeRelay reads which piece of which relay is asked for.
func decodeRelay(body []byte) (key, number uint64, known backup.Known, err error) {
	r := &reader{unpack.From(body)}
	key, number = r.Uint64(), r.Uint64()
	known, err = backup.DecodeKnown(r.Bytes(uint64(len(r.Rest()))))
	return key, number, known, errors.Join(r.end(), err)
}

// relayHere answers with a piece: a byte, which is 1 for the last one, and its bytes.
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
	piece, err := x.piece(number)
	switch {
	case err == nil:
		return piece, nil
	case outcome.Of(err) == outcome.Refused:
		return nil, outcome.Coded(err)
	}
	return nil, errRelay // to ask again would not help
}

// noRelay answers for a relay that this host does not know: the master may.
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

// openRelay begins an export for another host. It ends when it was read, when nobody
// reads it, or with the replica.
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
		e.relays.CompareAndDelete(key, x) // a repeated request for the first piece may have replaced x
	})
	e.relays.Store(key, x)
	out := &exporter{shard: e.shard(db, g), known: known, to: to, pace: e.config.Pace, cut: func(why error) { to.CloseWithError(why) }}
	go func() { to.CloseWithError(v.Export(context.WithoutCancel(ctx), out.write)) }()
	return x, nil
}

// piece is the next piece, or the one before once more.
func (x *relayed) piece(number uint64) ([]byte, error) {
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
