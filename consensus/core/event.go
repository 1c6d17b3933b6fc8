package core

import (
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file defines the interface between Machine and its shell: the events that Step takes and the
// effects that it returns. A ticket is a request ID that the shell chooses and the response
// repeats. Hosts and arbitrators are identified by the UUIDs of their data directories. Rules such
// as R40 are in docs/internals/quorum.md.
//
// The shell is the caller of Step, which does all I/O. A few more events and effects are declared
// with their features, in baddisk.go, copies.go, failover.go, healthcheck.go, powercut.go, probe.go and sites.go.

// An Event is an input to the machine. The shell passes events to Machine.Step in the order in
// which they happened.
type Event interface{ event() }

// The events.
type (
	// Tick signals that one tick has passed. After a process pause the shell sends a single
	// Tick, never several to make up for the lost time.
	Tick struct{}

	// Received holds the messages of one frame from directory From. The shell has
	// authenticated From.
	Received struct {
		From     id.UUID
		Role     peer.Role // of From; only the messages of a peer.Member bypass the gate (gate.go)
		Messages []peer.Message
	}

	// Link reports the state of the connection to a directory. The shell must also report
	// peer.LinkUnreachable, or an election without that host waits for maxDialWait (R60).
	Link struct {
		Peer  id.UUID
		State peer.LinkState
		// These fields describe the peer if State is peer.LinkUp.
		Arbitrator bool
	}

	// Written reports that every Write up to and including Seq is durable.
	Written struct{ Seq uint64 }

	// Applied reports that the state machine of Group has applied all entries up to Index.
	Applied struct {
		Group id.Group
		Index id.Index
	}

	// Checkpointed reports that the state machine of Group is durable up to Index.
	Checkpointed struct {
		Group id.Group
		Index id.Index
	}

	// Retain pins the entries of Group above After for readers outside the group. Zero removes
	// the pin. Retain precedes the Applied event of the entry that changed the pin, so that no
	// checkpoint overtakes it.
	Retain struct {
		Group id.Group
		After id.Index
	}

	// RetainAtMost limits the disk space that Retain may pin. By default there is no limit.
	RetainAtMost struct {
		Group id.Group
		Bytes uint64
	}

	// Propose appends entries to the group's log, with one ticket per entry. Every ticket
	// gets exactly one Accepted or Refused.
	Propose struct {
		Group   id.Group
		Term    id.Term // if not zero, the entries are refused in any other term
		Tickets []uint64
		Data    [][]byte
	}

	// Read requests the index that must be applied before a linearizable read. The ticket
	// gets exactly one ReadReady or Refused.
	Read struct {
		Group  id.Group
		Ticket uint64
	}

	// Create opens a new replica from the initial record (R40).
	Create struct{ Spec GroupSpec }

	// Attach starts a replica that already exists in the WAL, once its state machine is ready.
	// Until then the replica sends no messages. Attach also restarts a replica that has failed, if
	// its writes are durable.
	Attach struct {
		Group    id.Group
		Applied  id.Index // StateMachine.Applied
		Retained id.Index // entries above it are pinned, as by Retain
	}

	// Sync causes a Write. Once that is durable, so are all earlier ones.
	Sync struct{}

	// Form reports that the mnode has committed the group as formed, which activates the
	// replica (R40).
	Form struct{ Group id.Group }

	// Drop removes the replica and its log.
	Drop struct{ Group id.Group }

	// ChangeMembers proposes a membership change. The ticket gets Accepted or Refused. The
	// change appears in Status once it is applied.
	ChangeMembers struct {
		Group  id.Group
		Ticket uint64
		Change Change
	}

	// Transfer asks the leader to transfer leadership to a data voter. There is no response;
	// the result appears in Status.
	Transfer struct {
		Group id.Group
		To    id.Replica
	}

	// EnrollWitness asks the arbitrator Witness to create a record for replica To of Group or,
	// with Retire, to retire it permanently. The request is resent every second until the
	// arbitrator responds. The ticket then gets Enrolled or Refused.
	EnrollWitness struct {
		Group   id.Group
		To      id.Replica
		Witness id.UUID
		Retire  bool
		Ticket  uint64
	}

	// Forget cancels a ticket of EnrollWitness or Read.
	Forget struct{ Ticket uint64 }

	// DiskSpace reports whether the disk is full. While it is, proposals are refused, incoming
	// entries are dropped and leadership is offered to other hosts. Votes and truncation
	// continue, using the WAL's reserved space.
	DiskSpace struct{ Full bool }

	// DiskTight reports that disk space is low. Each log then retains only KeepBytes for lagging
	// replicas and pipes, and nothing for snapshots (R3). A zero KeepBytes ends this state.
	DiskTight struct{ KeepBytes uint64 }

	// RequestSnapshot requests, for directory For, a snapshot of the group that is newer than entry
	// Above. The ticket gets exactly one Capture or Refused.
	RequestSnapshot struct {
		Group  id.Group
		For    id.UUID
		Above  id.Index
		Base   SnapshotBase
		Ticket uint64
	}

	// Release reports that For has stopped reading the snapshot at Index, or can no longer read
	// it. The log after that snapshot may then be compacted.
	Release struct {
		Group id.Group
		For   id.UUID
		Index id.Index
	}

	// Opened reports that a Fetch is receiving the snapshot at Index.
	Opened struct {
		Group   id.Group
		Attempt uint64
		Index   id.Index
	}

	// Fetched ends a Fetch. If Err is nil, the snapshot described by Meta is complete,
	// verified and durable next to the current state.
	Fetched struct {
		Group   id.Group
		Attempt uint64
		Meta    SnapshotMeta
		Err     error
		// Disconnected reports that Err was caused by the connection to the source.
		Disconnected bool
	}

	// Failed reports that the state machine of Group has returned an error. The group
	// stops (R5).
	Failed struct {
		Group id.Group
		Err   error
	}

	// Stopping reports that this host is about to stop. The machine transfers the groups that
	// it leads (R33).
	Stopping struct{}

	// Leaving reports that this host stops now. The machine sends a goodbye, so that other
	// hosts need not wait for a timeout (R32).
	Leaving struct{}
)

func (Tick) event()            {}
func (Received) event()        {}
func (Link) event()            {}
func (Written) event()         {}
func (Applied) event()         {}
func (Checkpointed) event()    {}
func (Retain) event()          {}
func (RetainAtMost) event()    {}
func (Propose) event()         {}
func (Read) event()            {}
func (Create) event()          {}
func (Attach) event()          {}
func (Sync) event()            {}
func (Form) event()            {}
func (Drop) event()            {}
func (ChangeMembers) event()   {}
func (Transfer) event()        {}
func (EnrollWitness) event()   {}
func (Forget) event()          {}
func (DiskSpace) event()       {}
func (DiskTight) event()       {}
func (RequestSnapshot) event() {}
func (Release) event()         {}
func (Opened) event()          {}
func (Fetched) event()         {}
func (Failed) event()          {}
func (Stopping) event()        {}
func (Leaving) event()         {}

// An Effect is an action that the shell must perform. Step returns effects in the order in which
// they must be started: writes, sends, applies, responses, reports.
type Effect interface{ effect() }

// The effects.
type (
	// Write appends to the WAL. The shell responds with Written{Seq} once the write is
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

	// Apply passes committed entries to the state machine of Group. Entries without data for it
	// (new leader, membership) are omitted, so Entries may be empty. The shell always responds
	// with Applied{Group, Index}.
	Apply struct {
		Group   id.Group
		Entries []Entry
		Index   id.Index
	}

	// Capture opens a snapshot of the state machine of Group for directory For. It is ordered
	// with the Apply effects: when the shell reaches it, the applied state matches Meta. The
	// shell sends Release once For has stopped reading.
	Capture struct {
		Group  id.Group
		Ticket uint64
		For    id.UUID
		Base   SnapshotBase // of the RequestSnapshot
		Meta   SnapshotMeta
	}

	// Dismiss closes the snapshot at Index that For reads. A nil Err means that For replicates
	// from the log again. ErrCompacted means that the log after the snapshot is gone.
	Dismiss struct {
		Group id.Group
		For   id.UUID
		Index id.Index
		Err   error
	}

	// Install replaces the state of Group with the fetched snapshot. It is ordered with the
	// Apply effects. The shell responds with Applied{Group, Index}.
	Install struct {
		Group id.Group
		Index id.Index
	}

	// Fetch downloads a snapshot of the group from directory From. The shell stores it next to
	// the current state and keeps applying entries meanwhile. It responds with exactly one
	// Fetched, unless the group is halted or dropped.
	Fetch struct {
		Group   id.Group
		Attempt uint64
		From    id.UUID
		// A snapshot is useless if its index is not above Above (it has nothing new) or is
		// below LogStart (the leader's log does not continue from it).
		Above, LogStart id.Index
		// SameLog means that this replica's state is known to come from entries of the leader's log.
		// Otherwise the snapshot must be complete, and reuse nothing of that state.
		SameLog bool
	}

	// AbortFetch aborts the Fetch of Group, because the leader's log no longer continues from the
	// snapshot. The shell responds with Fetched and ErrCompacted.
	AbortFetch struct{ Group id.Group }

	// Halt reports that the group has stopped permanently (R5). Requests that wait for its
	// state machine will never complete.
	Halt struct {
		Group id.Group
		Err   error // the cause
	}

	// Accepted reports the log position of a proposal. The proposal is committed if and only if
	// the entry that is applied at Index has this Term.
	Accepted struct {
		Group  id.Group
		Ticket uint64
		Index  id.Index
		Term   id.Term
	}

	// Refused reports that nothing was proposed or read for this ticket.
	Refused struct {
		Ticket uint64
		Err    error
	}

	// ReadReady reports that a read may be served once Index is applied.
	ReadReady struct {
		Group  id.Group
		Ticket uint64
		Index  id.Index
	}

	// Enrolled reports that the arbitrator has durably created or retired the record.
	Enrolled struct{ Ticket uint64 }

	// Report is an event to be logged for operators.
	Report struct {
		Group   id.Group
		Message string // a constant message, for the log
		Args    []any  // slog pairs
		IsError bool   // an operator must intervene
	}

	// ArbitratorChange reports that this leader has changed the arbitrator's state in Group.
	ArbitratorChange struct {
		Group    id.Group
		From, To ArbitratorState
		Index    id.Index // the commit index at the time
	}

	// LeaderChange notifies the state machine of the current leader (StateMachine.LeaderChanged).
	LeaderChange struct {
		Group  id.Group
		Term   id.Term
		Leader id.UUID
		Self   bool
	}
)

func (Write) effect()            {}
func (Send) effect()             {}
func (Apply) effect()            {}
func (Capture) effect()          {}
func (Dismiss) effect()          {}
func (AbortFetch) effect()       {}
func (Install) effect()          {}
func (Fetch) effect()            {}
func (Halt) effect()             {}
func (ArbitratorChange) effect() {}
func (Accepted) effect()         {}
func (Refused) effect()          {}
func (ReadReady) effect()        {}
func (Enrolled) effect()         {}
func (Report) effect()           {}
func (LeaderChange) effect()     {}
