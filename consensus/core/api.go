package core

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the values that the machine shares with its callers: members, status, errors
// and membership changes. Events and effects are in event.go. Rules such as R29 are in
// docs/internals/quorum.md.

// A Member is one replica of a group, bound to the data directory that stores it. The binding is
// part of the replicated Raft configuration (R29, R38).
type Member struct {
	Replica id.Replica
	UUID    id.UUID
	Witness bool `json:",omitzero"` // the arbitrator: counts towards quorums, stores no data
	Learner bool `json:",omitzero"` // receives the log, but does not count towards quorums
}

// GroupSpec is the initial record of a group (R40): every data member creates
// the same one. The group's log starts after index 1 of term 1, which stands
// for this record.
type GroupSpec struct {
	Group   id.Group
	Replica id.Replica // this host's replica
	Members []Member
	// Formed is false until the host has read from the mnode that every member
	// has confirmed its creation. Until then the replica is passive: it does not
	// tick, vote, campaign or respond (R40).
	Formed bool
}

// An Entry is a committed entry as passed to a state machine. In an Apply effect, Data is never
// empty. The receiver must not modify Data, and must copy it to retain it.
type Entry struct {
	Index id.Index
	Term  id.Term
	Data  []byte
}

// Role is a replica's role in its group, as shown to users.
type Role uint8

// The roles. The zero value is the most pessimistic.
const (
	RoleOffline  Role = iota // not reachable, or stopped
	RoleUnsynced             // over a second behind, a learner, or without a known leader
	RoleSlave                // follower whose log has everything committed in the last second
	RoleMaster               // leader that has applied an entry of its own term
)

// String returns the name that users see.
func (r Role) String() string {
	if r > RoleMaster {
		r = RoleOffline // sent by a host with a newer version
	}
	return [...]string{"offline", "unsynced", "slave", "master"}[r]
}

// Mode describes the current redundancy of a group's data. It is derived from Raft's progress on
// demand and is never stored (R20).
//
// In ModeSync an acknowledged write is on both of two data voters. With more data voters it is
// only guaranteed to be on a majority: three of four, for example.
type Mode uint8

// The modes of R20, most pessimistic first.
const (
	ModeUnknown     Mode = iota // no leader known here
	ModeAsync                   // an acknowledged write may be on one data replica only
	ModeSyncRecover             // the other replica is back and catching up
	ModeSync                    // writes commit on a majority of all voters without the arbitrator (I5)
)

// String returns the name that users see.
func (m Mode) String() string {
	if m > ModeSync {
		m = ModeUnknown // sent by a host with a newer version
	}
	return [...]string{"unknown", "async", "sync-recover", "sync"}[m]
}

// ArbitratorState is the arbitrator's state in a group: idle, releasing or engaged. It determines which
// log positions the leader sends to the arbitrator. See the package documentation.
type ArbitratorState uint8

// The states, in order of increasing involvement of the arbitrator.
const (
	ArbitratorNone      ArbitratorState = iota // no arbitrator, or another host leads
	ArbitratorIdle                             // no uncommitted positions are sent
	ArbitratorReleasing                        // nothing new is sent while data replicas catch up
	ArbitratorEngaged                          // all positions are sent
)

// String returns the name that users see. It is empty for ArbitratorNone.
func (s ArbitratorState) String() string { return [...]string{"", "idle", "releasing", "engaged"}[s] }

// arbitratorWireNames are the names of the states in the protocol between hosts. They must not change.
var arbitratorWireNames = [...]string{"", "shut", "closing", "open"}

// MarshalText implements encoding.TextMarshaler. It returns the wire name, which differs from String.
func (s ArbitratorState) MarshalText() ([]byte, error) { return []byte(arbitratorWireNames[s]), nil }

// UnmarshalText implements encoding.TextUnmarshaler. An unknown name, from a newer version,
// decodes as ArbitratorNone.
func (s *ArbitratorState) UnmarshalText(b []byte) error {
	*s = ArbitratorState(max(slices.Index(arbitratorWireNames[:], string(b)), 0))
	return nil
}

// MemberStatus is the status of one member as seen by the reporting host.
type MemberStatus struct {
	Member
	Role  Role
	Match id.Index `json:",omitzero"` // known on the leader only
	// CopyBytes is the approximate size of the snapshot that this member is receiving, or
	// zero if there is none. CopyDone is the number of bytes received so far. Both are
	// available only on that member and on the sending host.
	CopyBytes, CopyDone uint64 `json:",omitzero"`
}

// Status is the status of one group as seen by this host. Hosts exchange it as JSON, so the JSON
// field names must not change.
type Status struct {
	Group      id.Group
	Self       id.Replica `json:"Replica"`
	Role       Role
	Leader     id.UUID // zero: none known
	Term       id.Term
	Commit     id.Index `json:"-"`
	Applied    id.Index
	Last       id.Index
	Mode       Mode            // ModeUnknown unless this host leads
	Arbitrator ArbitratorState `json:"Feed"`
	Members    []MemberStatus
	Faulty     error `json:"-"` // if not nil, why the group is stopped on this host (R5)
	Formed     bool
	// Refusal is the reason why the arbitrator no longer votes in this group. It is zero
	// unless this host leads and was refused.
	Refusal peer.Refusal `json:",omitzero"`
	// Unanswered is how long a response from the arbitrator has been overdue. It is zero
	// unless this host leads. It is part of the report format, but nothing depends on it.
	Unanswered time.Duration `json:",omitzero"`
	// Blocked is set if this host leads and refuses writes with ErrOneCopy.
	Blocked bool `json:",omitzero"`
	// OneCopyAge is the age of the oldest committed entry that is on only one host, or in only one
	// site. It counts from the start of the term at the earliest. It is zero unless this host leads.
	OneCopyAge   time.Duration `json:",omitzero"`
	OneCopyBytes uint64        `json:",omitzero"` // approximate size of such entries from this term
	Changing     bool          `json:",omitzero"` // its voters or its leader are being changed
	Behind       bool          `json:",omitzero"` // this replica could not serve at once if it led
	Leaderless   time.Duration `json:"-"`         // how long this replica has known no leader
	PeerWait     time.Duration `json:"-"`         // how much longer it waits for the other hosts after a boot (R58)
	// FirstTerm is the first term in which this process has known a leader of the group, or zero. No power cut
	// can have taken an entry of that or a later term from this replica (R61).
	FirstTerm id.Term `json:"-"`
	// Terms describes the committed entries (R53).
	Terms terms.History `json:"-"`
}

// NotLeaderError reports that this host cannot serve the request as the group's leader. It names
// the leader if one is known. Nothing was proposed.
type NotLeaderError struct {
	Group  id.Group
	Leader id.UUID // zero: no leader known
}

// Error names the group and, if it is known, its leader.
func (e *NotLeaderError) Error() string {
	if e.Leader.IsZero() {
		return fmt.Sprintf("group %d has no leader", e.Group)
	}
	return fmt.Sprintf("group %d is led by host %s", e.Group, e.Leader.Short())
}

// Errors that callers must distinguish.
var (
	// ErrStopped is returned once the host or the group has been stopped.
	// Nothing was proposed.
	ErrStopped = errors.New("group stopped")
	// ErrBusy means that the limit on uncommitted bytes is reached. Nothing was
	// proposed; retry later (SQL code 0x0917).
	ErrBusy = errors.New("too many writes are waiting to be committed")
	// ErrNoGroup means that this host has no replica of the group.
	ErrNoGroup = errors.New("no such group on this host")
	// ErrChanging means that another membership change is still under way.
	ErrChanging = errors.New("another membership change is in progress")
)

// A Change is one membership change. If it adds a voter or removes a member, it is entered and
// left as an explicit joint change (R22). Removing the current leader is refused: transfer
// leadership first (R21).
type Change struct {
	AddLearner []Member
	AddVoter   []Member // promotes a learner, or adds a witness
	Remove     []id.Replica
	// Voters, if set, lists the voters that the change was planned for. If the actual voters
	// differ, the change fails with ErrChanging. This prevents two changes that each remove one of
	// two voters from both being applied.
	Voters []id.Replica `json:",omitempty"`
}

// Cause is the reason for a leader change.
type Cause uint8

// The causes. Their numbers are stored in the metadata and must never be reused.
const (
	CauseUnknown     Cause = 0
	CauseSilent      Cause = 1  // the old leader stopped sending, for an unknown reason
	CauseKilled      Cause = 2  // its process exited without notice
	CauseStopped     Cause = 3  // it shut down cleanly and sent a goodbye
	CauseFrozen      Cause = 4  // its process was paused
	CausePartitioned Cause = 5  // it was healthy but could not reach the others
	CauseDiskHung    Cause = 6  // its disk hung (R43)
	CauseDiskFull    Cause = 7  // its disk was full
	CauseMoved       Cause = 8  // moved back to the host that leads the mnode (R44)
	CauseRequested   Cause = 9  // a transfer was requested
	CauseMembers     Cause = 10 // it was being removed from the group (R21)
	CauseStart       Cause = 11 // the new leader had just started and had seen no leader
	CauseNoQuorum    Cause = 12 // the same host was re-elected after losing its quorum
	CausePreferred   Cause = 13 // moved to the primary site, or off a host with the placement role "follower"
	CauseDiskSlow    Cause = 14 // its disk was much slower than that of the new leader (R51)
	numCauses              = 15
)

// String returns the name that users see.
func (c Cause) String() string {
	if c >= numCauses {
		return "unknown"
	}
	return [numCauses]string{
		"unknown", "silent", "killed", "stopped", "frozen", "cut off", "disk hung", "disk full", "moved back", "requested",
		"members changed", "start", "no quorum", "placement", "disk slow",
	}[c]
}
