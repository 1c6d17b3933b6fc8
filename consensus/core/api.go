package core

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Member is one replica of a group, bound to the directory that holds it. The
// binding is part of the configuration that Raft agrees on (R29, R38).
type Member struct {
	Replica id.Replica
	UUID    id.UUID
	Witness bool // the arbitrator: votes and counts, holds no data
	Learner bool // receives the log, does not count yet
}

// GroupSpec is the initial record of a group (R40): every data member creates
// the same one. The group's log starts after index 1 of term 1, which stands
// for this record.
type GroupSpec struct {
	Group   id.Group
	Replica id.Replica // this host's own
	Members []Member
	// Formed is false until the host has read in the mnode that every member
	// confirmed its creation. A replica that is not formed is passive: it
	// neither ticks, votes, campaigns nor answers (R40).
	Formed bool
}

// Entry is one committed entry, as a state machine sees it. Data is never
// empty and must not be changed or kept without a copy.
type Entry struct {
	Index id.Index
	Term  id.Term
	Data  []byte
}

// Role is what a replica is to its group, in the words shown to users.
type Role uint8

// The roles. The zero value is the cautious one.
const (
	RoleOffline  Role = iota // not reachable, or stopped
	RoleUnsynced             // lacks something committed a second ago, is a learner, or knows no leader
	RoleSlave                // follower whose log has everything committed in the last second
	RoleMaster               // leader that has applied an entry of its own term
)

func (r Role) String() string {
	if r > RoleMaster {
		r = RoleOffline // only a newer version on another host knows it
	}
	return [...]string{"offline", "unsynced", "slave", "master"}[r]
}

// Mode says how safe the data of a group is now. It is derived from Raft's
// progress at every look and never stored (R20).
type Mode uint8

// The modes of R20, the cautious one first.
const (
	ModeUnknown     Mode = iota // no leader known here
	ModeAsync                   // an acknowledged write may be on one data replica only
	ModeSyncRecover             // the other replica is back and catching up
	ModeSync                    // every acknowledged write is on all wanted data replicas
)

func (m Mode) String() string {
	if m > ModeSync {
		m = ModeUnknown // likewise
	}
	return [...]string{"unknown", "async", "sync-recover", "sync"}[m]
}

// FeedState says how much the arbitrator is told of a group's new entries, see feed.
type FeedState uint8

// The states of a feed. The more the arbitrator is told, the larger.
const (
	FeedNone    FeedState = iota // no arbitrator, or another host leads
	FeedShut                     // nothing
	FeedClosing                  // nothing new, until the data replicas have what it knows
	FeedOpen                     // everything
)

var feedStates = [...]string{"", "shut", "closing", "open"}

func (s FeedState) String() string { return feedStates[s] }

// MarshalText keeps the words that hosts have told each other since the first version.
func (s FeedState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText takes a word that only a newer version knows for none.
func (s *FeedState) UnmarshalText(b []byte) error {
	*s = FeedState(max(slices.Index(feedStates[:], string(b)), 0))
	return nil
}

// MemberStatus is one member as the asked host sees it.
type MemberStatus struct {
	Member
	Role  Role
	Match id.Index // known on the leader only
	// CopyBytes is about how much of a copy of the state this member is getting,
	// zero if it gets none, and CopyDone how much of it has arrived there. Known
	// to that member and to the host that it copies from.
	CopyBytes, CopyDone uint64
}

// Status is one group as this host sees it. Hosts report it in JSON, under the names that it
// has had since the first version.
type Status struct {
	Group   id.Group
	Self    id.Replica `json:"Replica"`
	Role    Role
	Leader  id.UUID // zero: none known
	Term    id.Term
	Commit  id.Index `json:"-"`
	Applied id.Index
	Last    id.Index
	Mode    Mode // ModeUnknown unless this host leads
	Feed    FeedState
	Members []MemberStatus
	Faulty  error `json:"-"` // not nil: the group is stopped here (R5), with the reason
	Formed  bool
	// Refusal says why the arbitrator votes no more for this group; zero unless
	// this host leads and was refused.
	Refusal peer.Refusal `json:",omitzero"`
	// Unanswered is how long the arbitrator has owed this host an answer; zero
	// unless it leads. A connected arbitrator whose disk hangs gives none.
	Unanswered time.Duration `json:",omitzero"`
}

// NotLeaderError says that this host can't take the request and, when it knows,
// who can. Nothing was proposed.
type NotLeaderError struct {
	Group  id.Group
	Leader id.UUID // zero: no leader known
}

func (e *NotLeaderError) Error() string {
	if e.Leader.IsZero() {
		return fmt.Sprintf("group %d has no leader", e.Group)
	}
	return fmt.Sprintf("group %d is led by host %s", e.Group, e.Leader.Short())
}

// The errors that a caller must tell apart.
var (
	// ErrStopped is returned once the host or the group has been stopped.
	// Nothing was proposed.
	ErrStopped = errors.New("group stopped")
	// ErrBusy means that uncommitted bytes are at their bound. Nothing was
	// proposed; try later (SQL code 0x0917).
	ErrBusy = errors.New("too much is waiting to be committed")
	// ErrNoGroup means that this host has no replica of the group.
	ErrNoGroup = errors.New("no such group on this host")
	// ErrChanging means that another membership change is still under way.
	ErrChanging = errors.New("another membership change is under way")
)

// Change is one change of membership: entered and left as an explicit joint
// change when it touches more than one voter (R22). Removing the current leader
// is refused: transfer first (R21).
type Change struct {
	AddLearner []Member
	AddVoter   []Member // promotes a learner, or adds a witness
	Remove     []id.Replica
	// Voters, if any, are those that the change was planned for. With others it is refused
	// with ErrChanging: two changes that each remove one of two must not both be made.
	Voters []id.Replica `json:",omitempty"`
}

// Cause says why a group has another leader.
type Cause uint8

// The causes. Their numbers are in the metadata: never reused.
const (
	CauseUnknown  Cause = 0
	CauseSilent   Cause = 1  // nothing came from it any more; it has not said why
	CauseKilled   Cause = 2  // its process ended without a word
	CauseStopped  Cause = 3  // it was told to stop, and said goodbye
	CauseFrozen   Cause = 4  // its process stood still
	CauseCut      Cause = 5  // it was well, and did not reach the others
	CauseDiskHung Cause = 6  // its disk hung (R43)
	CauseDiskFull Cause = 7  // its disk was full
	CauseMoved    Cause = 8  // back to the host that leads the mnode (R44)
	CauseAsked    Cause = 9  // somebody asked for it
	CauseMembers  Cause = 10 // it was to leave the group (R21)
	CauseStart    Cause = 11 // the new leader has just started and knew of none
	CauseNoQuorum Cause = 12 // it led before, too: nobody answered it for a while
	causes              = 13
)

func (c Cause) String() string {
	if c >= causes {
		return "unknown"
	}
	return [causes]string{
		"unknown", "silent", "killed", "stopped", "frozen", "cut off", "disk hung", "disk full", "moved back", "asked for",
		"members changed", "start", "no quorum",
	}[c]
}

// panicLogger silences the Raft library, whose lines an operator can't use, but
// keeps its panics: they mean that an invariant of the group is broken (R5).
type panicLogger struct{}

func (panicLogger) Debug(...any)            {}
func (panicLogger) Debugf(string, ...any)   {}
func (panicLogger) Info(...any)             {}
func (panicLogger) Infof(string, ...any)    {}
func (panicLogger) Warning(...any)          {}
func (panicLogger) Warningf(string, ...any) {}
func (panicLogger) Error(...any)            {}
func (panicLogger) Errorf(string, ...any)   {}

func (panicLogger) Fatal(v ...any)                 { panic(fmt.Sprint(v...)) }
func (panicLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
func (panicLogger) Panic(v ...any)                 { panic(fmt.Sprint(v...)) }
func (panicLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
