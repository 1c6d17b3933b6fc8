package core

import (
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// Event is one thing that happened to this host. A shell hands events to
// Machine.Step in the order in which they happened.
type Event interface{ event() }

// The events.
type (
	// Tick says that one tick has passed. After a freeze the shell sends one,
	// never several to make up for the lost time (pitfall 6).
	Tick struct{}

	// Received holds messages from the directory From, as one frame brought
	// them. The shell has checked who From is.
	Received struct {
		From     id.UUID
		Messages []peer.Message
	}

	// Link says what is known about the connection to a directory.
	Link struct {
		Peer  id.UUID
		State peer.LinkState
	}

	// Written says that every Write up to and including Seq is durable.
	Written struct{ Seq uint64 }

	// Applied says that the state machine of Group has applied everything up to
	// Index.
	Applied struct {
		Group id.Group
		Index id.Index
	}

	// Checkpointed says that the state machine of Group survives a power cut
	// up to Index.
	Checkpointed struct {
		Group id.Group
		Index id.Index
	}

	// Retain says that the log of Group is read from outside behind After; zero: it is not. It comes
	// before the Applied of the entry that has changed this, so no checkpoint overtakes it.
	Retain struct {
		Group id.Group
		After id.Index
	}

	// RetainAtMost bounds what Retain pins on the disk. Until it is said there is no bound.
	RetainAtMost struct {
		Group id.Group
		Bytes uint64
	}

	// Propose asks to append entries to the group's log; one ticket for each.
	// Every ticket gets exactly one Accepted or Refused.
	Propose struct {
		Group   id.Group
		Tickets []uint64
		Data    [][]byte
	}

	// Read asks for an index that a linearizable read must have applied. The
	// ticket gets exactly one ReadReady or Refused.
	Read struct {
		Group  id.Group
		Ticket uint64
	}

	// Create opens a new replica from the initial record (R40).
	Create struct{ Spec GroupSpec }

	// Attach starts a replica that the log already holds, once its state
	// machine is ready. Until then the group is silent.
	Attach struct {
		Group    id.Group
		Applied  id.Index // StateMachine.Applied
		Retained id.Index // as After of Retain
	}

	// Form says that the mnode has committed the group as formed: the replica
	// may take part (R40).
	Form struct{ Group id.Group }

	// Drop removes the replica and its log.
	Drop struct{ Group id.Group }

	// ChangeMembers proposes a membership change; the ticket gets Accepted or
	// Refused, the change itself shows in Status once applied.
	ChangeMembers struct {
		Group  id.Group
		Ticket uint64
		Change Change
	}

	// Transfer asks the leader to hand the group to a data voter. No answer:
	// watch Status.
	Transfer struct {
		Group id.Group
		To    id.Replica
	}

	// EnrollWitness asks the arbitrator Witness to keep a record for replica
	// To of Group (Retire: to drop it for ever). The ticket gets Enrolled or
	// Refused once the arbitrator has answered; an unanswered one is repeated
	// every second.
	EnrollWitness struct {
		Group   id.Group
		To      id.Replica
		Witness id.UUID
		Retire  bool
		Ticket  uint64
	}

	// Forget gives up a ticket of EnrollWitness or Read.
	Forget struct{ Ticket uint64 }

	// DiskSpace says whether the disk has room for entries. While it has none,
	// proposals are refused, appended entries are dropped and leadership is
	// offered to the other hosts; votes and truncation go on from the log's
	// reserve.
	DiskSpace struct{ Full bool }

	// DiskTight says that room is running out: of each log only KeepBytes stay for
	// replicas and pipes that lack them, and nothing for copies (R3). Zero ends that.
	DiskTight struct{ KeepBytes uint64 }

	// DataHosts says how many the cluster has. With more than two, groups stay where
	// they are led (R44). Until it is said there are two.
	DataHosts struct{ Count int }

	// AskCopy says that directory For wants a copy of the group's state that goes
	// beyond entry Above. The ticket gets exactly one Capture or Refused.
	AskCopy struct {
		Group  id.Group
		For    id.UUID
		Above  id.Index
		Ticket uint64
	}

	// Release says that For has not read the capture of Index for a good while,
	// or can't any more, so the log behind it may go.
	Release struct {
		Group id.Group
		For   id.UUID
		Index id.Index
	}

	// Opened says that a Fetch gets a copy of the state at Index.
	Opened struct {
		Group   id.Group
		Attempt uint64
		Index   id.Index
	}

	// Fetched ends a Fetch. Without an error the copy of Image is complete,
	// checked and durable beside the state.
	Fetched struct {
		Group   id.Group
		Attempt uint64
		Image   Image
		Err     error
	}

	// Failed says that the state machine of Group has returned an error: the
	// group stops (R5).
	Failed struct {
		Group id.Group
		Err   error
	}

	// Stopping says that this host is about to stop: the groups that it leads
	// are handed over (R33).
	Stopping struct{}

	// Leaving says that this host stops now: goodbye is said, so that others
	// need not wait for its silence (R32).
	Leaving struct{}
)

func (Tick) event()          {}
func (Received) event()      {}
func (Link) event()          {}
func (Written) event()       {}
func (Applied) event()       {}
func (Checkpointed) event()  {}
func (Retain) event()        {}
func (RetainAtMost) event()  {}
func (Propose) event()       {}
func (Read) event()          {}
func (Create) event()        {}
func (Attach) event()        {}
func (Form) event()          {}
func (Drop) event()          {}
func (ChangeMembers) event() {}
func (Transfer) event()      {}
func (EnrollWitness) event() {}
func (Forget) event()        {}
func (DiskSpace) event()     {}
func (DiskTight) event()     {}
func (DataHosts) event()     {}
func (AskCopy) event()       {}
func (Release) event()       {}
func (Opened) event()        {}
func (Fetched) event()       {}
func (Failed) event()        {}
func (Stopping) event()      {}
func (Leaving) event()       {}

// Effect is one thing that the shell must do. Effects of one Step are in the
// order in which they must begin: writes, sends, applies, answers, reports.
type Effect interface{ effect() }

// The effects.
type (
	// Write appends to the log. The shell answers with Written{Seq} once it is
	// durable. Seq counts from 1 without gaps.
	Write struct {
		Seq uint64
		Ops []wal.Op
	}

	// Send hands messages to the transport as one frame. It may be lost.
	Send struct {
		To       id.UUID
		Class    peer.Class
		Messages []peer.Message
	}

	// Apply hands committed entries to the state machine of Group. Entries
	// without data for it (new leader, membership) are left out, so Entries
	// may be empty; the shell answers Applied{Group, Index} all the same.
	Apply struct {
		Group   id.Group
		Entries []Entry
		Index   id.Index
	}

	// Capture opens what the state machine of Group holds for a host that wants
	// to copy it. It stands among the Apply effects: what has been applied when
	// its turn comes is the state of Image. The shell says Release once For has
	// stopped reading.
	Capture struct {
		Group  id.Group
		Ticket uint64
		For    id.UUID
		Image  Image
	}

	// Dismiss ends the capture of Index that For reads. Without an error it is back
	// in the log; ErrCompacted says that the log behind the capture is gone.
	Dismiss struct {
		Group id.Group
		For   id.UUID
		Index id.Index
		Err   error
	}

	// Install makes the copy that was fetched the state of Group. It stands among
	// the Apply effects; the shell answers Applied{Group, Index}.
	Install struct {
		Group id.Group
		Index id.Index
	}

	// Fetch gets a copy of the group's state from directory From, beside the
	// state that is there, while Apply goes on. The shell answers exactly one
	// Fetched, unless the group is halted or dropped.
	Fetch struct {
		Group   id.Group
		Attempt uint64
		From    id.UUID
		// An older copy is of no use: it holds nothing new, or the leader's log no
		// longer follows it.
		Above, Begins id.Index
	}

	// GiveUp ends the Fetch of Group, which the leader's log no longer follows. The
	// shell answers Fetched with ErrCompacted.
	GiveUp struct{ Group id.Group }

	// Halt says that the group has stopped for good (R5): whoever waits for what
	// its state machine does waits in vain.
	Halt struct {
		Group id.Group
		Err   error // why
	}

	// Accepted says where the leader put a proposal. It is committed if and
	// only if the entry that is applied at Index has this Term.
	Accepted struct {
		Group  id.Group
		Ticket uint64
		Index  id.Index
		Term   id.Term
	}

	// Refused says that nothing was proposed or read for this ticket.
	Refused struct {
		Ticket uint64
		Err    error
	}

	// ReadReady says that a read may be served once Index is applied.
	ReadReady struct {
		Group  id.Group
		Ticket uint64
		Index  id.Index
	}

	// Enrolled says that the arbitrator's record is durable (or gone, for
	// Retire).
	Enrolled struct{ Ticket uint64 }

	// Report says that something an operator may ask about has changed.
	Report struct {
		Group id.Group
		What  string // a constant message, for the log
		Args  []any  // slog pairs
		Bad   bool   // someone must come
	}

	// FeedChange says that this leader tells the arbitrator more or less from now on.
	FeedChange struct {
		Group    id.Group
		From, To FeedState
		Index    id.Index // committed so far
	}

	// LeaderChange tells the state machine who leads (StateMachine.LeaderChanged).
	LeaderChange struct {
		Group  id.Group
		Term   id.Term
		Leader id.UUID
		Self   bool
	}
)

func (Write) effect()        {}
func (Send) effect()         {}
func (Apply) effect()        {}
func (Capture) effect()      {}
func (Dismiss) effect()      {}
func (GiveUp) effect()       {}
func (Install) effect()      {}
func (Fetch) effect()        {}
func (Halt) effect()         {}
func (FeedChange) effect()   {}
func (Accepted) effect()     {}
func (Refused) effect()      {}
func (ReadReady) effect()    {}
func (Enrolled) effect()     {}
func (Report) effect()       {}
func (LeaderChange) effect() {}
