package replication

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Stream is the state machine of a pipe at one vgroup. It runs while this host leads the vgroup.
//
//	                    the log can continue from the sink's checkpoints
//	start ─▶ greeting ─────────────────────────────────────────────────────▶ shipping ◀─┐
//	           ▲  │ new sink, diverged history, or restored sink               │  ▲     │ during a resync:
//	           │  ▼                                                            │  │     │ alternate until a
//	           │ starting resync ◀─────────── log compacted ───────────────────┘  │     │ pass finds nothing
//	           │  └─▶ resetting ── the sink has the resync start ─────────────────┴─────┘
//	           │
//	           └── from any phase after a failure and a backoff; from shipping also every handshakeInterval
//
// After MaxRefusals consecutive refusals the stream counts as stopped and retries once a minute. A
// pipe stopped by an operator has no Stream, but keeps its retention pin.
//
// Stream is pure, and its zero value is the initial state. The caller performs one Effect at a time
// and may read the fields.
//
// Invariant: the sink has all data that this vgroup had at index Read, except for data that the
// resync has not covered yet.
type Stream struct {
	Phase Phase
	Progress
	Anchor   vnode.Position
	At       vnode.Position // last entry up to Read that is relevant to pipes
	Read     id.Index
	Receipts []vnode.StreamCheckpoint
	Omitted  []id.Cluster
	Trouble  RetryState

	last     Effect
	began    time.Duration // start time of the last effect
	greeting Greeted       // result of the last handshake
	why      string        // reason for the resync
	doubt    bool          // Effect.MayHaveLostEntries of the next StartResync
	lost     bool          // the sink has yet to receive vnode.Delivery.SourceLost
	halved   int           // how many times the batch size is halved for a slow link
	owed     pendingActions
	due      due
}

// Phase is a state in the diagram of Stream.
type Phase uint8

// The phases.
const (
	Greeting Phase = iota
	Anchoring
	Resetting
	Shipping
)

// pendingActions lists the actions that a Stream still has to perform.
type pendingActions struct {
	confirm bool // the stream is ahead of its retention pin
	note    bool // the sink has confirmed the progress; store it in the pin
	compare bool // a resync step goes before the next Ship
}

// due holds the earliest time for each action.
type due struct{ any, greet, ship, confirm, beat time.Duration }

// RetryState describes an action that failed and has not succeeded since. It is zero if there is none.
type RetryState struct {
	Failure
	Act      Action
	Since    time.Duration
	Tries    int
	Refusals int  // up to MaxRefusals
	Describe bool // see vnode.Sink
}

// MaxRefusals is the number of consecutive refusals after which a stream counts as stopped.
const MaxRefusals = 30

const (
	// batchBytes limits the log data in flight, which allows 50 MB/s per vgroup at a round trip
	// of 20 ms. On a slow link it is halved repeatedly, down to 16 KiB.
	batchBytes  = 1 << 20
	maxHalvings = 6
	// linger lets entries accumulate, so that a busy source sends few batches. It is measured from
	// the start of the last batch, because entries that arrived during it have already waited.
	linger = 80 * time.Millisecond
	// greetEvery is the handshake interval. It bounds the time until an idle stream notices that
	// its sink is unreachable or has lost data.
	greetEvery = 5 * time.Second
	// confirmEvery limits how long the log retains entries that the sink already has.
	confirmEvery = 10 * time.Second
	// beatEvery is the heartbeat interval that keeps an idle stream in the sink's Welcome.Direct.
	beatEvery = directFor / 6

	firstPause, longestPause   = 100 * time.Millisecond, 5 * time.Second
	refusedPause, stoppedPause = 500 * time.Millisecond, time.Minute
)

// BatchBytes returns the number of bytes that the next Ship or Compare should read.
func (s *Stream) BatchBytes() int { return batchBytes >> s.halved }

// Step consumes the result of the last effect and returns the next effect. latest is the last log
// entry that is relevant to pipes.
func (s *Stream) Step(now time.Duration, latest id.Index, event Event) Effect {
	if _, failed := event.(*Failure); !failed && s.last.Action == s.Trouble.Act {
		s.Trouble = RetryState{}
	}
	switch e := event.(type) {
	case Greeted:
		s.greeted(now, e)
	case Anchored:
		s.Phase, s.Anchor, s.At, s.Read, s.Omitted = Resetting, e.Hold.ResyncStart, e.Hold.At, e.Hold.At.Index, nil
		s.Progress = Progress{Repair: Resync{Pass: 1, Why: s.why}}
		s.doubt, s.owed.compare = false, true // compare first: rows may fail with Gap until the drops are sent
	case Shipped:
		s.shipped(now, e)
	case Compared:
		s.compared(now, e)
	case Confirmed:
		if s.received(e.Receipts); len(s.last.Vgroups) == len(s.Receipts) {
			s.due.beat = now + beatEvery
		}
		s.Phase, s.Sink, s.Resyncs, s.owed.note = Shipping, s.greeting.Sink, s.greeting.Resyncs, true
		s.lost = false
	case ProgressSaved:
		s.owed.confirm, s.owed.note, s.due.confirm = false, false, now+confirmEvery
	case *Failure:
		s.failed(now, e)
	}
	if s.last, s.began = s.next(now, latest), now; s.last.ForLog {
		s.Trouble = RetryState{} // no work is left, so the failure is obsolete
	}
	return s.last
}

func (s *Stream) greeted(now time.Duration, g Greeted) {
	if s.Sink == "" || s.Anchor != g.Hold.ResyncStart {
		s.Progress, s.Anchor, s.At, s.Read, s.Omitted, s.owed = g.Noted, g.Hold.ResyncStart, g.Hold.At, g.Hold.At.Index, nil, pendingActions{}
	}
	for _, r := range g.Receipts {
		s.Omitted = union(s.Omitted, r.Omitted)
	}
	s.greeting, s.Receipts, s.due.greet = g, g.Receipts, now+greetEvery
	s.lost = s.lost || g.Unknown || s.Sink != "" && s.Sink != g.Sink
	s.doubt = s.lost || g.Hold.ResyncStart.Index == 0 // no checkpoint confirms this log
	if s.why = s.resyncReason(&g); s.why != "" {
		s.Phase = Anchoring
		return
	}
	s.Phase = Shipping
	s.received(g.Receipts)
	least := slices.MinFunc(g.Receipts, func(a, b vnode.StreamCheckpoint) int { return cmp.Compare(a.Index, b.Index) })
	if least.Index > s.Read {
		s.At, s.Read, s.owed.confirm = least.Position, least.Index, true
	}
}

// resyncReason returns the reason why a resync is needed, or "" if shipping the log is sufficient.
func (s *Stream) resyncReason(g *Greeted) string {
	switch {
	case g.Unknown:
		return "the sink's position is not in the WAL: the WAL was truncated at its retention limit, or lost its newest entries"
	case s.Sink == "":
		return cmp.Or(s.why, "initial sync")
	case s.Sink != g.Sink || len(s.Counts) != len(g.Receipts):
		return "the source or the sink was recovered, or its vgroups changed"
	case s.Resyncs != g.Resyncs:
		return "requested by an operator"
	}
	for i, r := range g.Receipts {
		if r.Index == 0 {
			return "requested by the sink"
		}
		if r.Count < s.Counts[i] || r.Index < g.Hold.At.Index {
			return "the sink has lost data that it had received"
		}
	}
	if slices.ContainsFunc(s.Omitted, func(c id.Cluster) bool { return !slices.Contains(g.Direct, c) }) {
		return "a third cluster no longer replicates directly to the sink"
	}
	return ""
}

func (s *Stream) received(receipts []vnode.StreamCheckpoint) {
	s.Receipts, s.Counts = receipts, make([]uint64, len(receipts))
	for i, r := range receipts {
		s.Counts[i] = r.Count
	}
}

func (s *Stream) shipped(now time.Duration, e Shipped) {
	s.received(e.Receipts)
	s.Read, s.Omitted, s.owed.compare = e.Read, union(s.Omitted, e.Omitted), true
	if e.Upto.Index > s.At.Index {
		s.At, s.owed.confirm = e.Upto, true
	}
	if s.grow(now); !e.More {
		s.due.ship = s.began + linger
	}
}

// grow doubles a reduced batch size after a batch that finished before the next handshake was due.
func (s *Stream) grow(now time.Duration) {
	if now < s.due.greet {
		s.halved = max(0, s.halved-1)
	}
}

func (s *Stream) compared(now time.Duration, e Compared) {
	s.received(e.Receipts)
	s.grow(now)
	r := &s.Repair
	r.Cursor, r.Found, r.Mended = e.Cursor, r.Found || e.RepairedRows > 0, r.Mended+e.RepairedRows
	if s.owed.compare, s.owed.confirm = false, true; !e.Cursor.End {
		return
	}
	if r.Pass++; !r.Found {
		r.Pass = 0
	}
	r.Cursor, r.Found, s.due.confirm = vnode.Cursor{}, false, now
}

func (s *Stream) failed(now time.Duration, f *Failure) {
	t := &s.Trouble
	if t.Tries == 0 {
		t.Since = now
	}
	described := t.Describe
	t.Failure, t.Act, t.Tries, t.Describe = *f, s.last.Action, t.Tries+1, described || f.Cause == UnknownTable || f.Table != ""
	s.owed.compare = false // keep shipping the log even if the resync fails
	s.Phase = Greeting     // some deliveries may have been applied
	pause := min(firstPause<<min(t.Tries-1, 10), longestPause)
	switch {
	case f.Cause == Gap && (t.Act == Ship || t.Act == Compare):
		s.Phase, s.why, s.greeting.Unknown, *t, pause = Anchoring, f.Text, false, RetryState{}, firstPause
	case t.Describe && !described:
		pause = 0
	case f.Cause == Refused:
		if t.Refusals, pause = min(t.Refusals+1, MaxRefusals), refusedPause; t.Refusals == MaxRefusals {
			pause = stoppedPause
		}
	case f.Cause == Unavailable && (t.Act == Ship || t.Act == Compare):
		s.halved = min(s.halved+2, maxHalvings)
	}
	s.due.any = now + pause
}

func (s *Stream) next(now time.Duration, latest id.Index) Effect {
	ships := s.Read < latest && now >= s.due.ship
	switch {
	case now < s.due.any:
		return Effect{Action: Wait, Until: s.due.any}
	case s.Phase == Greeting, s.Phase == Shipping && now >= s.due.greet:
		return Effect{Action: Greet}
	case s.Phase == Anchoring:
		return Effect{Action: Anchor, MayHaveLostEntries: s.doubt}
	case s.Phase == Resetting, now >= s.due.beat:
		return s.confirm(math.MaxUint64)
	case s.owed.note:
		return Effect{Action: SaveProgress}
	case s.owed.confirm && now >= s.due.confirm:
		return s.confirm(s.At.Index)
	case s.Repair.Pass > 0 && (s.owed.compare || !ships):
		return Effect{Action: Compare}
	case ships:
		return Effect{Action: Ship}
	case s.Read < latest:
		return Effect{Action: Wait, Until: s.due.ship}
	case s.owed.confirm:
		return Effect{Action: Wait, Until: min(s.due.greet, s.due.confirm), ForLog: true}
	}
	return Effect{Action: Wait, Until: s.due.greet, ForLog: true}
}

// confirm returns a Confirm effect for the vgroups whose position is less than below. They received
// no rows in recent batches, and would otherwise pin the log forever.
func (s *Stream) confirm(below id.Index) Effect {
	e := Effect{Action: Confirm}
	for i, r := range s.Receipts {
		if r.Index < below {
			e.Vgroups = append(e.Vgroups, i)
		}
	}
	return e
}

func union(a, b []id.Cluster) []id.Cluster {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// An Action is an operation that a Stream asks its Sender to perform.
type Action uint8

// The actions, each with the event that reports its success. Any may result in a *Failure instead.
const (
	Wait         Action = iota // wait until Effect.Until or for a new entry; nil
	Greet                      // fetch the sink's checkpoints; Greeted
	Anchor                     // pin the log at a new entry; ResyncStarted
	Ship                       // send the entries after Stream.Read; Shipped
	Compare                    // run the next step of the resync; Compared
	Confirm                    // advance the positions of Effect.Vgroups to Stream.At; Confirmed
	SaveProgress               // store Stream.Progress in the retention pin; ProgressSaved
)

func (a Action) String() string {
	return [...]string{"wait", "greet", "anchor", "ship", "compare", "confirm", "note"}[a]
}

// An Effect is an action with its parameters.
type Effect struct {
	Action
	Until              time.Duration // for Wait: the deadline
	ForLog             bool          // for Wait: a new entry ends the wait
	MayHaveLostEntries bool          // for StartResync: this vgroup may have lost entries that the sink has
	Vgroups            []int         // for Confirm: indexes into the sink's vgroups
}

// An Event is the result of an Effect. Its Checkpoints field, if any, has one element for each
// vgroup of the sink, in order.
type Event interface{ event() }

type (
	// Greeted holds the stream state stored at the source and at the sink.
	Greeted struct {
		Hold     vnode.RetentionPin
		Noted    Progress // decoded from Pin
		Sink     string   // identifies the sink's origin and vgroups
		Resyncs  uint32   // number of resyncs requested by an operator
		Receipts []vnode.StreamCheckpoint
		Direct   []id.Cluster
		Unknown  bool // a position of the sink is not in this log
	}
	// Anchored holds the new retention pin.
	Anchored struct{ Hold vnode.RetentionPin }
	// Shipped reports that the sink has all its data up to the entry Read.
	Shipped struct {
		Read     id.Index
		Upto     vnode.Position // last entry relevant to pipes; zero if there was none
		Omitted  []id.Cluster
		More     bool // more entries are waiting
		Receipts []vnode.StreamCheckpoint
	}
	// Compared reports that the sink has all rows before Cursor.
	Compared struct {
		Cursor       vnode.Cursor
		RepairedRows int64 // rows that the sink was missing
		Receipts     []vnode.StreamCheckpoint
	}
	// Confirmed reports that every vgroup of the sink has reached Stream.At.
	Confirmed struct{ Receipts []vnode.StreamCheckpoint }
	// ProgressSaved reports that the retention pin has been advanced to Stream.At.
	ProgressSaved struct{}
)

func (Greeted) event()       {}
func (Anchored) event()      {}
func (Shipped) event()       {}
func (Compared) event()      {}
func (Confirmed) event()     {}
func (ProgressSaved) event() {}
func (*Failure) event()      {}

// Progress is the state that the next leader needs to resume the stream. It is stored as JSON in the
// retention pin.
type Progress struct {
	Sink    string
	Resyncs uint32   `json:",omitzero"`
	Counts  []uint64 // lower bounds of the sink's StreamCheckpoint.Count values
	Repair  Resync   `json:",omitzero"`
}

// Resync is the state of a resync, which compares all data older than Stream.ResyncStart with the
// sink. It repeats until a full pass over the vgroup finds nothing missing.
type Resync struct {
	Pass   int // starts at 1; zero when finished
	Why    string
	Cursor vnode.Cursor `json:",omitzero"`
	Found  bool         `json:",omitzero"` // the current pass found missing rows
	Mended int64        `json:",omitzero"` // rows repaired in all passes
}

// A Cause classifies a Failure. The values are part of the wire format.
type Cause string

// The causes.
const (
	Unavailable  Cause = "silent"      // no response or no leader; transient
	Stale        Cause = "stale"       // the sink has changed since the handshake
	Gap          Cause = "gap"         // the log no longer has the next entries
	UnknownTable Cause = "undescribed" // the sink lacks a table's definition
	Ahead        Cause = "ahead"       // the sink is waiting for its clock to catch up
	Refused      Cause = "refused"     // permission, disk or schema problem; may need an operator
)

// A Failure is the reason why an action failed, entirely or in part.
type Failure struct {
	Cause Cause
	Text  string
	Table string `json:",omitempty"` // table whose definitions conflict
	Login bool   `json:",omitzero"`  // the sink did not accept the account or its password
}

func (f *Failure) Error() string { return f.Text }

// FailureOf classifies an error from the source or the sink.
func FailureOf(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	f, code := &Failure{Cause: Unavailable, Text: err.Error()}, outcome.Coded(err).Code
	switch conflict, conflicts := errors.AsType[*vnode.ConflictError](err); {
	case conflicts:
		f.Cause, f.Table = Refused, conflict.Table
	case errors.Is(err, vnode.ErrGap):
		f.Cause = Gap
	case errors.Is(err, vnode.ErrUndescribed):
		f.Cause = UnknownTable
	case errors.Is(err, vnode.ErrAhead):
		f.Cause = Ahead
	case errors.Is(err, vnode.ErrSuperseded), errors.Is(err, outcome.ErrDropped), code == mnode.CodeConflict:
		f.Cause = Stale
	case code == mnode.CodeOutOfMemory, code == mnode.CodeOutOfVnodes: // the text names a dnode of the sink but is shown at the source
		f.Cause, f.Text = Refused, "at the sink: "+f.Text
	case errors.Is(err, vnode.ErrDiskSpace), errors.Is(err, consensus.ErrDiskFull), outcome.Of(err) == outcome.Refused:
		f.Cause = Refused
	}
	return f
}
