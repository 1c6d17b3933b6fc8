package consensus

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file declares the interfaces that a replicated state machine implements (StateMachine and
// the snapshot types), and re-exports the types of package core that callers need. The methods of
// Host are mainly in host.go and call.go. Rules such as R46 are in docs/internals/quorum.md.

// These types are defined and documented in package core.
type (
	Config       = core.Config
	Member       = core.Member
	GroupSpec    = core.GroupSpec
	Change       = core.Change
	Placement    = core.Placement
	PlacedHost   = core.PlacedHost
	Entry        = core.Entry
	SnapshotMeta = core.SnapshotMeta

	Status          = core.Status
	MemberStatus    = core.MemberStatus
	Role            = core.Role
	Mode            = core.Mode
	ArbitratorState = core.ArbitratorState

	Stored        = core.Stored
	RecoveryState = core.RecoveryState

	Leadership = core.Leadership
	Failover   = core.Failover
	Deposition = core.Deposition
	Cause      = core.Cause

	NotLeaderError = core.NotLeaderError
	DivergedError  = core.DivergedError
)

// These roles, modes, arbitrator states and causes are documented in package core.
const (
	RoleOffline  = core.RoleOffline
	RoleUnsynced = core.RoleUnsynced
	RoleSlave    = core.RoleSlave
	RoleMaster   = core.RoleMaster

	ModeUnknown     = core.ModeUnknown
	ModeAsync       = core.ModeAsync
	ModeSyncRecover = core.ModeSyncRecover
	ModeSync        = core.ModeSync

	ArbitratorNone      = core.ArbitratorNone
	ArbitratorIdle      = core.ArbitratorIdle
	ArbitratorReleasing = core.ArbitratorReleasing
	ArbitratorEngaged   = core.ArbitratorEngaged

	CauseUnknown     = core.CauseUnknown
	CauseSilent      = core.CauseSilent
	CauseKilled      = core.CauseKilled
	CauseStopped     = core.CauseStopped
	CauseFrozen      = core.CauseFrozen
	CausePartitioned = core.CausePartitioned
	CauseDiskHung    = core.CauseDiskHung
	CauseDiskFull    = core.CauseDiskFull
	CauseDiskSlow    = core.CauseDiskSlow
	CauseMoved       = core.CauseMoved
	CauseRequested   = core.CauseRequested
	CauseMembers     = core.CauseMembers
	CauseStart       = core.CauseStart
	CauseNoQuorum    = core.CauseNoQuorum
	CausePreferred   = core.CausePreferred
)

// A StateMachine is the state that a group replicates. Apply is called with one batch at a time.
// Checkpoint and LeaderChanged may be called concurrently with Apply. Close is called when neither
// Apply nor Checkpoint is running. After Apply returns an error, only Close and possibly
// LeaderChanged are called.
type StateMachine interface {
	Snapshotter
	// Applied returns the index of the last entry whose effects are in the state. After an unclean
	// shutdown, effects of earlier entries may be missing until the log has been replayed.
	Applied() id.Index
	// Apply applies entries in log order and returns one result for each. Propose returns that
	// result on the proposing host. After an unclean shutdown, Apply is called again with entries
	// that it has already applied, so it must be idempotent, even on a state that contains later
	// effects. An error stops the group on this host (FAULTY). A statement that cannot be executed
	// must be reported as a result, not as an error.
	Apply(entries []Entry) (results []any, err error)
	// Checkpoint returns the index up to which the state is durable, which is at most Applied.
	// While it is less, Checkpoint is called again. The host records the index durably in the WAL
	// before the next call, so replay starts at the last checkpoint or the one before it.
	// ErrDiskFull means that nothing changed and the call may be retried. Any other error stops
	// the group.
	Checkpoint(ctx context.Context) (id.Index, error)
	// LeaderChanged reports the current leader. self is true on the leader's host once it has
	// applied an entry of its own term and may propose. LeaderChanged must not block.
	LeaderChanged(term id.Term, leader id.UUID, self bool)
	// Close releases all resources. No method is called after it.
	Close() error
}

// A Flusher is a StateMachine whose Checkpoint does not make the state durable by itself.
type Flusher interface {
	// Flush makes the applied entries durable. The host calls it when it stops, before a last Checkpoint.
	Flush(ctx context.Context) error
}

// OpenLog opens the WAL in the data directory of a host, or creates it. It sets options.TermOf. Its
// errors are those of wal.Open.
func OpenLog(dataDir string, options wal.Options) (*wal.Log, error) {
	files, err := wal.DirFS(filepath.Join(dataDir, "wal"))
	if err != nil {
		return nil, err
	}
	options.TermOf = core.TermOf
	return wal.Open(files, options)
}

// An ApplyError reports that a state machine cannot apply an entry. The cause is the entry, not
// the disk, so every replica is likely to stop at the same index.
type ApplyError struct {
	Group id.Group
	Index id.Index
	Err   error
}

// Error names the entry and the cause.
func (e *ApplyError) Error() string {
	return fmt.Sprintf("apply entry %d of group %d: %v", e.Index, e.Group, e.Err)
}

// Unwrap returns the cause.
func (e *ApplyError) Unwrap() error { return e.Err }

// DefaultConfig returns the configuration that was tested in simulation.
func DefaultConfig() Config { return core.DefaultConfig() }

// ReadRecoveryStates lists the groups in the WAL of a stopped host, ordered by group.
func ReadRecoveryStates(l core.LogReader) ([]RecoveryState, error) { return core.ReadRecoveryStates(l) }

// Errors that callers must distinguish. The aliases are documented in package core.
var (
	ErrStopped     = core.ErrStopped
	ErrNoGroup     = core.ErrNoGroup
	ErrBusy        = core.ErrBusy
	ErrOneCopy     = core.ErrOneCopy
	ErrDiskFull    = core.ErrDiskFull
	ErrChanging    = core.ErrChanging
	ErrRetired     = core.ErrRetired
	ErrWitnessFull = core.ErrWitnessFull

	// ErrUnknownOutcome means that the proposal may or may not be committed. The caller should
	// retry it with the same ID (R46).
	ErrUnknownOutcome = errors.New("outcome unknown")
	// ErrLost means that the proposal was not committed and never will be.
	ErrLost = errors.New("proposal lost to another leader")
)

// A SnapshotBase describes the state that the receiver of a snapshot has; see core.SnapshotBase.
type SnapshotBase = core.SnapshotBase

// A SnapshotID identifies one opening of a snapshot on one host. Chunks with different IDs must
// not be combined.
type SnapshotID [16]byte

// Snapshotter is the part of a StateMachine that sends and receives snapshots, for replicas that
// cannot catch up from the log.
type Snapshotter interface {
	// Snapshot opens a view of the applied state that can be read while Apply continues. It is
	// never called concurrently with Apply, and must return quickly.
	Snapshot() (Snapshot, error)
	// Finished returns the metadata of a snapshot that was completely received but not installed,
	// if there is one. It may have been received by an earlier process.
	Finished() (SnapshotMeta, bool)
	// Receive starts receiving a snapshot, or resumes after a broken connection or a crash. It
	// deletes any other partly received snapshot, and any finished one. It may run concurrently
	// with Apply.
	Receive(snapshot SnapshotID, meta SnapshotMeta) (IncomingSnapshot, error)
	// Install replaces the whole state with the finished snapshot at index. It is never called
	// concurrently with Apply, and only after the WAL durably records index as its start and
	// checkpoint. A state machine that is reopened must do the same by itself: it installs the
	// finished snapshot if that matches the WAL's checkpoint, and otherwise keeps its old state.
	// A finished snapshot below the checkpoint is stale: the replica caught up from the log.
	Install(index id.Index) error
}

// An IncrementalSnapshotter is a Snapshotter whose snapshots can omit what the receiver already has.
type IncrementalSnapshotter interface {
	// SnapshotBase describes the durable state. A snapshot for that base can be received for as long as
	// the state only advances through the log. It may run concurrently with Apply.
	SnapshotBase(ctx context.Context) (SnapshotBase, error)
	// SnapshotSince is like Snapshot, for the replica that has returned base.
	SnapshotSince(base SnapshotBase) (Snapshot, error)
}

// A Snapshot is the state of one replica at one index. Its methods are called by one goroutine at
// a time. It must be closed.
type Snapshot interface {
	// Index returns the last entry that the snapshot contains. The transfer is identified by the
	// log's index, which may be higher because elections and membership changes also add entries.
	Index() id.Index
	// Bytes returns the approximate size, for progress reports.
	Bytes() uint64
	// Read returns the chunk that follows the position after, and the position that follows the
	// chunk. A chunk is at most about 64 KiB, and next is never empty. A nil position selects the
	// first chunk. The same position always yields the same chunk. At the end, Read returns io.EOF.
	Read(after []byte) (data, next []byte, err error)
	// Digest returns a digest of all chunks, which IncomingSnapshot.Finish verifies. It may have to
	// read the whole snapshot.
	Digest(ctx context.Context) ([]byte, error)
	Close() error
}

// A SpacePinner is a Snapshot that can pin disk space that its state machine has since freed. If it
// does so while disk space is low, it is closed, and the receiver restarts with a smaller snapshot.
type SpacePinner interface {
	// PinsSpace reports whether the snapshot pins such space. It may be called concurrently with
	// the other methods.
	PinsSpace() bool
}

// An IncomingSnapshot is a snapshot that is being received. Its methods are called by one goroutine
// at a time. It must be closed.
type IncomingSnapshot interface {
	// After returns the position to resume from; all earlier chunks have been received. It is nil
	// at the start, and the last position returned by Snapshot.Read once all chunks have arrived.
	After() []byte
	// Write appends the chunk that follows After. next is the position that Snapshot.Read returned
	// with it.
	Write(data, next []byte) error
	// Finish verifies the digest and makes the snapshot durable. If the snapshot is damaged, Finish
	// deletes it and returns an error. After a temporary failure, such as a lack of disk space or
	// file descriptors, the data is kept so that Receive can resume.
	Finish(ctx context.Context, digest []byte) error
	// Close releases all resources. The data on disk is kept for Receive or Install.
	Close() error
}
