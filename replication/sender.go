package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Config says what a Sender ships. It is fixed after NewSender: when the pipe changes, another one goes on.
type Config struct {
	Hello  Hello
	Pipe   mnode.Pipe
	Skips  []mnode.Skip // of this stream
	Vnode  *vnode.Vnode // which leads its group
	Groups []id.Group   // of its database
	Sink   Sink
	// Committed reads the committed entries of the group after one: at least one, and about so many bytes.
	// If they are cut off it fails with vnode.ErrGap.
	Committed func(ctx context.Context, after id.Index, bytes int) ([]consensus.Entry, error)
	// Pace waits until a repair may have read so many bytes.
	Pace func(ctx context.Context, bytes int) error
	// Now is the clock that stamps are made of. Pauses do not go by it.
	Now func() time.Time
	// ObserveClock, if not nil, receives the sink's time after each greeting.
	ObserveClock func(time.Time)
	// Parallel is to how many vgroups of the sink it delivers at a time. Default 8.
	Parallel int
	// Done, if set, is told of each batch that had something for a pipe. It must not wait.
	Done func(Task)
	Log  *slog.Logger
}

// Sender is the shell of a Stream. It belongs to one goroutine, but for Status.
type Sender struct {
	cfg    Config
	status atomic.Pointer[Status]

	// ---- owned by the caller of Run, or of Next and Do ----
	stream  Stream
	event   Event // what has come of the last effect
	welcome Welcome
	skew    time.Duration
	batch   Task // the last one that was begun
	said    Status
	roster  vnode.Roster
	// uncounted is what batches have done before they failed, by their act.
	uncounted [Note + 1]Counts
}

// NewSender makes a Sender that does nothing by itself.
func NewSender(cfg Config) *Sender {
	cfg.Parallel = cmp.Or(cfg.Parallel, 8)
	s := &Sender{cfg: cfg}
	s.publish(0)
	return s
}

// Run ships until ctx ends.
func (s *Sender) Run(ctx context.Context) {
	for began := time.Now(); ctx.Err() == nil; {
		_, moved := s.cfg.Vnode.Latest()
		effect := s.Next(time.Since(began))
		if effect.Act != Wait {
			s.Do(ctx, effect)
			continue
		}
		if !effect.ForLog {
			moved = nil
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-time.After(effect.Until - time.Since(began)):
		}
	}
}

// Next steps the stream. Unless the effect is to wait, Do comes before the next call.
func (s *Sender) Next(now time.Duration) Effect {
	latest, _ := s.cfg.Vnode.Latest()
	effect := s.stream.Step(now, latest, s.event)
	s.event = nil
	s.publish(now)
	return effect
}

// Do carries an effect out.
func (s *Sender) Do(ctx context.Context, e Effect) {
	var err error
	switch e.Act {
	case Greet:
		s.event, err = s.greet(ctx)
	case Anchor:
		s.event, err = s.anchor(ctx, e.Doubt)
	case Ship:
		s.event, err = s.ship(ctx)
	case Compare:
		s.event, err = s.compare(ctx)
	case Confirm:
		s.event, err = s.confirm(ctx, e.Vgroups)
	case Note:
		s.event, err = s.note(ctx)
	}
	if err != nil {
		s.event = FailureOf(err)
	}
}

func (s *Sender) greet(ctx context.Context) (g Greeted, _ error) {
	asked := s.cfg.Now()
	w, err := s.cfg.Sink.Greet(ctx, s.cfg.Hello)
	if err != nil {
		return g, err
	}
	if s.cfg.ObserveClock != nil {
		s.cfg.ObserveClock(w.Clock)
	}
	s.skew = min(w.Clock.Sub(asked), max(w.Clock.Sub(s.cfg.Now()), 0))
	if len(w.Groups) == 0 || len(w.Groups) != len(w.Receipts) {
		return g, fmt.Errorf("the sink has %d receipts for %d vgroups", len(w.Receipts), len(w.Groups))
	}
	// After the answer: a master that was deposed must not take the positions of the next for unknown.
	if err := s.cfg.Vnode.ReadOn(ctx); err != nil {
		return g, err
	}
	s.welcome = w
	g = Greeted{
		Hold: s.cfg.Vnode.Held(s.cfg.Pipe.Number), Sink: fmt.Sprint(s.cfg.Hello.Stream.Source, w.Origin, w.Groups),
		Resyncs: s.cfg.Pipe.Resyncs, Receipts: w.Receipts, Direct: w.Direct,
	}
	if len(s.cfg.Groups) > 0 && w.Newest > slices.Max(s.cfg.Groups) { // this side was put back to before a split
		g.Sink += fmt.Sprint(" ", w.Newest)
	}
	g.Noted = progressOf(g.Hold)
	for i, r := range w.Receipts {
		at := r.Furthest()
		if known := s.stream.Receipts; i < len(known) && at == known[i].Furthest() && !s.stream.greeting.Unknown || at == s.batch.Upto {
			continue // its entry may be gone by now
		}
		found, err := s.finds(ctx, at, g.Hold)
		if g.Unknown = !found; g.Unknown {
			return g, err
		}
	}
	return g, nil
}

// progressOf is zero, which asks for a repair, unless the note of a hold can be read.
func progressOf(h vnode.Hold) (p Progress) {
	if json.Unmarshal(h.Note, &p) != nil {
		return Progress{}
	}
	return p
}

// finds reports whether a position of the sink is one of this log, or too old to matter.
func (s *Sender) finds(ctx context.Context, p vnode.Position, h vnode.Hold) (bool, error) {
	switch {
	case p.Index == 0, p.Index < h.At.Index, p == h.At:
		return true, nil
	case p.Index > s.cfg.Vnode.Applied():
		return false, nil
	}
	entries, err := s.cfg.Committed(ctx, p.Index-1, 1)
	if errors.Is(err, vnode.ErrGap) {
		return false, nil
	}
	return len(entries) > 0 && vnode.PositionOf(entries[0]) == p, err
}

func (s *Sender) anchor(ctx context.Context, doubt bool) (Anchored, error) {
	hold, err := s.cfg.Vnode.Anchor(ctx, s.cfg.Pipe.Number, doubt)
	if err == nil && hold.At.Index == 0 { // it was let go in the same moment
		err = vnode.ErrGap
	}
	return Anchored{hold}, err
}

func (s *Sender) note(ctx context.Context) (Noted, error) {
	note, err := json.Marshal(s.stream.Progress)
	if err != nil {
		return Noted{}, fmt.Errorf("note the progress: %w", err)
	}
	return Noted{}, s.cfg.Vnode.Advance(ctx, s.cfg.Pipe.Number, s.stream.At, note)
}

// Status is a stream as operators see it.
type Status struct {
	// Current is up to which entry the sink has the log, Latest the last entry that concerns it.
	Current, Latest id.Index
	// Joined says that the sink has answered once, under whichever master: the log is held for it.
	Joined bool
	Sink   id.Cluster    `json:",omitzero"` // zero: it has not answered this host
	Skew   time.Duration `json:",omitzero"` // by how much its clock is ahead, at least
	// Repair is the one under way, or the last. Percent is of the tables, in its pass.
	Repair  Repair `json:",omitzero"`
	Percent int    `json:",omitzero"`

	Failure  Failure       `json:",omitzero"` // zero: all is well
	Failing  time.Duration `json:",omitzero"` // for how long, at its last try
	Refusals int           `json:",omitzero"`
	// Skip is what would get it past a refusal; zero: nothing would.
	Skip mnode.Skip `json:",omitzero"`
}

// Stopped reports whether the stream has given up, but for one try a minute.
func (s *Status) Stopped() bool { return s.Refusals >= MaxRefusals }

// StatusOf is what a replica knows of a pipe without a Sender.
func StatusOf(v *vnode.Vnode, pipe uint64) Status {
	hold := v.Held(pipe)
	noted := progressOf(hold)
	return Status{Current: hold.After, Joined: noted.Sink != "", Repair: noted.Repair}.at(v)
}

// Status is the stream as of its last step. Any goroutine may ask.
func (s *Sender) Status() Status { return s.status.Load().at(s.cfg.Vnode) }

// at adds what the replica says now.
func (s Status) at(v *vnode.Vnode) Status {
	s.Latest, _ = v.Latest()
	s.Current = min(s.Current, s.Latest)
	if tables, _ := v.Counts(); s.Repair.Pass > 0 {
		s.Percent = min(100*s.Repair.Cursor.Tables/max(tables, 1), 99)
	}
	return s
}

func (s *Sender) publish(now time.Duration) {
	m, t := &s.stream, &s.stream.Trouble
	next := Status{Current: m.Read, Joined: true, Repair: m.Repair}
	if m.Anchor.Index == 0 {
		next = StatusOf(s.cfg.Vnode, s.cfg.Pipe.Number)
	}
	if m.Phase == Anchoring {
		next.Repair = Repair{Pass: 1, Why: m.why}
	}
	next.Sink, next.Skew = s.welcome.Cluster, s.skew
	// A stream mends these by its next try.
	if t.Tries > 2 || t.Tries > 0 && t.Cause != Stale && t.Cause != Undescribed {
		next.Failure, next.Failing, next.Refusals = t.Failure, now-t.Since, t.Refusals
	}
	if t.Cause == Refused && t.Act == s.batch.Act && (t.Act == Ship || t.Table != "") {
		next.Skip = mnode.Skip{
			Pipe: s.cfg.Pipe.Name, Number: s.cfg.Pipe.Number, Database: s.cfg.Hello.Database, Group: s.cfg.Vnode.Group(),
			Table: t.Table, First: s.batch.First, Last: s.batch.Upto.Index, Reason: t.Text,
		}
		if t.Table != "" { // its later rows would stop the stream again
			next.Skip.Last = s.cfg.Vnode.Applied()
		}
	}
	s.status.Store(&next)
	s.tell(next)
}

// quietFor is how long a failure lasts before it is logged: longer than an election at the sink.
const quietFor = 3 * time.Second

// tell logs what has changed.
func (s *Sender) tell(now Status) {
	if now.Failing < quietFor {
		now.Failure = Failure{}
	}
	switch was := s.said; {
	case now.Stopped() && !was.Stopped():
		s.cfg.Log.Error("stream is stopped, and tries once a minute: see SHOW PIPES", "refusals", now.Refusals, "err", now.Failure.Text)
	case now.Failure.Cause != "" && now.Failure.Cause != was.Failure.Cause:
		s.cfg.Log.Warn("stream is interrupted", "index", now.Current, "err", now.Failure.Text)
	case now.Failure.Cause == "" && was.Failure.Cause != "":
		s.cfg.Log.Info("stream goes on", "index", now.Current)
	}
	switch was := s.said.Repair; {
	case now.Repair.Pass > 0 && was.Pass == 0:
		s.cfg.Log.Info("stream compares all rows", "reason", now.Repair.Why)
	case now.Repair.Pass == 0 && was.Pass > 0:
		s.cfg.Log.Info("stream has compared all rows: the sink lacks none", "mended_rows", now.Repair.Mended)
	}
	s.said = now
}
