package replication

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file implements the actions of a Sender that deliver data to the sink.

// A Task describes one batch, for status and metrics.
type Task struct {
	Act   Action         // Ship or Compare
	First id.Index       // first entry; for Compare, the resync start
	Upto  vnode.Position // last entry
	Ended time.Time
	Took  time.Duration
	Lag   time.Duration // from the first entry's HLC timestamp until the sink had the batch
	Counts
}

// Counts holds the number of bytes sent and the number of rows by outcome.
type Counts struct {
	Bytes    int64 // batch size before compression
	Sent     int64
	Filtered int64 // the sink has them already, or receives them from their origin
	Skipped  int64 // skipped by an operator
	vnode.RowCounts
}

// Add adds o to c.
func (c *Counts) Add(o Counts) {
	c.Bytes, c.Sent, c.Filtered, c.Skipped = c.Bytes+o.Bytes, c.Sent+o.Sent, c.Filtered+o.Filtered, c.Skipped+o.Skipped
	c.RowCounts.Add(o.RowCounts)
}

// transfer holds the state of one action that delivers batches to the sink.
type transfer struct {
	*Sender
	began    time.Time
	sink     vnode.Sink
	cut      hlc.Timestamp
	receipts []vnode.StreamCheckpoint
	counts   Counts
}

func (s *Sender) newTrip() *transfer {
	t := &transfer{Sender: s, began: s.cfg.Now(), receipts: slices.Clone(s.stream.Receipts)}
	t.sink = vnode.Sink{
		Stream: s.cfg.Hello.Stream, Direct: s.welcome.Direct, OwnOnly: s.cfg.Pipe.OwnOnly, Oldest: s.welcome.Oldest, Lost: s.welcome.Lost,
		VgroupOf: func(name string) int { return mnode.Shard(name, len(t.receipts)) }, Describe: s.stream.Trouble.Describe,
	}
	t.sink.Stream.Sink = s.welcome.Origin
	for _, r := range t.receipts {
		t.sink.Applied = append(t.sink.Applied, r.Index)
	}
	if len(s.cfg.Skips) > 0 {
		t.sink.Skips = func(name string, entry id.Index) bool {
			return slices.ContainsFunc(s.cfg.Skips, func(k mnode.Skip) bool { return k.Covers(name, entry) })
		}
	}
	return t
}

func (s *Sender) ship(ctx context.Context) (e Shipped, _ error) {
	t, v := s.newTrip(), s.cfg.Vnode
	latest, _ := v.Latest()
	after := max(s.stream.Read, v.RetentionPin(s.cfg.Pipe.Number).After)
	entries, err := s.cfg.Committed(ctx, after, s.stream.BatchBytes())
	if err != nil {
		return e, err
	}
	for len(entries) > 0 && entries[len(entries)-1].Index > latest { // drop entries that may not be applied yet
		entries = entries[:len(entries)-1]
	}
	if len(entries) == 0 {
		return e, &Failure{Cause: Unavailable, Text: fmt.Sprintf("the log has no entry after %d yet", after)}
	}
	t.sink.Roster = &s.roster
	b, err := v.Extract(after, entries, t.sink)
	if err != nil {
		return e, err
	}
	if b.Horizon > b.Upto.Index {
		if err := t.setHorizon(ctx, b); err != nil {
			return e, err
		}
	}
	s.batch = Task{Act: Ship, First: after + 1, Upto: b.Upto}
	if _, err := t.deliver(ctx, b); err != nil {
		t.fail()
		return e, err
	}
	if b.Upto.Index != 0 {
		t.end(s.cfg.Now().Sub(b.Since.Time()))
	}
	read := entries[len(entries)-1].Index
	return Shipped{Read: read, Upto: b.Upto, Omitted: b.Omitted, More: read < latest, Receipts: t.receipts}, nil
}

// setHorizon sends the horizon of a batch to every vgroup of the sink. If the source is later
// restored to a point between the batch and the DROP, the stream notices that and resyncs.
func (t *transfer) setHorizon(ctx context.Context, b *vnode.Batch) error {
	entries, err := t.cfg.Committed(ctx, b.Horizon-1, 1)
	if err != nil {
		return err
	}
	for i := range t.receipts {
		if t.receipts[i].Horizon = vnode.PositionOf(entries[0]); len(b.Parcels[i]) == 0 {
			b.Parcels[i] = make([]vnode.Payload, 1)
		}
	}
	return nil
}

func (s *Sender) compare(ctx context.Context) (e Compared, _ error) {
	t, v, anchor := s.newTrip(), s.cfg.Vnode, s.stream.Anchor
	t.cut, e.Cursor, s.batch = anchor.Stamp, s.stream.Repair.Cursor, Task{Act: Compare, First: anchor.Index, Upto: anchor}
	b, read, err := v.ResyncStep(ctx, &e.Cursor, anchor, s.stream.BatchBytes(), t.sink)
	if err != nil {
		return e, err
	}
	differ, err := t.deliver(ctx, b)
	if err == nil && len(differ) > 0 {
		if b, err = v.Fetch(ctx, differ, anchor, t.sink); err == nil {
			_, err = t.deliver(ctx, b)
		}
	}
	if err != nil {
		t.fail()
		return e, err
	}
	t.end(0)
	e.RepairedRows, e.Receipts = t.counts.Stored, t.receipts
	return e, s.cfg.Throttle(ctx, read+int(t.counts.Bytes))
}

func (s *Sender) confirm(ctx context.Context, vgroups []int) (Confirmed, error) {
	t := s.newTrip()
	b := &vnode.Batch{Parcels: make([][]vnode.Payload, len(t.receipts)), Upto: s.stream.At}
	for _, i := range vgroups {
		if b.Parcels[i] = make([]vnode.Payload, 1); s.stream.Phase == Resetting {
			t.receipts[i].Position, t.receipts[i].Horizon = vnode.Position{}, vnode.Position{} // it may be of another history, and further
		}
	}
	_, err := t.deliver(ctx, b)
	return Confirmed{t.receipts}, err
}

// fail saves the counts of a partly delivered batch for the next task of the same kind. The vgroups
// that accepted those rows will not receive them again.
func (t *transfer) fail() {
	c := t.counts.RowCounts
	t.uncounted[t.batch.Act].Add(Counts{Sent: c.Stored + c.TooOld + c.Dropped, RowCounts: c})
}

func (t *transfer) end(lag time.Duration) {
	if task := t.batch; t.cfg.Done != nil {
		task.Ended, task.Lag, task.Counts = t.cfg.Now(), max(lag, 0), t.counts
		task.Add(t.uncounted[task.Act])
		t.uncounted[task.Act] = Counts{}
		task.Took = task.Ended.Sub(t.began)
		t.cfg.Done(task)
	}
}

// vgroupResult is the result of delivering a batch to one vgroup of the sink.
type vgroupResult struct {
	Counts
	differ []vnode.RowRange
	err    error
}

// deliver sends b to every vgroup for which it has data, and returns the row ranges that differ.
func (t *transfer) deliver(ctx context.Context, b *vnode.Batch) (differ []vnode.RowRange, err error) {
	legs, slots := make([]vgroupResult, len(b.Parcels)), make(chan struct{}, t.cfg.Parallel)
	var all sync.WaitGroup
	for i := range b.Parcels {
		if len(b.Parcels[i]) == 0 {
			continue
		}
		if t.cfg.Parallel == 1 || len(legs) == 1 {
			legs[i] = t.deliverTo(ctx, i, b)
			continue
		}
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			legs[i] = t.deliverTo(ctx, i, b)
		})
	}
	all.Wait()
	t.counts.Add(Counts{Sent: b.Rows, Filtered: b.Filtered, Skipped: b.Skipped})
	for _, l := range legs {
		t.counts.Add(l.Counts)
		if differ = append(differ, l.differ...); l.err != nil && (err == nil || FailureOf(l.err).Table != "") {
			err = l.err // prefer a schema conflict, which may have caused the other failures
		}
	}
	return differ, err
}

// deliverTo sends one vgroup its parts of b. The last part advances the vgroup's position.
func (t *transfer) deliverTo(ctx context.Context, vgroup int, b *vnode.Batch) (l vgroupResult) {
	for i, p := range b.Parcels[vgroup] {
		d := vnode.Delivery{Stream: t.sink.Stream, StreamCheckpoint: t.receipts[vgroup], Cut: t.cut, Again: t.cut != 0 && t.stream.Repair.Pass > 1, Parcel: p.Bytes}
		d.SourceLost = t.stream.Phase == Resetting && t.stream.lost
		if d.Omitted = union(t.stream.Omitted, b.Omitted); i == len(b.Parcels[vgroup])-1 && b.Upto.Index > d.Index {
			d.Position = b.Upto
		}
		if d.Horizon.Index <= d.Index {
			d.Horizon = vnode.Position{}
		}
		var done vnode.Delivered
		if done, l.err = t.cfg.Sink.Deliver(ctx, Request{Database: t.cfg.Hello.Database, Group: t.welcome.Groups[vgroup], Delivery: d}); l.err != nil {
			break
		}
		t.receipts[vgroup] = done.Receipt
		l.Add(Counts{Bytes: int64(len(p.Bytes)), RowCounts: done.RowCounts})
		for n, stretch := range p.Stretches {
			if _, differs := slices.BinarySearch(done.Differ, n); differs {
				l.differ = append(l.differ, stretch)
			}
		}
	}
	return l
}
