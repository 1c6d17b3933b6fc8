package vnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file sends and installs snapshots, which bring a replica up to date when the log cannot.
// snapshot_receive.go receives them, and docs/internals/snapshots.md describes the protocol.
//
// A snapshot is a sequence of key-value pairs in strictly ascending key order (store.Dump), split
// into chunks. A transfer can therefore resume after any key. Install makes a received snapshot the
// current state, and a goroutine of Run removes the old state once its last user has left.

var (
	_ consensus.Snapshotter = (*Vnode)(nil)
	_ consensus.SpacePinner = (*snapshot)(nil)
)

// snapshot is a point-in-time view of the store. Apply, flushes and compactions run concurrently
// and do not change its contents.
//
// The state (state.go) is the replica's open store. A snapshot holds a reference to it only during a
// call, between enter and leave. Reads therefore fail once the replica is closed or its state replaced.
//
// Package consensus owns the snapshot and closes it. Only PinsSpace may be called concurrently.
type snapshot struct {
	state *state
	index id.Index      // the last log entry that it includes
	dump  *store.Dump   // yields the key-value pairs
	sum   runningDigest // SHA-256 of the pairs read so far, for the receiver to verify
	size  uint64        // the store's size when the snapshot was opened
}

// Snapshot implements consensus.Snapshotter. It fails while rows are lost to disk damage, because the
// receiver would get an incomplete copy.
func (v *Vnode) Snapshot() (consensus.Snapshot, error) {
	s, err := v.enter()
	if err != nil {
		return nil, err
	}
	defer s.leave()
	if err := s.CheckComplete(); err != nil {
		s.repairs.snapshotBlocked.Store(true)
		return nil, err
	}
	n := &snapshot{state: s, index: s.Applied().Index, size: s.store.Size(), dump: s.OpenAll().Dump(), sum: runningDigest{hash: sha256.New()}}
	s.use.Lock()
	defer s.use.Unlock()
	s.use.snapshots[n] = struct{}{}
	return n, nil
}

// enter takes a reference to the state. The caller must call s.state.leave.
func (s *snapshot) enter() error {
	if !s.state.enter() {
		return fmt.Errorf("read snapshot: %w", context.Cause(s.state.lifetime))
	}
	return nil
}

// Index implements consensus.Snapshot.
func (s *snapshot) Index() id.Index { return s.index }

// Bytes implements consensus.Snapshot.
func (s *snapshot) Bytes() uint64 {
	if s.enter() != nil {
		return 0
	}
	defer s.state.leave()
	return s.dump.Bytes()
}

// PinsSpace implements consensus.SpacePinner. It reports whether the store has shrunk, which means
// that the snapshot keeps obsolete files on disk.
func (s *snapshot) PinsSpace() bool {
	const slack = 1 << 20
	return s.state.store.Size()+slack < s.size
}

// Read implements consensus.Snapshot. It returns the chunk that follows the key after, or the first chunk
// if after is empty. next is the last key in the chunk. At the end it returns io.EOF.
func (s *snapshot) Read(after []byte) (chunk, next []byte, err error) {
	if err := s.enter(); err != nil {
		return nil, nil, err
	}
	defer s.state.leave()
	chunk, next = make([]byte, 0, chunkBytes), bytes.Clone(after)
	err = s.dump.Walk(s.state.lifetime, after, func(key, value []byte) error {
		at := len(chunk)
		if at > 0 && at+len(key)+len(value)+2*binary.MaxVarintLen32 > chunkBytes {
			return scan.ErrStop
		}
		chunk = appendRecord(chunk, key, value)
		s.sum.add(next, key, chunk[at:])
		next = append(next[:0], key...)
		return nil
	})
	switch {
	case err != nil && !errors.Is(err, scan.ErrStop):
		return nil, nil, fmt.Errorf("read snapshot: %w", err)
	case len(chunk) == 0:
		s.sum.complete = s.sum.complete || bytes.Equal(after, s.sum.after)
		return nil, nil, io.EOF
	}
	return chunk, next, nil
}

// Digest implements consensus.Snapshot. It returns the SHA-256 of all encoded records, which does
// not depend on the chunk boundaries.
func (s *snapshot) Digest(ctx context.Context) ([]byte, error) {
	for !s.sum.complete {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if _, _, err := s.Read(bytes.Clone(s.sum.after)); err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
	}
	return s.sum.hash.Sum(nil), nil
}

// runningDigest hashes the records that were read in order.
type runningDigest struct {
	hash     hash.Hash
	after    []byte // the key of the last hashed record
	complete bool   // all records were hashed
}

// add hashes a record if it directly follows the last hashed one. after is the preceding key.
func (s *runningDigest) add(after, key, record []byte) {
	if bytes.Equal(after, s.after) {
		s.hash.Write(record)
		s.after = append(s.after[:0], key...)
	}
}

// Close implements consensus.Snapshot.
func (s *snapshot) Close() error {
	if s.enter() != nil {
		return nil // it is closed with its state
	}
	defer s.state.leave()
	s.dump.Close()
	s.state.use.Lock()
	defer s.state.use.Unlock()
	delete(s.state.use.snapshots, s)
	return nil
}

// chunkBytes limits the size of a snapshot chunk. A single larger pair exceeds it.
const chunkBytes = 64 << 10

func appendRecord(dst, key, value []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendPrefixed(dst, key), value)
}

// eachRecord calls do with every pair of a chunk and its encoded bytes. Keys must be greater than
// after, and strictly ascending.
func eachRecord(chunk, after []byte, do func(key, value, whole []byte) error) error {
	for len(chunk) > 0 {
		d := unpack.Checked(chunk)
		key, value := d.Prefixed(), d.Prefixed()
		switch {
		case d.Err() != nil:
			return d.Err()
		case bytes.Compare(key, after) <= 0:
			return unpack.Corruptf("snapshot keys out of order: %.40x follows %.40x", key, after)
		}
		if err := do(key, value, chunk[:len(chunk)-len(d.Rest())]); err != nil {
			return err
		}
		chunk, after = d.Rest(), key
	}
	return nil
}

// Install implements consensus.Snapshotter. Readers of the old state fail with fault.ErrReplaced. Run
// closes and removes the old state in the background.
func (v *Vnode) Install(index id.Index) error {
	old := v.current.Load()
	if old.start == index { // Open has already installed it
		return nil
	}
	next, err := v.openInstalled(index)
	if err != nil {
		return fmt.Errorf("install snapshot of group %d at entry %d: %w (the WAL already depends on it: restart this host; if that does not help, replace the replica)",
			v.cfg.Group, index, err)
	}
	v.mu.Lock()
	v.mu.ended = append(v.mu.ended, old)
	v.mu.Unlock()
	v.current.Store(next)
	old.end(fault.ErrReplaced)
	v.dirs.Discarded.Wake()
	return nil
}

func (v *Vnode) openInstalled(index id.Index) (*state, error) {
	if err := v.dirs.Install(index); err != nil {
		return nil, err
	}
	return v.openState(v.dirs.StatePath(index), index)
}

// removeOldStates closes replaced states and deletes discarded directories, until ctx ends. Any that
// remain are deleted after the next start.
func (v *Vnode) removeOldStates(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.dirs.Discarded:
		}
		for s := v.nextEnded(); s != nil; s = v.nextEnded() {
			select {
			case <-ctx.Done():
				return // Close closes the remaining states
			case <-s.idle:
			}
			if err := v.removeState(s); err != nil {
				v.log.Warn("removing old replica state failed, will retry at the next start", "dir", s.dir, "err", err)
			}
		}
		if err := v.dirs.RemoveDiscarded(ctx); err != nil && ctx.Err() == nil {
			v.log.Warn("removing discarded directories failed, will retry at the next start", "dir", v.cfg.Dir, "err", err)
		}
	}
}

// nextEnded returns the oldest replaced state that is still open, or nil.
func (v *Vnode) nextEnded() *state {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.mu.ended) == 0 {
		return nil
	}
	return v.mu.ended[0]
}

// removeState closes s, which must be the result of nextEnded, and discards its directory.
func (v *Vnode) removeState(s *state) error {
	v.mu.Lock()
	v.mu.ended = v.mu.ended[1:]
	v.mu.Unlock()
	s.close()
	return v.dirs.Discard(s.dir)
}
