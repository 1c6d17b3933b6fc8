package vtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// Site is a cluster with one vgroup, for tests of pipes. All sites of a test share a clock.
type Site struct {
	Replica
	T       testing.TB
	Cluster id.Cluster
	Log     *Log
	Clock   *time.Time

	NoRemovals bool // it sends deliveries as the site of a hub does

	Conflicts []delta.Conflict // the conflicts passed to SaveConflicts
	Counted   int64            // the conflicts that deliveries have reported

	open func(*Site) Replica
}

// NewSite returns a cluster that has no pipes yet. open opens its replica on s.Log, now and after
// each restart.
func NewSite(t testing.TB, cluster id.Cluster, clock *time.Time, open func(s *Site) Replica) *Site {
	s := &Site{T: t, Cluster: cluster, Log: &Log{}, Clock: clock, open: open}
	s.start()
	return s
}

func (s *Site) start() {
	s.Replica = s.open(s)
	s.Log.Replica = s.Replica
	Lead(s.T, s.Replica)
}

// Restart closes the replica, and opens it again.
func (s *Site) Restart() {
	s.Must(s.Close())
	s.start()
}

// Exec runs statements, each a second after the last one of any site.
func (s *Site) Exec(ops ...op.Op) {
	s.T.Helper()
	for _, cmd := range ops {
		*s.Clock = s.Clock.Add(time.Second)
		piped, _ := s.OutgoingPipes()
		Write(s.T, s, op.Date{HLCTime: hlc.At(*s.Clock), Piped: piped}.Wrap(cmd))
	}
}

// Must stops the test if err is not nil.
func (s *Site) Must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// OwnsAll says that every table belongs to the only vgroup of a site.
func OwnsAll(string) bool { return true }

// Deliver passes d to delta.Deliver, and records the conflicts.
func (s *Site) Deliver(d delta.Delivery) (delta.DeliveryResult, error) {
	grace := catalog.Grace{Dropped: s.Clock.UnixMilli(), Until: s.Clock.UnixMilli() + 1}
	keep := func(rows []delta.Conflict) error {
		s.Conflicts = append(s.Conflicts, rows...)
		return nil
	}
	done, err := delta.Deliver(s.T.Context(), s, d, delta.DeliverOptions{Grace: grace, Owns: OwnsAll, SaveConflicts: keep, Define: func(ctx context.Context, _ string, definition []byte) error {
		_, err := s.Write(ctx, op.Statement{Op: op.MergeStable{Definition: definition, Grace: grace}})
		return err
	}})
	s.Counted += done.Conflicts
	return done, err
}

// Sink describes another site as the destination of a batch from s.
func (s *Site) Sink(to *Site) delta.Sink {
	stream := op.StreamID{Source: s.Cluster, Sink: to.Cluster, Group: s.Group(), Pipe: 1}
	return delta.Sink{Stream: stream, Applied: []id.Index{to.StreamCheckpoint(stream).Index}, VgroupOf: func(string) int { return 0 }, Oldest: math.MinInt64, Describe: true}
}

// Send delivers a batch to another site, and returns the ranges that differ there.
func (s *Site) Send(to *Site, b *delta.Batch, cut hlc.Timestamp) (differ []delta.RowRange, _ error) {
	stream := s.Sink(to).Stream
	for _, p := range append(b.Payloads[0], delta.Payload{}) {
		d := delta.Delivery{Stream: stream, StreamCheckpoint: to.StreamCheckpoint(stream), ResyncCutoff: cut, NoRemovals: s.NoRemovals, Payload: p.Bytes}
		if p.Bytes == nil {
			d.Position = cmp.Or(b.Last, d.Position)
		}
		done, err := to.Deliver(d)
		if err != nil {
			return nil, err
		}
		for _, n := range done.Differ {
			differ = append(differ, p.Ranges[n])
		}
	}
	return differ, nil
}

// Ship sends another site the changes that it lacks, from the log if possible or else by a resync.
func (s *Site) Ship(to *Site) error {
	ctx, after := s.T.Context(), s.Sink(to).Applied[0]
	b, err := delta.Extract(s, after, s.Log.Entries[after:], s.Sink(to))
	if err == nil {
		_, err = s.Send(to, b, 0)
		return err
	}
	pin, err := s.StartResync(ctx, 1, false, nil)
	s.Must(err)
	_, err = s.Send(to, &delta.Batch{Payloads: make([][]delta.Payload, 1), Last: pin.Confirmed}, 0)
	for at := (delta.Cursor{}); !at.End && err == nil; {
		b, _, err = delta.ResyncStep(ctx, s, &at, pin.Confirmed, delta.Scope{}, 1, s.Sink(to))
		s.Must(err)
		var differ []delta.RowRange
		if differ, err = s.Send(to, b, pin.Confirmed.HLCTime); err == nil {
			b, err = delta.FetchRows(ctx, s, differ, pin.Confirmed, s.Sink(to))
			s.Must(err)
			_, err = s.Send(to, b, pin.Confirmed.HLCTime)
		}
	}
	return err
}

// Exchange ships in both directions, often enough to deliver the changes that deliveries cause.
func Exchange(a, b *Site) (err error) {
	for range 4 {
		err = errors.Join(a.Ship(b), b.Ship(a))
	}
	return err
}

// Summary returns the checksum of all tables.
func (s *Site) Summary() (sum delta.Summary) {
	for at := (delta.Cursor{}); !at.End; {
		part, err := delta.Summarize(s.T.Context(), s, &at, block.Range{}.OrAllTime(), 1, OwnsAll)
		s.Must(err)
		sum.Add(part)
	}
	return sum
}

// Text formats all tables with their tags and rows. Columns are sorted by name.
func (s *Site) Text() string {
	CheckTagIndex(s.T, s)
	var lines []string
	for _, t := range s.Tables() {
		var columns, tags []string
		for _, c := range t.Schema().Live() {
			columns = append(columns, c.Name)
		}
		for i, c := range t.Schema().Tags() {
			tags = append(tags, c.Name+"="+ValueText(t.Tags()[i]))
		}
		slices.Sort(columns)
		lines = append(lines, fmt.Sprint(columns, tags, ScanText(s.T, s, ScanRequest{Table: t.Name, Columns: columns})))
	}
	return strings.Join(lines, "; ")
}

// FirstDelivery fills the new site a, and returns its delivery for the empty sink b,
// with definitions, tables, tombstones and rows.
func FirstDelivery(a, b *Site) delta.Delivery {
	a.Must(Exchange(a, b))
	a.Exec(CreatePumps, Pump(1, 1, 1, 2, 2, 2), RenamePumps("v", "w"))
	// The recorded DELETE is not limited to KEEP.
	*a.Clock = a.Clock.Add(time.Second)
	_, err := a.Propose(a.T.Context(), op.KindDelete, op.Append(nil, op.Delete{Table: "p", Range: block.Range{From: 0, To: Now.UnixMilli() + 2}}))
	a.Must(err)
	a.Exec(op.CreateTable{Name: "d", Columns: CreatePumps.Columns}, op.Trash{Name: "d"}, op.CreateTable{Name: "d", Columns: CreatePumps.Columns}, InsertInto("d", 3, 3, 3))
	to := a.Sink(b)
	batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
	a.Must(err)
	return delta.Delivery{Stream: to.Stream, StreamCheckpoint: op.StreamCheckpoint{Count: b.StreamCheckpoint(to.Stream).Count, Position: batch.Last}, Payload: batch.Payloads[0][0].Bytes}
}
