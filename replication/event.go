package replication

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file declares the messages between the two halves that replicate a vgroup to another cluster,
// the sink. The Stream (stream.go) decides what to do and returns an Effect. The Sender (sender.go) does
// the I/O and answers with one Event: the result, or a Failure. Both run in one goroutine.
//
//   - A checkpoint is stored by each vgroup of the sink, and says how much of this log it has.
//   - The retention pin is stored by this vgroup, and keeps the log that the sink still needs.
//   - A resync compares the stored rows and sends the missing ones, when the log is not enough.

// An Action is an operation that a Stream asks its Sender to perform.
type Action uint8

// The actions. The name after each semicolon is the Event that reports success. Any action may result
// in a *Failure instead. The comment of Stream has a picture of the positions Read and At.
const (
	Wait         Action = iota // wait until Effect.Until or for a new entry; nil
	Handshake                  // handshake: fetch the sink's checkpoints; Greeted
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
	WakeOnNewEntry     bool          // for Wait: a new entry ends the wait
	MayHaveLostEntries bool          // for StartResync: this vgroup may have lost entries that the sink has
	Vgroups            []int         // for Confirm: indexes into the sink's vgroups
}

// An Event is the result of an Effect. Its Checkpoints field, if any, has one element for each
// vgroup of the sink, in order.
type Event interface{ event() }

type (
	// HandshakeDone holds the stream state stored at the source and at the sink.
	HandshakeDone struct {
		Pin                apply.RetentionPin
		Progress           Progress // decoded from Pin
		Fingerprint        string   // fingerprint of both clusters and the sink's vgroups
		Resyncs            uint32   // number of resyncs requested by an operator
		Checkpoints        []op.StreamCheckpoint
		DirectSources      []id.Cluster // clusters that replicate to both the source and the sink
		CheckpointNotInLog bool         // a checkpoint names an entry that is not in this log
	}
	// ResyncStarted holds the new retention pin.
	ResyncStarted struct{ Pin apply.RetentionPin }
	// Shipped reports that a batch of log entries was delivered.
	Shipped struct {
		ScannedIndex id.Index     // last entry of the batch; the new Stream.Read
		LastShipped  op.Position  // last entry of the batch with data to replicate; the new Stream.At, unless zero
		Omitted      []id.Cluster // clusters whose rows were left out, because they send them directly
		More         bool         // more entries are waiting
		Checkpoints  []op.StreamCheckpoint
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

func (HandshakeDone) event() {}
func (ResyncStarted) event() {}
func (Shipped) event()       {}
func (Compared) event()      {}
func (Confirmed) event()     {}
func (ProgressSaved) event() {}
func (*Failure) event()      {}
