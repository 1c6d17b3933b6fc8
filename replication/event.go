package replication

import (
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file declares the messages between the two halves that replicate a vgroup to another cluster,
// the sink. The Stream (stream.go) decides what to do and returns an Effect. The Sender (sender.go) does
// the I/O and answers with one Event: the result, or a Failure. Both run in one goroutine.
//
//   - A checkpoint is stored by each vgroup of the sink, and says how much of this log it has.
//   - The retention pin is stored by this vgroup, and keeps the log that the sink still needs.
//   - A resync compares the stored rows and sends the missing ones, when the log is not enough.
//
// Progress and Failure are also encoded as JSON, so their field names must not change.

// An Action is an operation that a Stream asks its Sender to perform.
type Action uint8

// The actions. The name after each semicolon is the Event that reports success. Any action may result
// in a *Failure instead. Stream.Read is the last entry that was shipped or passed over, and Stream.At
// is the last of those that had data to replicate.
const (
	Wait         Action = iota // wait until Effect.Until or for a new entry; nil
	Greet                      // fetch the sink's checkpoints; Greeted
	StartResync                // pin the log at a new entry; ResyncStarted
	Ship                       // send the entries after Stream.Read; Shipped
	Compare                    // run the next step of the resync; Compared
	Confirm                    // advance the checkpoints of Effect.Vgroups to Stream.At; Confirmed
	SaveProgress               // store Stream.Progress in the retention pin; ProgressSaved
)

// String returns the name of the action in status output. There, StartResync is "anchor" and
// SaveProgress is "note".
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
		Pin         apply.RetentionPin
		Progress    Progress // decoded from Pin
		Sink        string   // fingerprint of both clusters and the sink's vgroups
		Resyncs     uint32   // number of resyncs requested by an operator
		Checkpoints []op.StreamCheckpoint
		Direct      []id.Cluster // clusters that replicate to both the source and the sink
		Unknown     bool         // a checkpoint names an entry that is not in this log
	}
	// ResyncStarted holds the new retention pin.
	ResyncStarted struct{ Pin apply.RetentionPin }
	// Shipped reports that the sink has all its data up to the entry Read.
	Shipped struct {
		Read        id.Index
		Upto        op.Position  // last entry relevant to pipes; zero if there was none
		Omitted     []id.Cluster // clusters whose rows were left out, because they send them directly
		More        bool         // more entries are waiting
		Checkpoints []op.StreamCheckpoint
	}
	// Compared reports that the sink has all rows before Cursor.
	Compared struct {
		Cursor       delta.Cursor
		RepairedRows int64 // rows that the sink was missing
		Checkpoints  []op.StreamCheckpoint
	}
	// Confirmed reports that every vgroup of the sink has reached Stream.At.
	Confirmed struct{ Checkpoints []op.StreamCheckpoint }
	// ProgressSaved reports that the retention pin has been advanced to Stream.At.
	ProgressSaved struct{}
)

func (Greeted) event()       {}
func (ResyncStarted) event() {}
func (Shipped) event()       {}
func (Compared) event()      {}
func (Confirmed) event()     {}
func (ProgressSaved) event() {}
func (*Failure) event()      {}

// Progress is the state that the next leader needs to resume the stream. It is stored as JSON in the
// retention pin.
type Progress struct {
	Sink    string   // Greeted.Sink as of the last Confirm; empty until a resync start is confirmed
	Resyncs uint32   `json:",omitzero"` // Greeted.Resyncs at that time; a change of either starts a resync
	Counts  []uint64 // lower bounds of the sink's StreamCheckpoint.Count values
	Resync  Resync   `json:"Repair,omitzero"`
}

// Resync is the state of a resync, which compares all data older than Stream.ResyncStart with the
// sink. It repeats until a full pass over the vgroup finds nothing missing.
type Resync struct {
	Pass         int // starts at 1; zero when finished
	Why          string
	Cursor       delta.Cursor `json:",omitzero"`
	Found        bool         `json:",omitzero"`       // the current pass found missing rows
	RepairedRows int64        `json:"Mended,omitzero"` // rows repaired in all passes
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

// Error returns f.Text.
func (f *Failure) Error() string { return f.Text }

// FailureOf classifies an error from the source or the sink.
func FailureOf(err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f
	}
	f, code := &Failure{Cause: Unavailable, Text: err.Error()}, outcome.Coded(err).Code
	switch conflict, conflicts := errors.AsType[*catalog.ConflictError](err); {
	case conflicts:
		f.Cause, f.Table = Refused, conflict.Table
	case errors.Is(err, fault.ErrGap):
		f.Cause = Gap
	case errors.Is(err, fault.ErrUndescribed):
		f.Cause = UnknownTable
	case errors.Is(err, fault.ErrAhead):
		f.Cause = Ahead
	case errors.Is(err, fault.ErrSuperseded), errors.Is(err, outcome.ErrDropped), code == meta.CodeConflict:
		f.Cause = Stale
	case code == meta.CodeOutOfMemory, code == meta.CodeOutOfVnodes: // the text names a dnode of the sink but is shown at the source
		f.Cause, f.Text = Refused, "at the sink: "+f.Text
	case errors.Is(err, fault.ErrDiskSpace), errors.Is(err, consensus.ErrDiskFull), outcome.Of(err) == outcome.Refused:
		f.Cause = Refused
	}
	return f
}
