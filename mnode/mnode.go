package mnode

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file connects the metadata to its Raft group. Mnode applies committed commands to a clone of
// the current View and then publishes the clone atomically, so readers need no lock. Mnode.mu
// guards only the identity of the leader. store.go holds the files and the snapshots.
//
// The file also has the functions that append commands to the log: propose and Bootstrap.

// Mnode is this host's replica of the metadata. It is a consensus.StateMachine that publishes each
// state as a View. Calls to Apply and Install must be serialized; all other methods are safe for
// concurrent use.
type Mnode struct {
	dir     string
	view    atomic.Pointer[meta.View]
	saved   atomic.Uint64 // index of the last View saved to disk
	writing chan struct{} // holds a token while the file is replaced
	changed loop.Signal   // notified when the View or the leader changes

	mu struct {
		sync.Mutex
		leads  bool
		term   id.Term
		leader id.UUID

		followedAt time.Time // when another host last ceased to be the known leader
	}
}

var _ consensus.StateMachine = (*Mnode)(nil)

// Open opens the metadata replica in dir, creating dir if needed. It loads the last checkpoint, or
// the received snapshot that supersedes it. checkpointed is the index that the WAL records as
// durable (consensus.Stored.Checkpoint), or zero for a new replica. Entries after the loaded state
// are replayed through Apply.
func Open(dir string, checkpointed id.Index) (*Mnode, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open metadata: %w", err)
	}

	m := &Mnode{dir: dir, writing: make(chan struct{}, 1)}
	v, err := ReadCheckpoint(dir)
	if err != nil {
		return nil, err
	}

	adopted, err := m.recoverSnapshot(v.Index, checkpointed)
	if err != nil {
		return nil, fmt.Errorf("open metadata: %w", err)
	}
	if adopted {
		if v, err = ReadCheckpoint(dir); err != nil {
			return nil, err
		}
	}

	m.view.Store(v)
	m.saved.Store(uint64(v.Index))
	return m, nil
}

// Applied returns the index of the last entry applied to the View.
func (m *Mnode) Applied() id.Index { return m.view.Load().Index }

// View returns the newest state that this host has applied. It is immutable.
func (m *Mnode) View() *meta.View { return m.view.Load() }

// Watch returns a channel that is closed at the next change of the View or the leader. Call it
// before reading the state, or a change may be missed.
func (m *Mnode) Watch() <-chan struct{} { return m.changed.Watch() }

// Leads reports whether this host is the mnode master, and in which term.
func (m *Mnode) Leads() (id.Term, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.term, m.mu.leads
}

// Apply implements consensus.StateMachine. An entry that cannot be decoded stops the group on this
// host, because skipping it would make the replicas diverge.
func (m *Mnode) Apply(entries []consensus.Entry) ([]any, error) {
	results := make([]any, len(entries))
	was := m.view.Load()
	next := was.Clone()

	for i, e := range entries {
		if e.Index <= was.Index {
			continue // replayed after a restart
		}
		envelope, err := command.DecodeEnvelope(e.Data)
		if err != nil {
			return nil, fmt.Errorf("apply metadata entry %d: %w", e.Index, err)
		}
		results[i] = envelope.Apply(next, e.Index, e.Term)
	}

	if next.Index != was.Index {
		m.publish(next)
	}
	return results, nil
}

func (m *Mnode) publish(v *meta.View) {
	m.view.Store(v)
	m.changed.Notify()
}

// Checkpoint implements consensus.StateMachine. The whole state is one small file, which is
// replaced atomically.
func (m *Mnode) Checkpoint(context.Context) (id.Index, error) {
	m.writing <- struct{}{}
	defer func() { <-m.writing }()

	v := m.view.Load()
	if uint64(v.Index) <= m.saved.Load() {
		return v.Index, nil
	}

	err := save(filepath.Join(m.dir, fileName), v)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) { // the old file is intact
		err = fmt.Errorf("%w: %w", consensus.ErrDiskFull, err)
	}
	if err != nil {
		return 0, fmt.Errorf("checkpoint metadata %d: %w", v.Index, err)
	}

	m.saved.Store(uint64(v.Index))
	return v.Index, nil
}

// RepairFile rewrites the last checkpoint from memory if necessary; see checkfile.RepairMirrored.
func (m *Mnode) RepairFile() (damage error) {
	m.writing <- struct{}{}
	defer func() { <-m.writing }()
	if m.saved.Load() == 0 {
		return nil
	}
	path := filepath.Join(m.dir, fileName)
	return checkfile.RepairMirrored(path, fileMagic, func() error { return save(path, m.view.Load()) })
}

// LeaderChanged implements consensus.StateMachine.
func (m *Mnode) LeaderChanged(term id.Term, leader id.UUID, self bool) {
	m.mu.Lock()
	if m.follows() {
		m.mu.followedAt = time.Now()
	}
	m.mu.term, m.mu.leader, m.mu.leads = term, leader, self
	m.mu.Unlock()
	m.changed.Notify()
}

// LastFollowed returns the last time at which this replica knew another host as the leader, however briefly, or zero.
func (m *Mnode) LastFollowed() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.follows() {
		return time.Now()
	}
	return m.mu.followedAt
}

// follows reports whether another host is the known leader. m.mu must be held.
func (m *Mnode) follows() bool { return !m.mu.leader.IsZero() && !m.mu.leads }

// Close implements consensus.StateMachine.
func (m *Mnode) Close() error {
	m.LeaderChanged(0, id.UUID{}, false)
	m.writing <- struct{}{}
	defer func() { <-m.writing }()
	m.saved.Store(0) // RepairFile must not bring back a replica that is being removed
	return nil
}

// A Proposer appends an entry to a group's Raft log and returns the result of applying it.
type Proposer interface {
	Propose(ctx context.Context, group id.Group, data []byte) (any, error)
}

// propose appends one command to the log and returns its result.
func propose(ctx context.Context, log Proposer, e command.Envelope) (meta.Result, error) {
	data, err := e.Encode()
	if err != nil {
		return meta.Result{}, err
	}

	applied, err := log.Propose(ctx, id.Mnode, data)
	if err != nil {
		return meta.Result{}, fmt.Errorf("propose metadata: %w", err)
	}

	result, ok := applied.(meta.Result)
	if !ok { // the entry arrived in a snapshot, so its result is unknown
		return meta.Result{}, fmt.Errorf("propose metadata: %w", consensus.ErrUnknownOutcome)
	}
	return result, nil
}

// Bootstrap proposes the first command of a cluster, on its first host. It is idempotent, so the
// caller may retry until it succeeds.
func Bootstrap(ctx context.Context, log Proposer, c command.BootstrapCluster) error {
	password := meta.DefaultPassword
	if c.NoRootPassword {
		password = rand.Text()
	}
	hash, err := meta.HashPassword(password)
	if err != nil {
		return err
	}

	c.RootHash, c.Level = hash, level.Newest
	result, err := propose(ctx, log, command.Envelope{At: time.Now().UTC(), Command: c})
	if err != nil {
		return fmt.Errorf("bootstrap the cluster: %w", err)
	}
	// errcode.Conflict means that the cluster is already bootstrapped.
	if result.Err != nil && !errors.Is(result.Err, &meta.Error{Code: errcode.Conflict}) {
		return fmt.Errorf("bootstrap the cluster: %w", result.Err)
	}
	return nil
}
