package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file finds and repairs rows that the local disk has lost. A damaged range is a time range of
// one series (the rows of one table) in which rows may be missing. The receiver of most methods, state,
// is the replica's open store and state machine (state.go).
//
//   - Scrub reads all files, to find corruption before a query does.
//   - retryAfterRepair runs a read again once the damage that it encountered is repaired.
//   - repair fetches the damaged ranges from a peer, another replica of the group.
//   - RepairData answers such a request on the peer.
//   - Damage (damage.go) reports what is still unrepaired, and AcceptLoss gives it up.
//
// A repair bypasses the log, so it must change nothing except the lost rows. Two checks ensure that:
//
//  1. The peer must have applied every entry whose rows were in the damaged file, or RepairData
//     refuses. The peer then has each lost value, or the write that replaced or deleted it.
//  2. This replica must have applied every entry that the peer had applied when it answered;
//     requestRepairData waits for that. Otherwise the fetched blocks could reveal later writes early.
//
// For example, if the file had rows up to entry 100 and the peer answers at entry 120, this replica
// stores the answer once it has applied entry 120 itself.
//
// The store owns the list of damaged ranges (store/damage.go). A background goroutine and any read
// that encounters damage may start a repair; repairs.sem admits one at a time.

// assessDamage converts the corruption that readers have found into damaged ranges, and drops the ranges
// whose rows were deleted or have expired. It returns the files that still have damaged ranges.
// The caller holds repairs.sem.
func (s *state) assessDamage() (unrepaired []store.Damage, err error) {
	damage := s.store.Damage()
	if len(damage) == 0 {
		return nil, nil
	}

	records := s.Records() // read after the files, so the records cover all their series
	applied, err := catalog.ReadApplied(records)
	if err != nil {
		return nil, err
	}
	series, err := catalog.AllSeries(records)
	if err != nil {
		return nil, err
	}

	for _, d := range damage {
		if d.HasUnregistered && s.store.RegisterDamage(d, series, applied.HLCTime) {
			s.repairs.lastProgress = time.Now()
		}
	}

	for _, d := range s.store.Damage() {
		// Keep only the ranges worth fetching: the table still exists, and the rows have neither expired
		// nor been purged. Fill without blocks just records the shorter list.
		var needed []store.DamagedRange
		for _, lost := range d.Ranges {
			_, tableExists := slices.BinarySearch(series, lost.Series)
			if tableExists && lost.To > applied.StoredRange().From {
				deleted := catalog.HoldsOf(records, lost.Series).Final
				expired := applied.Expiry.Tombstones.ForSeries(lost.Series)
				needed = deleted.Union(expired).AppendUncovered(needed, lost)
			}
		}

		if _, err := s.store.Fill(&d, nil, needed); err != nil {
			return nil, err
		}
		if len(d.Ranges) > 0 {
			unrepaired = append(unrepaired, d)
		}
	}
	return unrepaired, nil
}

// Peer calls Vnode.RepairData or Vnode.DeletedRanges on another replica of the group.
type Peer func(ctx context.Context, request []byte) ([]byte, error)

const (
	// repairTimeout is how long a repair without progress is retried, with repairRetryInterval between
	// attempts. The other replica may lag briefly, or find damage of its own.
	repairTimeout       = 3 * time.Second
	repairRetryInterval = 50 * time.Millisecond
	// repairBackoff is the backoff after a repair has given up. Statements that need the lost rows
	// fail immediately during it.
	repairBackoff = 2 * time.Second
	// rereadInterval is the interval between attempts to reread data that no replica can supply. A
	// bad sector can block the whole disk for seconds.
	rereadInterval = time.Minute
	// repairRequestTimeout is the timeout of one request.
	repairRequestTimeout = 5 * time.Second
	// maxRangesPerRequest is the maximum number of damaged ranges in a request.
	maxRangesPerRequest = 1024
)

var (
	errNoPeer     = errors.New("there is no other replica")
	errLostOnPeer = errors.New("the other replica has also lost rows in that range")
)

// repairs tracks the repair progress of a state.
type repairs struct {
	failure atomic.Pointer[string] // why the repair gave up; nil if it has not
	sem     chan struct{}          // semaphore; holds a token during a repair

	copyBlocked atomic.Bool // another replica needs a copy of this one, and the current damage prevents that

	// Guarded by sem:
	lastProgress time.Time // when damaged ranges were last found or filled
	lastFailure  time.Time // when a repair last gave up
	lastReread   time.Time // when the damaged files were last read again
}

// runRepairs repairs the damage that compactions, snapshots and scrubs find, until ctx ends.
func (s *state) runRepairs(ctx context.Context) {
	for loop.Tick(ctx, time.Second) == nil {
		s.repair(ctx)
	}
}

// retryAfterRepair calls read, and calls it again after each repair of damage that it encountered.
// read must open a new view on each call.
func (s *state) retryAfterRepair(ctx context.Context, read func() error) error {
	for {
		if again, err := s.tryRepair(ctx, read()); !again {
			return err
		}
	}
}

// tryRepair attempts a repair if err is a fault.ErrDamaged, and reports whether the caller should retry.
// If rows remain lost, the returned error identifies them.
func (s *state) tryRepair(ctx context.Context, err error) (bool, error) {
	if !errors.Is(err, fault.ErrDamaged) {
		return false, err
	}
	what := "some rows"
	if damage, ok := errors.AsType[*store.DamageError](err); ok {
		s.repair(ctx)
		if ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		if s.store.CanRetryRead(damage) {
			return true, err
		}
		what = s.describe(damage.Range).String()
	}
	if !s.store.Reachable() {
		return false, fault.ErrDiskFailure
	}
	return false, fmt.Errorf("cannot read %s: %w, and no other host can supply them; see SHOW ALARMS", what, fault.ErrDamaged)
}

// repair fills damaged ranges until none is left, it makes no more progress, or ctx ends.
//
// Each attempt assesses the damage and requests the lost rows from the other replicas. If that fails,
// it rereads the local files, in case the disk has recovered. It gives up after repairTimeout
// without progress, or at once if there is no other replica, and records the reason for Damage.
func (s *state) repair(ctx context.Context) {
	r := &s.repairs
	select {
	case r.sem <- struct{}{}:
		defer func() { <-r.sem }()
	case <-ctx.Done():
		return
	}

	for {
		unrepaired, err := s.assessDamage()
		// Back off if the last repair has just given up and nothing has changed since.
		if len(unrepaired) > 0 && !r.lastProgress.After(r.lastFailure) && time.Since(r.lastFailure) < repairBackoff {
			return
		}

		for _, d := range unrepaired {
			err = cmp.Or(err, s.fetch(ctx, &d))
		}
		if err != nil && s.reread() {
			continue
		}

		switch {
		case err == nil:
			r.failure.Store(nil)
			r.copyBlocked.Store(false)
			return
		case ctx.Err() != nil:
			return
		case time.Since(r.lastProgress) >= repairTimeout, errors.Is(err, errNoPeer):
			reason := err.Error()
			r.lastFailure = time.Now()
			if r.failure.Swap(&reason) == nil {
				s.log.Error("fetching damaged rows from another host failed: see SHOW ALARMS", "err", err)
			}
			return
		}
		_ = loop.Pause(ctx, repairRetryInterval) // the next iteration checks ctx
	}
}

// reread reads the damaged files again, at most once per rereadInterval. It reports whether any of
// them has become readable.
func (s *state) reread() (readable bool) {
	if time.Since(s.repairs.lastReread) < rereadInterval {
		return false
	}
	for _, d := range s.store.Damage() {
		readable = len(d.Ranges) > 0 && s.store.Reread(d) || readable
	}
	s.repairs.lastReread = time.Now()
	return readable
}

// fetch fills the damaged ranges of a file, trying each other replica in turn.
func (s *state) fetch(ctx context.Context, d *store.Damage) error {
	err := errNoPeer
	for _, peer := range s.cfg.Peers() {
		if err = s.fetchFrom(ctx, peer, d); err == nil {
			s.log.Warn("damaged rows repaired from another host", "detail", d.Reason)
			break
		}
	}
	return err
}

// fetchFrom requests the damaged ranges of d from one replica, in batches, and stores the blocks
// that it returns. It returns errLostOnPeer if some of the ranges are damaged there too.
func (s *state) fetchFrom(ctx context.Context, peer Peer, d *store.Damage) error {
	var lost []store.DamagedRange
	for todo := d.Ranges; len(todo) > 0; {
		// MinApplied may be an election entry, which no peer reports as applied, so LastEntry caps it.
		response, err := s.requestRepairData(ctx, peer, store.RepairRequest{
			Applied: min(d.MinApplied, s.LastEntry()),
			Ranges:  todo[:min(len(todo), maxRangesPerRequest)],
		})
		if err != nil {
			return err
		}
		// The response is limited in size. Request the ranges that did not fit again.
		todo = slices.Concat(response.Rest, todo[response.Answered:])
		lost = append(lost, response.Lost...)
		if smaller, err := s.store.Fill(d, response.Blocks, slices.Concat(lost, todo)); err != nil {
			return err
		} else if smaller {
			s.repairs.lastProgress = time.Now()
		}
	}
	if len(lost) > 0 {
		return errLostOnPeer
	}
	return nil
}

// requestRepairData requests repair data, and waits until this replica has caught up with the sender.
func (s *state) requestRepairData(ctx context.Context, peer Peer, q store.RepairRequest) (*store.RepairData, error) {
	ctx, cancel := context.WithTimeout(ctx, repairRequestTimeout)
	defer cancel()
	response, err := peer(ctx, q.Encode())
	if err != nil {
		return nil, err
	}
	p, err := q.ParseResponse(response)
	for err == nil && s.Applied().Index < p.Applied {
		if loop.Pause(ctx, time.Millisecond) != nil {
			err = fmt.Errorf("this replica has not yet applied entry %d", p.Applied)
		}
	}
	return p, err
}

// RepairData returns the repair data that another replica has requested for its lost rows. It does not
// wait for a local repair, which may itself be waiting for that replica.
func (v *Vnode) RepairData(request []byte) ([]byte, error) {
	s, err := v.acquireState()
	if err != nil {
		return nil, err
	}
	defer s.release()
	return s.repairData(request)
}

// RepairDataIn is Vnode.RepairData for the replica in cfg.Dir, which must not be open. It changes no file.
// It uses only the fields of cfg that identify the replica, and Precision and Keep.
func RepairDataIn(cfg Config, request []byte, log *slog.Logger) ([]byte, error) {
	dir, start, err := statedir.Newest(cfg.Dir)
	if err != nil {
		return nil, err
	}
	cfg.Disk = store.NewDisk(nil)
	s, err := (&Vnode{cfg: cfg, log: log}).openState(dir, start)
	if err != nil {
		return nil, err
	}
	defer s.close()
	return s.repairData(request)
}

func (s *state) repairData(request []byte) ([]byte, error) {
	q, err := store.ParseRepairRequest(request)
	if err != nil {
		return nil, err
	}

	series := make([]store.Series, len(q.Ranges))
	for i, g := range q.Ranges {
		series[i] = g.Series
	}
	view := s.OpenSeries(slices.Compact(series), store.AllTime)
	defer view.Close()

	at, err := catalog.ReadApplied(view.Records)
	if err != nil {
		return nil, err
	}
	if at.Index < q.Applied {
		return nil, fmt.Errorf("the other replica is behind: it has applied entry %d, but entry %d is required", at.Index, q.Applied)
	}

	p, err := view.ReadRepairData(q.Ranges)
	if err != nil {
		return nil, err
	}

	// A file system that was shut down fails every read. The other replica must not conclude that the rows are
	// lost here.
	if len(p.Lost) > 0 && !s.store.Reachable() {
		return nil, fault.ErrDiskFailure
	}

	p.Applied = at.Index
	return p.Encode(), nil
}

// Scrub reads and verifies the files of the replica, all of them if from is zero. It calls throttle
// with the size of each chunk that it has read, and with the value of from that would resume at that
// file. throttle limits the rate of the scrub by blocking.
//
// Corruption is not returned as an error: Run repairs it, and Damage reports it until then. An
// error means that the scrub is incomplete. It is the cause of ctx, fault.ErrClosed, fault.ErrReplaced, or
// the error that prevented reading.
func (v *Vnode) Scrub(ctx context.Context, from uint64, throttle func(ctx context.Context, file uint64, bytes int) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		err := s.store.Scrub(from, func(file uint64, bytes int) error {
			return cmp.Or(throttle(ctx, file, bytes), context.Cause(ctx))
		})
		return cmp.Or(context.Cause(ctx), err)
	})
}

// CheckFiles is like Scrub, but finds only missing and truncated files, and is quick.
func (v *Vnode) CheckFiles(ctx context.Context) error {
	return v.withState(ctx, func(_ context.Context, s *state) error { return s.store.CheckFiles() })
}
