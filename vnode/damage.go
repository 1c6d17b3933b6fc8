package vnode

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reports which rows the local disk has lost. The store tracks damage by file and
// series, its ID for the rows of one table. Damage translates that to a table name and dates, and
// adds why the repair (repair.go) has failed. AcceptLoss ends damage that no replica can repair.

// Damage describes the unrepaired corruption in the files of a replica.
type Damage struct {
	Problem string // the first problem found; empty if there is none

	// The other fields are set only if lost rows cannot be fetched from another replica.
	Reason string   // why the repair failed
	First  LostRows // the first damaged range
	Ranges int      // total number of damaged ranges
	All    LostRows // the times that cover all of them, without a table
}

// IsDamaged reports whether a file of the replica awaits a repair.
func (v *Vnode) IsDamaged() bool { return v.Damage().Problem != "" }

// CheckCopy returns an error if the replica is damaged, and so cannot be the source for a replica that has stopped.
// That replica then cannot catch up before the damage ends, so AcceptLoss no longer waits for it.
func (v *Vnode) CheckCopy() error {
	if !v.IsDamaged() {
		return nil
	}
	v.current.Load().repairs.copyBlocked.Store(true)
	return errors.New("the files of the master are damaged")
}

// Rows describes the damaged ranges.
func (d Damage) Rows() string {
	if d.Ranges == 1 {
		return d.First.String()
	}
	return fmt.Sprintf("%s (the first of %d ranges between %s and %s)", d.First, d.Ranges, d.All.First, d.All.Last)
}

// LostRows is a time range of a table in which rows may be missing.
type LostRows struct {
	Table       string
	First, Last string // timestamps in a format that SQL accepts
}

// String describes the rows for an error message or an alarm.
func (l LostRows) String() string {
	return fmt.Sprintf("rows of table %s from %s to %s", l.Table, l.First, l.Last)
}

// Damage returns the current damage of the replica, or the zero Damage if there is none.
func (v *Vnode) Damage() (d Damage) {
	s := v.current.Load()
	reason := s.repairs.failure.Load()
	all := store.Span{From: math.MaxInt64, To: math.MinInt64}
	// Report the first file whose rows cannot be fetched, or else the first damaged file. The loop runs
	// backwards, so that an earlier file overwrites a later one.
	for _, file := range slices.Backward(s.store.Damage()) {
		if len(file.Ranges) > 0 && reason != nil {
			d = Damage{Problem: file.Reason, Reason: *reason, First: s.describe(file.Ranges[0]), Ranges: d.Ranges + len(file.Ranges)}
			for _, r := range file.Ranges {
				all = store.Span{From: min(all.From, r.From), To: max(all.To, r.To)}
			}
			d.All = s.describe(store.DamagedRange{Span: all})
		} else if d.Ranges == 0 {
			d.Problem = file.Reason
		}
	}
	return d
}

// describe converts a damaged range to the form that is shown to users.
func (s *state) describe(lost store.DamagedRange) LostRows {
	text := func(ts int64) string { return s.cfg.Precision.Time(ts).UTC().Format(time.RFC3339Nano) }
	l := LostRows{First: text(lost.From), Last: text(lost.To - 1)}
	owners, _ := catalog.ReadSeriesOwners(s.Records()) // apply.Load has checked all records
	if t := s.Catalog().Stored(owners.Table(lost.Series)); t != nil {
		l.Table = t.Name
	}
	return l
}

// AcceptLoss gives up the rows that no replica can read. It first fetches all that the other replicas still
// have in the damaged ranges, and fails if one of them does not answer or is catching up. Those replicas then
// repair their own damage from this one, so all end with the same rows. A further call continues the work.
func (v *Vnode) AcceptLoss(ctx context.Context) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		select {
		case s.repairs.sem <- struct{}{}:
			defer func() { <-s.repairs.sem }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if !s.store.Reachable() {
			return fault.ErrDiskFailure
		}
		unrepaired, err := s.assessDamage()
		if err != nil {
			return err
		}
		for _, d := range unrepaired {
			if err := s.acceptLoss(ctx, d); err != nil {
				return err
			}
		}
		return nil
	})
}

// acceptLoss ends the damaged ranges of one file. The caller holds repairs.sem.
func (s *state) acceptLoss(ctx context.Context, d store.Damage) error {
	if s.store.Reread(d) {
		return nil
	}
	minApplied := min(d.MinApplied, s.LastEntry())
	if s.repairs.copyBlocked.Load() { // a replica cannot catch up, and the copy will replace its rows
		minApplied = 0
	}
	for ranges := range slices.Chunk(d.Ranges, maxRangesPerRequest) {
		for _, peer := range s.cfg.Peers() {
			if err := s.fetchReadable(ctx, peer, store.RepairRequest{Applied: minApplied, Ranges: ranges}); err != nil {
				return fmt.Errorf("another host may still have the rows: %w", err)
			}
		}
		if _, err := s.store.Fill(&d, nil, d.Ranges[len(ranges):]); err != nil {
			return err
		}
		s.log.Warn("loss of damaged rows accepted", "first", s.describe(ranges[0]).String(), "ranges", len(ranges))
	}
	return nil
}

// fetchReadable stores the blocks that peer can read in the ranges of q.
func (s *state) fetchReadable(ctx context.Context, peer Peer, q store.RepairRequest) error {
	for len(q.Ranges) > 0 {
		response, err := s.requestRepairData(ctx, peer, q)
		if err != nil {
			return err
		}
		if err := s.store.AddFetched(response.Blocks); err != nil {
			return err
		}
		q.Ranges = slices.Concat(response.Rest, q.Ranges[response.Answered:])
	}
	return nil
}
