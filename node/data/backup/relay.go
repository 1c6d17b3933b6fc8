package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// A host without a replica of a vgroup relays its backup from the leader in chunks. The leader
// keeps the export open between chunks, because it is a snapshot of one log index. If the
// leader changes, the vgroup's backup must restart.
//
// On the leader, one goroutine writes each export into an io.Pipe, and requests read from it under
// relayedExport.mu. The last chunk is kept, so a request may be repeated.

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

var errRelay = &sql.Error{
	Code: errcode.Uncoded,
	Text: "the master of the vgroup changed or timed out: the backup of this vgroup must start again",
}

// relay copies the backup of g from its leader to the writer. A random key identifies the export
// at the leader. The messages, with sizes in bytes, are:
//
//	request  = key:8 chunkNumber:8 known   (format.Known)
//	response = isLast:1 data
func (b *Service) relay(ctx context.Context, g id.Group, known format.Known, to io.Writer) error {
	body := binary.LittleEndian.AppendUint64(nil, rand.Uint64())
	for number := uint64(0); ; number++ {
		waitCtx, cancel := context.WithTimeoutCause(ctx, b.config.MaxWait, outcome.ErrWaitTimeout)
		chunk, err := b.cluster.Forward(waitCtx, g, MethodRelay, known.Append(binary.LittleEndian.AppendUint64(body[:8:8], number)))
		cancel()
		known = format.Known{} // sent only with the first request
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
func decodeRelay(body []byte) (key, number uint64, known format.Known, err error) {
	r := &route.Reader{Reader: unpack.From(body)}
	key, number = r.Uint64(), r.Uint64()
	known, err = format.DecodeKnown(r.Bytes(uint64(len(r.Rest()))))
	return key, number, known, errors.Join(r.Finish(), err)
}

// handleRelay returns the requested chunk, preceded by a byte that is 1 for the last chunk.
func (b *Service) handleRelay(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	key, number, known, err := decodeRelay(body)
	if err != nil {
		return nil, err
	}
	open, _ := b.relays.Load(key)
	x, ok := open.(*relayedExport)
	if !ok {
		if number > 0 {
			return nil, b.noRelayError(ctx, g)
		}
		if x, err = b.openRelay(ctx, g, key, known); err != nil {
			return nil, err
		}
	}
	chunk, err := x.readChunk(number)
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
func (b *Service) noRelayError(ctx context.Context, g id.Group) error {
	v, ok := b.cluster.Vnode(g)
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
func (b *Service) openRelay(ctx context.Context, g id.Group, key uint64, known format.Known) (*relayedExport, error) {
	v, ok := b.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	db, err := b.databaseOf(g)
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
		b.relays.CompareAndDelete(key, x) // a retry of the first request may have replaced x
	})
	b.relays.Store(key, x)

	out := &exporter{
		db:        db,
		shard:     b.shard(db, g),
		known:     known,
		to:        to,
		throttle:  b.config.Throttle,
		interrupt: func(cause error) { to.CloseWithError(cause) },
	}
	// The export outlives this request: later requests read its other chunks.
	go func() { to.CloseWithError(v.Export(context.WithoutCancel(ctx), out.write)) }()
	return x, nil
}

// readChunk returns the chunk with the given number, which must be the next or the previous one.
func (x *relayedExport) readChunk(number uint64) ([]byte, error) {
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
		n += more
		if errors.Is(err, io.EOF) {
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
