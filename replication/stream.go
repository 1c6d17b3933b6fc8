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

// Stream decides what a pipe does next at one vgroup, while this host leads it.
//
//	                    the sink has what it had, and the log what follows
//	begin ─▶ greeting ─────────────────────────────────────────────────────▶ shipping ◀─┐
//	          ▲    │ a new sink, another history, a sink that was put back     │  ▲     │ with a repair:
//	          │    ▼                                                           │  │     │ by turns, until a
//	          │ anchoring ◀───────────────── the log was cut ──────────────────┘  │     │ pass finds nothing
//	          │    └─▶ resetting ── the sink has the anchor; a repair begins ─────┴─────┘
//	          │
//	          └── from each: a failure, after a pause; from shipping also every greetEvery
//
// After MaxRefusals refusals in a row it counts as stopped, and tries once a minute. A pipe that an
// operator has stopped has no Stream; its hold stays.
//
// Stream is a pure value, and its zero value the beginning. Its owner does one Effect at a time, and
// may read the fields.
//
// Invariant: the sink has all that this vgroup had at Read, but for what Repair has yet to pass.
type Stream struct {
	Phase Phase
	Progress
	Anchor   vnode.Position
	At       vnode.Position // the last entry up to Read that concerned pipes
	Read     id.Index
	Receipts []vnode.Receipt
	Omitted  []id.Cluster
	Trouble  Trouble

	last     Effect
	began    time.Duration // the last effect
	greeting Greeted       // the last one
	why      string        // it is anchored
	doubt    bool          // of the next anchor: see Effect.Doubt
	lost     bool          // the sink has yet to receive vnode.Delivery.SourceLost
	halved   int           // how often a batch was, as the link is slow
	owed     owed
	due      due
}

// Phase is where a Stream is in its diagram.
type Phase uint8

// The phases.
const (
	Greeting Phase = iota
	Anchoring
	Resetting
	Shipping
)

// owed is what a Stream has yet to do.
type owed struct {
	confirm bool // it is further than its hold
	note    bool // and the sink has confirmed that
	compare bool // it is the repair's turn
}

// due is the earliest times of acts.
type due struct{ any, greet, ship, confirm, beat time.Duration }

// Trouble is the failure of an act that has not succeeded since. Zero: there is none.
type Trouble struct {
	Failure
	Act      Act
	Since    time.Duration
	Tries    int
	Refusals int  // up to MaxRefusals
	Describe bool // see vnode.Sink
}

// MaxRefusals is after how many refusals in a row a stream counts as stopped.
const MaxRefusals = 30

const (
	// batchBytes of the log are under way at most: 50 MB/s for each vgroup at a round trip of 20 ms.
	// On a link that is too slow for that, it is halved down to 16 KiB.
	batchBytes = 1 << 20
	mostHalved = 6
	// linger lets entries gather, so that a busy source makes few batches. It counts from the beginning
	// of the last one: what came while that was under way has waited already.
	linger = 80 * time.Millisecond
	// greetEvery is how soon an idle stream notices that its sink is gone, or has lost something.
	greetEvery = 5 * time.Second
	// confirmEvery bounds how long the log is held for what the sink has.
	confirmEvery = 10 * time.Second
	// beatEvery keeps an idle stream among those that its sink calls direct.
	beatEvery = directFor / 6

	firstPause, longestPause   = 100 * time.Millisecond, 5 * time.Second
	refusedPause, stoppedPause = 500 * time.Millisecond, time.Minute
)

// BatchBytes is how much the next Ship or Compare is to read.
func (s *Stream) BatchBytes() int { return batchBytes >> s.halved }

// Step takes what has come of the last effect, and returns the next. latest is the last entry of the
// log that concerns pipes.
func (s *Stream) Step(now time.Duration, latest id.Index, event Event) Effect {
	if _, failed := event.(*Failure); !failed && s.last.Act == s.Trouble.Act {
		s.Trouble = Trouble{}
	}
	switch e := event.(type) {
	case Greeted:
		s.greeted(now, e)
	case Anchored:
		s.Phase, s.Anchor, s.At, s.Read, s.Omitted = Resetting, e.Hold.Anchor, e.Hold.At, e.Hold.At.Index, nil
		s.Progress = Progress{Repair: Repair{Pass: 1, Why: s.why}}
		s.doubt, s.owed.compare = false, true // drops go first: rows may show a gap until they have come round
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
	case Noted:
		s.owed.confirm, s.owed.note, s.due.confirm = false, false, now+confirmEvery
	case *Failure:
		s.failed(now, e)
	}
	if s.last, s.began = s.next(now, latest), now; s.last.ForLog {
		s.Trouble = Trouble{} // nothing is left that could fail
	}
	return s.last
}

func (s *Stream) greeted(now time.Duration, g Greeted) {
	if s.Sink == "" || s.Anchor != g.Hold.Anchor {
		s.Progress, s.Anchor, s.At, s.Read, s.Omitted, s.owed = g.Noted, g.Hold.Anchor, g.Hold.At, g.Hold.At.Index, nil, owed{}
	}
	for _, r := range g.Receipts {
		s.Omitted = union(s.Omitted, r.Omitted)
	}
	s.greeting, s.Receipts, s.due.greet = g, g.Receipts, now+greetEvery
	s.lost = s.lost || g.Unknown || s.Sink != "" && s.Sink != g.Sink
	s.doubt = s.lost || g.Hold.Anchor.Index == 0 // no receipt vouches for this log
	if s.why = s.lacks(&g); s.why != "" {
		s.Phase = Anchoring
		return
	}
	s.Phase = Shipping
	s.received(g.Receipts)
	least := slices.MinFunc(g.Receipts, func(a, b vnode.Receipt) int { return cmp.Compare(a.Index, b.Index) })
	if least.Index > s.Read {
		s.At, s.Read, s.owed.confirm = least.Position, least.Index, true
	}
}

// lacks says why the log can't be trusted to bring the sink all that it lacks; empty: it can.
func (s *Stream) lacks(g *Greeted) string {
	switch {
	case g.Unknown:
		return "the log does not have the sink's position: it was cut at its budget, or has lost its end"
	case s.Sink == "":
		return cmp.Or(s.why, "first copy")
	case s.Sink != g.Sink || len(s.Counts) != len(g.Receipts):
		return "one side was recovered, or has other vgroups"
	case s.Resyncs != g.Resyncs:
		return "an operator has asked for it"
	}
	for i, r := range g.Receipts {
		if r.Index == 0 {
			return "the sink has asked for it"
		}
		if r.Count < s.Counts[i] || r.Index < g.Hold.At.Index {
			return "the sink has less than it had"
		}
	}
	if slices.ContainsFunc(s.Omitted, func(c id.Cluster) bool { return !slices.Contains(g.Direct, c) }) {
		return "a third cluster no longer reaches the sink"
	}
	return ""
}

func (s *Stream) received(receipts []vnode.Receipt) {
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

// grow doubles the batch after one that has not taken long.
func (s *Stream) grow(now time.Duration) {
	if now < s.due.greet {
		s.halved = max(0, s.halved-1)
	}
}

func (s *Stream) compared(now time.Duration, e Compared) {
	s.received(e.Receipts)
	s.grow(now)
	r := &s.Repair
	r.Cursor, r.Found, r.Mended = e.Cursor, r.Found || e.Mended > 0, r.Mended+e.Mended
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
	t.Failure, t.Act, t.Tries, t.Describe = *f, s.last.Act, t.Tries+1, described || f.Cause == Undescribed || f.Table != ""
	s.owed.compare = false // the log goes on, though a repair can't
	s.Phase = Greeting     // some of its deliveries may have had effect
	pause := min(firstPause<<min(t.Tries-1, 10), longestPause)
	switch {
	case f.Cause == Gap && (t.Act == Ship || t.Act == Compare):
		s.Phase, s.why, s.greeting.Unknown, *t, pause = Anchoring, f.Text, false, Trouble{}, firstPause
	case t.Describe && !described:
		pause = 0
	case f.Cause == Refused:
		if t.Refusals, pause = min(t.Refusals+1, MaxRefusals), refusedPause; t.Refusals == MaxRefusals {
			pause = stoppedPause
		}
	case f.Cause == Silent && (t.Act == Ship || t.Act == Compare):
		s.halved = min(s.halved+2, mostHalved)
	}
	s.due.any = now + pause
}

func (s *Stream) next(now time.Duration, latest id.Index) Effect {
	ships := s.Read < latest && now >= s.due.ship
	switch {
	case now < s.due.any:
		return Effect{Act: Wait, Until: s.due.any}
	case s.Phase == Greeting, s.Phase == Shipping && now >= s.due.greet:
		return Effect{Act: Greet}
	case s.Phase == Anchoring:
		return Effect{Act: Anchor, Doubt: s.doubt}
	case s.Phase == Resetting, now >= s.due.beat:
		return s.confirm(math.MaxUint64)
	case s.owed.note:
		return Effect{Act: Note}
	case s.owed.confirm && now >= s.due.confirm:
		return s.confirm(s.At.Index)
	case s.Repair.Pass > 0 && (s.owed.compare || !ships):
		return Effect{Act: Compare}
	case ships:
		return Effect{Act: Ship}
	case s.Read < latest:
		return Effect{Act: Wait, Until: s.due.ship}
	case s.owed.confirm:
		return Effect{Act: Wait, Until: min(s.due.greet, s.due.confirm), ForLog: true}
	}
	return Effect{Act: Wait, Until: s.due.greet, ForLog: true}
}

// confirm is for the vgroups whose position is below an entry. They had no rows in the last batches, and
// would hold the log for ever.
func (s *Stream) confirm(below id.Index) Effect {
	e := Effect{Act: Confirm}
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

// Act is what a Stream wants done next.
type Act uint8

// The acts, each with the event that says it is done. Any may end with a *Failure instead.
const (
	Wait    Act = iota // for Effect.Until, or for the log; nil
	Greet              // ask the sink for its receipts; Greeted
	Anchor             // hold the log from a new entry on; Anchored
	Ship               // the entries after Stream.Read; Shipped
	Compare            // the next step of Stream.Repair; Compared
	Confirm            // bring the positions of Effect.Vgroups to Stream.At; Confirmed
	Note               // write Stream.Progress into the hold; Noted
)

func (a Act) String() string {
	return [...]string{"wait", "greet", "anchor", "ship", "compare", "confirm", "note"}[a]
}

// Effect is an act with its details.
type Effect struct {
	Act
	Until   time.Duration // of Wait
	ForLog  bool          // of Wait: a new entry ends it
	Doubt   bool          // of Anchor: this vgroup may have lost entries that the sink has
	Vgroups []int         // of Confirm: places among those of the sink
}

// Event is what has come of an Effect. Receipts are those of all vgroups of the sink, in their order.
type Event interface{ event() }

type (
	// Greeted is what both ends remember of the stream.
	Greeted struct {
		Hold     vnode.Hold
		Noted    Progress // in the hold
		Sink     string   // names the sink's origin and vgroups
		Resyncs  uint32   // how often an operator has asked for a comparison
		Receipts []vnode.Receipt
		Direct   []id.Cluster
		Unknown  bool // a position of the sink is not found in this log
	}
	// Anchored is the new hold.
	Anchored struct{ Hold vnode.Hold }
	// Shipped says that the sink has all that is for it up to an entry.
	Shipped struct {
		Read     id.Index
		Upto     vnode.Position // the last entry that concerned pipes; zero: none did
		Omitted  []id.Cluster
		More     bool // the batch had no room for all
		Receipts []vnode.Receipt
	}
	// Compared says that the sink has all that is before a cursor.
	Compared struct {
		Cursor   vnode.Cursor
		Mended   int64 // rows that it lacked
		Receipts []vnode.Receipt
	}
	// Confirmed says that every vgroup of the sink has Stream.At, or more.
	Confirmed struct{ Receipts []vnode.Receipt }
	// Noted says that the hold has it, too.
	Noted struct{}
)

func (Greeted) event()   {}
func (Anchored) event()  {}
func (Shipped) event()   {}
func (Compared) event()  {}
func (Confirmed) event() {}
func (Noted) event()     {}
func (*Failure) event()  {}

// Progress is what the next master needs to go on: the note of a hold, as JSON.
type Progress struct {
	Sink    string
	Resyncs uint32   `json:",omitzero"`
	Counts  []uint64 // of the sink's receipts, at least
	Repair  Repair   `json:",omitzero"`
}

// Repair is the comparison of all that is older than a stream's anchor. It goes through the vgroup until
// a whole pass finds nothing lacking.
type Repair struct {
	Pass   int // from 1; zero: it is over
	Why    string
	Cursor vnode.Cursor `json:",omitzero"`
	Found  bool         `json:",omitzero"` // the pass at hand has
	Mended int64        `json:",omitzero"` // rows, in all passes
}

// Cause says what a Failure means to a stream. The texts are part of the wire format.
type Cause string

// The causes.
const (
	Silent      Cause = "silent"      // no answer, or no master: it passes by itself
	Stale       Cause = "stale"       // the sink is not as it was at the greeting
	Gap         Cause = "gap"         // the log does not have what follows
	Undescribed Cause = "undescribed" // the sink does not know a table
	Ahead       Cause = "ahead"       // the sink waits for its clock
	Refused     Cause = "refused"     // right, disk, schema: somebody may have to come
)

// Failure is why an act was not done, or not all of it.
type Failure struct {
	Cause Cause
	Text  string
	Table string `json:",omitempty"` // whose definitions are in conflict
	Login bool   `json:",omitzero"`  // the sink did not accept the account or its password
}

func (f *Failure) Error() string { return f.Text }

// FailureOf is what an error of either end means to a stream.
func FailureOf(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	f, code := &Failure{Cause: Silent, Text: err.Error()}, outcome.Coded(err).Code
	switch conflict, conflicts := errors.AsType[*vnode.ConflictError](err); {
	case conflicts:
		f.Cause, f.Table = Refused, conflict.Table
	case errors.Is(err, vnode.ErrGap):
		f.Cause = Gap
	case errors.Is(err, vnode.ErrUndescribed):
		f.Cause = Undescribed
	case errors.Is(err, vnode.ErrAhead):
		f.Cause = Ahead
	case errors.Is(err, vnode.ErrSuperseded), errors.Is(err, outcome.ErrDropped), code == mnode.CodeConflict:
		f.Cause = Stale
	case code == mnode.CodeOutOfMemory, code == mnode.CodeOutOfVnodes: // the text names a dnode, and the source shows it
		f.Cause, f.Text = Refused, "at the sink: "+f.Text
	case errors.Is(err, vnode.ErrNoRoom), errors.Is(err, consensus.ErrDiskFull), outcome.Of(err) == outcome.Refused:
		f.Cause = Refused
	}
	return f
}
