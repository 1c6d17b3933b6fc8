package replication

import (
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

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
