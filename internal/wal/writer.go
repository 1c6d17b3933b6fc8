package wal

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file adds group commit to a Log. Callers append without waiting, and a callback reports when
// their data is durable, always in order. The reserve is the spare segments that entries may not
// use on a full disk (pool.go).

// retryInterval is the retry interval while the disk is full, and the period of maintain.
const retryInterval = time.Second

// refreshInterval limits the age of the active segment, in which Open tolerates no damage. A quiet host
// would otherwise keep one for weeks.
const refreshInterval = time.Hour

// WriterConfig holds the callbacks of a Writer. Run calls them one at a time. They must not block.
type WriterConfig struct {
	// Done is called after a sync with the highest seq up to which all Appends are durable.
	Done func(seq uint64)
	// Full, if not nil, is called when Log.Full changes.
	Full func(full bool)
	// Yield, if not nil, is called between the steps that prepare segments. It has the meaning of loop.Lull.Yield.
	Yield func(ctx context.Context, urgent func() bool) error
	// Log receives log messages. If nil, they are discarded.
	Log *slog.Logger
}

// A Writer runs the background goroutines of a Log. One writes and syncs all appended data as a
// batch while the next batch accumulates. The other preallocates and reclaims segments.
//
// A seq is the number that the caller gives to an Append. It is not a batch number of the Log.
//
// Lock order: Writer.mu, then Log.mu. Neither is held during I/O.
type Writer struct {
	log         *Log
	cfg         WriterConfig
	work        loop.Waker // there may be something to write
	maintainDue loop.Waker // there may be something to maintain

	mu struct {
		sync.Mutex
		seq     uint64         // seq of the last Append accepted by the log
		waiting []queuedAppend // Appends waiting for disk space, in order
	}

	// ---- owned by Run ----
	done   uint64 // last value passed to Done
	stuck  bool   // the last batch failed because the disk was full
	full   bool   // last value passed to Full
	active uint64 // number of the active segment at the last check
}

// queuedAppend holds the arguments of an Append that waits for disk space.
type queuedAppend struct {
	seq uint64
	ops []Op
}

// NewWriter returns a Writer that does nothing until Run.
func NewWriter(log *Log, cfg WriterConfig) *Writer {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Writer{log: log, cfg: cfg, work: loop.NewWaker(), maintainDue: loop.NewWaker()}
}

// Append adds ops to the log under the number seq, which must be larger than all earlier ones. The
// entries are readable immediately, and Done reports when they are durable. Append does no I/O and
// never blocks, so the caller must limit the amount of unwritten data.
//
// An Append without ops causes a batch to be written, which checks that the disk still responds.
//
// If only the reserve is left on a full disk, an Append with entries and all later Appends are
// queued until there is space, and their ops are retained. A caller avoids this by not appending
// entries after the Full callback.
func (w *Writer) Append(seq uint64, ops []Op) {
	w.mu.Lock()
	// An Append must not overtake a queued one, even if it needs no space: Done covers all earlier numbers.
	if len(w.mu.waiting) > 0 || errors.Is(w.log.Append(ops), ErrFull) {
		w.mu.waiting = append(w.mu.waiting, queuedAppend{seq: seq, ops: ops})
	} else {
		w.mu.seq = seq
	}
	w.mu.Unlock()
	w.work.Wake()
}

// Run writes batches until ctx is done, then makes the appended data durable and returns nil. An
// error means that the log has failed. The process must then stop, because the state of the disk is
// unknown.
func (w *Writer) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	maintained := make(chan error, 1)
	go func() {
		defer stop()
		maintained <- w.maintain(ctx)
	}()

	err := w.write(ctx)
	stop()
	if other := <-maintained; err == nil {
		err = other
	}
	return err
}

// write is the loop of Run.
func (w *Writer) write(ctx context.Context) error {
	retry := time.NewTimer(loop.UntilTick(ctx, retryInterval))
	defer retry.Stop()
	for {
		select {
		case <-ctx.Done():
			return w.syncBatch()
		case <-w.work:
		case <-retry.C:
			retry.Reset(loop.UntilTick(ctx, retryInterval))
			// The timer only retries a full disk. Otherwise, w.work announces everything that is to be written.
			if !w.full {
				continue
			}
		}

		if err := w.syncBatch(); err != nil {
			return err
		}
		w.reportFull()
		if n := w.log.activeNumber(); n != w.active {
			w.active = n
			w.maintainDue.Wake()
		}
	}
}

// syncBatch writes and syncs everything appended so far.
func (w *Writer) syncBatch() error {
	// Take seq before the Flush: an Append that arrives later may not be in this batch.
	seq := w.admit()
	err := w.log.Flush()
	if err == nil {
		err = w.log.Sync()
	}
	w.stuck = errors.Is(err, ErrFull)
	if w.stuck {
		return nil
	}

	if err == nil && seq > w.done {
		w.done = seq
		w.cfg.Done(seq)
	}
	return err
}

// admit appends as many queued Appends as disk space allows, and returns the seq of the last Append
// in the log.
func (w *Writer) admit() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.mu.waiting) > 0 {
		next := w.mu.waiting[0]
		if errors.Is(w.log.Append(next.ops), ErrFull) {
			break
		}
		w.mu.seq = next.seq
		w.mu.waiting[0] = queuedAppend{}
		w.mu.waiting = w.mu.waiting[1:]
	}
	return w.mu.seq
}

// reportFull logs and reports a change of the disk-full state.
func (w *Writer) reportFull() {
	full := w.stuck || w.log.Full()
	if full == w.full {
		return
	}

	w.full = full
	if full {
		w.cfg.Log.Error("disk full: WAL is rejecting new entries")
	} else {
		w.cfg.Log.Info("disk space available: WAL is accepting entries again")
	}
	if w.cfg.Full != nil {
		w.cfg.Full(full)
	}
}

// maintain runs Log.Maintain after each segment rollover, and periodically because compaction also
// frees segments.
func (w *Writer) maintain(ctx context.Context) error {
	retry := time.NewTimer(loop.UntilTick(ctx, retryInterval))
	defer retry.Stop()
	refresh := time.NewTicker(refreshInterval)
	defer refresh.Stop()

	for {
		if err := w.log.CheckFiles(); err != nil {
			return err
		}
		for ctx.Err() == nil {
			did, err := w.log.Maintain()
			if err != nil {
				return err
			}
			if !did {
				break
			}
			if w.cfg.Yield != nil {
				_ = w.cfg.Yield(ctx, w.log.needsSpareSoon) // the loop checks ctx
			}
		}
		w.work.Wake() // Maintain may have appended records or found the disk full

		select {
		case <-ctx.Done():
			return nil
		case <-refresh.C:
			w.log.refresh()
		case <-w.maintainDue:
		case <-retry.C:
			retry.Reset(loop.UntilTick(ctx, retryInterval))
		}
	}
}
