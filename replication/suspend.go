package replication

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file keeps a schema conflict in one table from stopping the others. The stream suspends that table:
// batches leave it out, together with its child tables. Messages for users say that it is "held back".
//
//	replicated ── refused suspendRefusals times ──▶ suspended ──▶ a probe sends only its definition
//	    ▲                                               ▲              │ refused    │ accepted
//	    │                                               └──────────────┘            │
//	    └─────────────────── a resync sends what was left out ◀─────────────────────┘
//
// Every resync starts without suspensions, and finds the remaining conflicts again.
//
// Invariant: a batch leaves out a table only after its suspension is stored in the retention pin. A suspension
// ends only with the start of a resync, or with an operator's SKIP of all that it has left out.

const (
	// suspendRefusals gives other streams time to deliver a DROP or RENAME that resolves the conflict.
	suspendRefusals = 4
	// maxSuspended bounds the size of the retention pin. A further conflict stops the stream.
	maxSuspended    = 1024
	maxConflictText = 2000 // bytes
)

// A Suspension is a table or super table that a stream leaves out.
type Suspension struct {
	Table       string
	First, Last id.Index // entries that include the refused batch
}

// maySuspend reports whether the stream should suspend the table of a refusal instead of retrying.
func (s *Stream) maySuspend(f *Failure) bool {
	if f.Table == "" {
		return false
	}
	isNew := !slices.ContainsFunc(s.Suspended, func(x Suspension) bool { return x.Table == f.Table })
	return isNew && s.Retry.Refusals >= suspendRefusals && len(s.Suspended) < maxSuspended
}

// suspend adds a suspension, which is saved before the next batch.
func (s *Stream) suspend(now time.Duration, latest id.Index, f *Failure) {
	x := Suspension{Table: printable.Truncate(f.Table, catalog.MaxNameBytes), First: s.ScannedIndex + 1, Last: latest}
	if s.last.Action == Compare {
		x.First = s.ResyncStart.Index
	}

	s.Suspended = append(slices.Clone(s.Suspended), x)
	s.setConflict(f)

	s.pending.confirm = true
	s.due.confirm = now
	s.due.probe = now + s.Interval.probeInterval()
}

func (s *Stream) setConflict(f *Failure) {
	s.Conflict = printable.Truncate(f.Text, maxConflictText)
}

// onProbed starts a resync if the conflict of the first suspension has ended. Otherwise it moves that
// suspension to the end, so that all are probed in turn.
func (s *Stream) onProbed(e Probed) {
	s.setCheckpoints(e.Checkpoints)
	if e.Refusal == nil {
		s.planResync("the schema conflict of "+s.Suspended[0].Table+" has ended", 0)
		return
	}
	s.Suspended = slices.Concat(s.Suspended[1:], s.Suspended[:1])
	s.setConflict(e.Refusal)
}

// releaseSkipped ends the suspensions whose omitted entries an operator has all skipped.
func (s *Stream) releaseSkipped(now time.Duration, skips []meta.Skip) {
	var shipped id.Index
	for _, checkpoint := range s.Checkpoints {
		shipped = max(shipped, checkpoint.Index)
	}

	for _, k := range skips {
		skipped := func(x Suspension) bool { return k.Covers(x.Table, x.First) && k.Last >= max(x.Last, shipped) }
		if slices.ContainsFunc(s.Suspended, skipped) {
			s.Suspended = slices.DeleteFunc(slices.Clone(s.Suspended), skipped)
			s.pending.confirm = true
			s.due.confirm = now
		}
	}
}

// suspendedTables returns the tables that a batch may leave out.
func (s *Sender) suspendedTables() map[string]bool {
	if len(s.stream.Suspended) == 0 {
		return nil
	}
	tables := map[string]bool{}
	for _, x := range progressOf(s.cfg.Vnode.RetentionPin(s.cfg.Pipe.Number)).Suspended {
		tables[x.Table] = slices.Contains(s.stream.Suspended, x)
	}
	return tables
}

// probe sends the definition of the first suspended table.
func (s *Sender) probe(ctx context.Context) (Probed, error) {
	t := s.newTransfer()
	b, err := delta.Describe(s.cfg.Vnode, s.stream.Suspended[0].Table, s.shipsAfter(), t.sink)
	if err != nil {
		return Probed{}, err
	}

	_, err = t.deliver(ctx, b)
	if err != nil && FailureOf(err).Cause == Refused {
		return Probed{Refusal: FailureOf(err), Checkpoints: t.checkpoints}, nil
	}
	return Probed{Checkpoints: t.checkpoints}, err
}

// showSuspended makes a status report that the sink lacks the suspended tables of p.
func (s *Status) showSuspended(p *Progress) {
	if len(p.Suspended) == 0 {
		return
	}

	for _, x := range p.Suspended {
		s.Current = min(s.Current, x.First-1)
	}
	s.Suspended = len(p.Suspended)
	s.Failure = Failure{Cause: Refused, Table: p.Suspended[len(p.Suspended)-1].Table, Text: p.Conflict}
	s.Failing = failureLogDelay
	s.Refusals = suspendRefusals
}
