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
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file sends snapshots, which bring a replica up to date when the log cannot. The other replica
// uses snapshot_receive.go and snapshot_install.go. docs/internals/snapshots.md describes the protocol.
//
// A snapshot is a sequence of key-value pairs in strictly ascending key order (store.Dump), split
// into chunks. A transfer can therefore resume after any key. It omits the rows that the receiver has,
// if the receiver has described them in a base (snapshot_base.go).

var (
	_ consensus.Snapshotter            = (*Vnode)(nil)
	_ consensus.IncrementalSnapshotter = (*Vnode)(nil)
	_ consensus.SpacePinner            = (*snapshot)(nil)
)

// snapshot is a point-in-time view of the store. Apply, flushes and compactions run concurrently
// and do not change its contents.
//
// The state (state.go) is the replica's open store. A snapshot holds a reference to it only during a
// call, from acquireState on. Reads therefore fail once the replica is closed or its state replaced.
//
// Package consensus owns the snapshot and closes it. Only PinsSpace may be called concurrently.
type snapshot struct {
	state *state
	index id.Index      // the last log entry that it includes
	dump  *store.Dump   // yields the key-value pairs
	sum   runningDigest // SHA-256 of the pairs read so far, for the receiver to verify
	size  uint64        // the store's size when the snapshot was opened
}

// Snapshot implements consensus.Snapshotter.
func (v *Vnode) Snapshot() (consensus.Snapshot, error) { return v.SnapshotSince("") }

// SnapshotSince implements consensus.IncrementalSnapshotter. Without a base, it fails while rows are lost to
// disk damage. With one, it passes on the damaged ranges that the receiver cannot fill.
func (v *Vnode) SnapshotSince(encoded consensus.SnapshotBase) (consensus.Snapshot, error) {
	base, err := parseSnapshotBase(encoded)
	if err != nil {
		return nil, err
	}
	s, err := v.acquireState()
	if err != nil {
		return nil, err
	}
	defer s.release()
	if base.skips != s.Applied().Skips { // the replicas have not applied the same entries (skip.go)
		base = snapshotBase{}
	}
	dump := s.OpenAll().DumpSince(base.Base)
	if err := dump.Check(); err != nil {
		dump.Close()
		s.repairs.copyBlocked.Store(true)
		return nil, err
	}
	n := &snapshot{state: s, index: s.Applied().Index, size: s.store.Size(), dump: dump, sum: runningDigest{hash: sha256.New()}}
	s.use.Lock()
	defer s.use.Unlock()
	s.use.snapshots[n] = struct{}{}
	return n, nil
}

// acquireState takes a reference to the state. The caller must call s.state.release.
func (s *snapshot) acquireState() error {
	if !s.state.acquire() {
		return fmt.Errorf("read snapshot: %w", context.Cause(s.state.lifetime))
	}
	return nil
}

// Index implements consensus.Snapshot.
func (s *snapshot) Index() id.Index { return s.index }

// Bytes implements consensus.Snapshot.
func (s *snapshot) Bytes() uint64 {
	if s.acquireState() != nil {
		return 0
	}
	defer s.state.release()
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
	if err := s.acquireState(); err != nil {
		return nil, nil, err
	}
	defer s.state.release()

	chunk, next = make([]byte, 0, chunkBytes), bytes.Clone(after)
	err = s.dump.Walk(s.state.lifetime, after, func(key, value []byte) error {
		at := len(chunk)
		if at > 0 && at+len(key)+len(value)+2*binary.MaxVarintLen32 > chunkBytes {
			return scan.ErrStop
		}

		chunk = appendPair(chunk, key, value)
		s.sum.add(next, key, chunk[at:])
		next = append(next[:0], key...)
		// Walk may have read the index of a whole file to get here. End the chunk, so that one call does not take
		// too long.
		if store.EndsRun(key) {
			return scan.ErrStop
		}
		return nil
	})
	switch {
	case err != nil && !errors.Is(err, scan.ErrStop):
		return nil, nil, fmt.Errorf("read snapshot: %w", err)
	case len(chunk) == 0:
		s.sum.complete = s.sum.complete || bytes.Equal(after, s.sum.lastKey)
		return nil, nil, io.EOF
	}
	return chunk, next, nil
}

// Digest implements consensus.Snapshot. It returns the SHA-256 of all encoded pairs, which does
// not depend on the chunk boundaries.
func (s *snapshot) Digest(ctx context.Context) ([]byte, error) {
	for !s.sum.complete {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if _, _, err := s.Read(bytes.Clone(s.sum.lastKey)); err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
	}
	return s.sum.hash.Sum(nil), nil
}

// runningDigest hashes the pairs that were read in order.
type runningDigest struct {
	hash     hash.Hash
	lastKey  []byte // the key of the last hashed pair
	complete bool   // all pairs were hashed
}

// add hashes a pair if it directly follows the last hashed one. after is the preceding key.
func (s *runningDigest) add(after, key, pair []byte) {
	if bytes.Equal(after, s.lastKey) {
		s.hash.Write(pair)
		s.lastKey = append(s.lastKey[:0], key...)
	}
}

// Close implements consensus.Snapshot.
func (s *snapshot) Close() error {
	if s.acquireState() != nil {
		return nil // it is closed with its state
	}
	defer s.state.release()
	s.dump.Close()
	s.state.use.Lock()
	defer s.state.use.Unlock()
	delete(s.state.use.snapshots, s)
	return nil
}

// chunkBytes limits the size of a snapshot chunk. A single larger pair exceeds it.
const chunkBytes = 64 << 10

func appendPair(dst, key, value []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendPrefixed(dst, key), value)
}

// eachPair calls do with every pair of a chunk and its encoded bytes. Keys must be greater than
// after, and strictly ascending.
func eachPair(chunk, after []byte, do func(key, value, whole []byte) error) error {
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
