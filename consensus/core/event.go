package core

import (
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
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
