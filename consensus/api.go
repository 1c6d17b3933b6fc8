package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// What the machine and its users speak of, see package core.
type (
	Config    = core.Config
	Member    = core.Member
	GroupSpec = core.GroupSpec
	Change    = core.Change
	Entry     = core.Entry
	Image     = core.Image

	Status       = core.Status
	MemberStatus = core.MemberStatus
	Role         = core.Role
	Mode         = core.Mode
	FeedState    = core.FeedState

	Stored  = core.Stored
	Remains = core.Remains

	Leadership = core.Leadership
	Failover   = core.Failover
	Deposition = core.Deposition
	Cause      = core.Cause

	NotLeaderError = core.NotLeaderError
)

const (
	RoleOffline  = core.RoleOffline
	RoleUnsynced = core.RoleUnsynced
	RoleSlave    = core.RoleSlave
	RoleMaster   = core.RoleMaster

	ModeUnknown     = core.ModeUnknown
	ModeAsync       = core.ModeAsync
	ModeSyncRecover = core.ModeSyncRecover
	ModeSync        = core.ModeSync

	FeedNone    = core.FeedNone
	FeedShut    = core.FeedShut
	FeedClosing = core.FeedClosing
	FeedOpen    = core.FeedOpen

	CauseUnknown  = core.CauseUnknown
	CauseSilent   = core.CauseSilent
	CauseKilled   = core.CauseKilled
	CauseStopped  = core.CauseStopped
	CauseFrozen   = core.CauseFrozen
	CauseCut      = core.CauseCut
	CauseDiskHung = core.CauseDiskHung
	CauseDiskFull = core.CauseDiskFull
	CauseMoved    = core.CauseMoved
	CauseAsked    = core.CauseAsked
	CauseMembers  = core.CauseMembers
	CauseStart    = core.CauseStart
	CauseNoQuorum = core.CauseNoQuorum
)

// StateMachine is what a group replicates. Apply is called with one batch at a
// time; Checkpoint and LeaderChanged may be called while it runs; Close once
// neither Apply nor Checkpoint runs. After an error of Apply only Close follows,
// and LeaderChanged perhaps.
type StateMachine interface {
	Snapshotter
	// Applied is the last entry whose effects the state holds. After an unclean
	// stop it may lack earlier ones, until the log has been replayed.
	Applied() id.Index
	// Apply applies entries in log order and returns one result for each, which
	// Propose returns on the host that proposed it. After an unclean stop it is
	// called again with entries that it has applied before, so it must be
	// idempotent over a state that already holds later effects. An error stops
	// the group on this host (FAULTY); a statement that can't be carried out is
	// a result, not an error.
	Apply(entries []Entry) (results []any, err error)
	// Checkpoint returns up to which index the state survives a power cut, at most
	// Applied; while that is less it is asked again. The host then notes the index in the log,
	// durably before it asks for the next checkpoint: a replay starts at the
	// last one or at the one before it. ErrDiskFull says that nothing has changed
	// and that it may be asked again; any other error stops the group.
	Checkpoint(ctx context.Context) (id.Index, error)
	// LeaderChanged tells who leads now; self is true on the leader's host once
	// it has applied an entry of its own term and may propose. It must not
	// block.
	LeaderChanged(term id.Term, leader id.UUID, self bool)
	// Close releases everything. No method is called after it.
	Close() error
}

// ApplyError is the error of a state machine that cannot apply one entry. The entry is at
// fault, not the disk, so every replica is likely to stop at the same index.
type ApplyError struct {
	Group id.Group
	Index id.Index
	Err   error
}

func (e *ApplyError) Error() string {
	return fmt.Sprintf("apply entry %d of group %d: %v", e.Index, e.Group, e.Err)
}

func (e *ApplyError) Unwrap() error { return e.Err }

// DefaultConfig holds the values that were simulated.
func DefaultConfig() Config { return core.DefaultConfig() }

// ReadRemains lists the groups that the log of a stopped host holds, ordered by group.
func ReadRemains(log core.LogReader) ([]Remains, error) { return core.ReadRemains(log) }

// The errors that a caller must tell apart.
var (
	ErrStopped     = core.ErrStopped
	ErrNoGroup     = core.ErrNoGroup
	ErrBusy        = core.ErrBusy
	ErrDiskFull    = core.ErrDiskFull
	ErrChanging    = core.ErrChanging
	ErrRetired     = core.ErrRetired
	ErrWitnessFull = core.ErrWitnessFull

	// ErrUnknownOutcome means that the proposal may or may not be in the log
	// for ever: repeat it under the same id (R46).
	ErrUnknownOutcome = errors.New("outcome unknown")
	// ErrLost means that the proposal is certainly not in the log and never
	// will be.
	ErrLost = errors.New("proposal lost to another leader")
)

// A replica that is too far behind for the log, or new, gets a copy of another
// one's state. The copy arrives in pieces beside the state that it will replace;
// it is durable and checked before the log names it, and the old state goes only
// after that. So at every moment there is one whole state that the log's checkpoint
// belongs to.

// SnapshotID names one opening of a snapshot on one host: pieces of two of them
// do not belong together.
type SnapshotID [16]byte

// Snapshotter is the part of a StateMachine that helps a replica which the log
// can't help.
type Snapshotter interface {
	// Snapshot opens what Apply has done so far, to be read while Apply goes
	// on. Called where Apply would be, so never while it runs; it must not take
	// long.
	Snapshot() (Snapshot, error)
	// Finished returns the image of a finished copy that was not installed, if one
	// is there: this process, or the one before, has ended in between.
	Finished() (Image, bool)
	// Receive begins the copy of a snapshot, or goes on with it where a broken
	// connection or a death of this process has left it. A copy of any other
	// snapshot that is there is removed, and so is a finished one. May run beside
	// Apply.
	Receive(snapshot SnapshotID, image Image) (Copy, error)
	// Install makes the finished copy of the snapshot at index the state: it
	// replaces everything that Apply has done. Called where Apply would be, once
	// the log names index as its start and checkpoint, durably. A machine that is
	// opened again does the same by itself: it takes the finished copy if it is
	// the one at the log's checkpoint, and its old state if not. A finished copy that
	// the checkpoint has passed is stale: the log has helped after all.
	Install(index id.Index) error
}

// Snapshot is the state of one replica at one index. Its methods are called by
// one goroutine at a time; it must be closed.
type Snapshot interface {
	// Index is the last entry that is in it. The copy is called by that of the
	// log, which may be higher: membership and elections have entries, too.
	Index() id.Index
	// Bytes is about how much there is to read, for those who wait.
	Bytes() uint64
	// Read returns the piece after a position, of at most some 64 KiB, and the
	// position after it, which is never empty; the first piece is after nil. With
	// nothing left the error is io.EOF. The same position gives the same piece
	// again.
	Read(after []byte) (piece, next []byte, err error)
	// Digest is that of all pieces, to be compared by Copy.Finish. It may have
	// to read everything.
	Digest(ctx context.Context) ([]byte, error)
	Close() error
}

// RoomHolder is a Snapshot that can keep on the disk what its state machine has removed since.
// If it does while the disk is tight it is closed, and its reader begins a smaller one.
type RoomHolder interface {
	// HoldsRoom may be called at any time, beside the other methods.
	HoldsRoom() bool
}

// Copy is a snapshot on its way in. Its methods are called by one goroutine at a
// time; it must be closed.
type Copy interface {
	// After is the position to go on from: every piece before it is here. It is
	// nil at the start, and the last position of Read once all is here.
	After() []byte
	// Write adds the piece that followed After. next is what Read returned with
	// it.
	Write(piece, next []byte) error
	// Finish compares digests and makes the copy durable. After an error a damaged
	// copy is gone. One that could not be finished at this moment, for want of room
	// or of descriptors, stays for Receive to go on with.
	Finish(ctx context.Context, digest []byte) error
	// Close lets go of the copy; what is on the disk stays, for Receive or
	// Install.
	Close() error
}
