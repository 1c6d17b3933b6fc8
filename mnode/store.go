package mnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file stores the metadata of an Mnode on disk and transfers it to other replicas. The
// state file holds the whole View as of the last checkpoint. A Raft snapshot has the same encoding.
// A received snapshot is saved under its own name, and is renamed over the state file only after the
// WAL has recorded it. Open completes a rename that a crash has prevented.

// fileMagic is the magic number of the state file.
var fileMagic = checkfile.Magic{'T', 'A', 'R', 'M', 'N', 'O', 'D', '1'}

const fileName = "state"

// ReadCheckpoint reads the state file in dir. It returns an empty View if there is none.
func ReadCheckpoint(dir string) (*meta.View, error) {
	b, err := checkfile.ReadMirrored(filepath.Join(dir, fileName), checkfile.Reader(fileMagic))
	if errors.Is(err, fs.ErrNotExist) {
		return &meta.View{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open metadata: %w", err)
	}
	return meta.DecodeView(b)
}

// save writes v to path, as the state file or a received snapshot. Only the state file has a mirror.
func save(path string, v *meta.View) error {
	b, err := meta.EncodeView(v)
	if err != nil {
		return err
	}

	if err := checkfile.MakeDir(filepath.Dir(path)); err != nil { // it may have been removed under this host
		return err
	}
	if filepath.Base(path) == fileName {
		return checkfile.WriteMirrored(path, fileMagic, b)
	}
	return checkfile.Write(path, fileMagic, b)
}

var _ consensus.Snapshotter = (*Mnode)(nil)

// chunkBytes is the size of a snapshot chunk. Most snapshots fit in one chunk.
const chunkBytes = 64 << 10

// snapshotPrefix is the file name prefix of a fully received snapshot. The log index follows it.
const snapshotPrefix = "copy-"

// snapshot is an encoded View that is being sent to another replica.
type snapshot struct {
	index   id.Index
	encoded []byte
}

// Snapshot implements consensus.Snapshotter.
func (m *Mnode) Snapshot() (consensus.Snapshot, error) {
	v := m.view.Load()
	b, err := meta.EncodeView(v)
	if err != nil {
		return nil, err
	}
	return &snapshot{index: v.Index, encoded: b}, nil
}

func (s *snapshot) Index() id.Index { return s.index }

func (s *snapshot) Bytes() uint64 { return uint64(len(s.encoded)) }

func (s *snapshot) Close() error { return nil }

// Read implements consensus.Snapshot. A position is a big-endian byte offset.
func (s *snapshot) Read(after []byte) (chunk, next []byte, err error) {
	var from uint64
	if len(after) == 8 {
		from = binary.BigEndian.Uint64(after)
	} else if len(after) > 0 {
		return nil, nil, fmt.Errorf("read metadata snapshot: bad position %x", after)
	}

	if from >= uint64(len(s.encoded)) {
		return nil, nil, io.EOF
	}
	chunk = s.encoded[from:]
	chunk = chunk[:min(len(chunk), chunkBytes)]
	return chunk, binary.BigEndian.AppendUint64(nil, from+uint64(len(chunk))), nil
}

// Digest implements consensus.Snapshot.
func (s *snapshot) Digest(context.Context) ([]byte, error) {
	sum := sha256.Sum256(s.encoded)
	return sum[:], nil
}

// incomingSnapshot is a snapshot that is being received. Snapshots are small, so an interrupted transfer
// starts over.
type incomingSnapshot struct {
	m       *Mnode
	index   id.Index
	after   []byte // the sender's position after the last chunk
	encoded []byte // the chunks received so far
}

// Finished implements consensus.Snapshotter. It always returns false, because a metadata snapshot
// is small enough to be sent again.
func (m *Mnode) Finished() (consensus.SnapshotMeta, bool) { return consensus.SnapshotMeta{}, false }

// Receive implements consensus.Snapshotter.
func (m *Mnode) Receive(_ consensus.SnapshotID, info consensus.SnapshotMeta) (consensus.IncomingSnapshot, error) {
	return &incomingSnapshot{m: m, index: info.Index}, nil
}

func (in *incomingSnapshot) After() []byte { return in.after }

func (in *incomingSnapshot) Close() error { return nil }

// Write implements consensus.IncomingSnapshot.
func (in *incomingSnapshot) Write(chunk, next []byte) error {
	if len(in.encoded)+len(chunk) > checkfile.MaxBytes {
		return fmt.Errorf("metadata snapshot at entry %d: larger than %d bytes", in.index, checkfile.MaxBytes)
	}
	in.encoded = append(in.encoded, chunk...)
	in.after = bytes.Clone(next)
	return nil
}

// Finish implements consensus.IncomingSnapshot.
func (in *incomingSnapshot) Finish(_ context.Context, digest []byte) error {
	if sum := sha256.Sum256(in.encoded); !bytes.Equal(sum[:], digest) {
		return fmt.Errorf("metadata snapshot at entry %d: checksum is %x, want %x", in.index, sum, digest)
	}

	v, err := meta.DecodeView(in.encoded)
	if err != nil {
		return fmt.Errorf("metadata snapshot at entry %d: %w", in.index, err)
	}
	if v.Index > in.index {
		return fmt.Errorf("metadata snapshot at entry %d: contains later entry %d", in.index, v.Index)
	}

	v.Index = in.index // the entries in between contain no commands
	if err := save(in.m.snapshotPath(in.index), v); err != nil {
		return fmt.Errorf("metadata snapshot at entry %d: %w", in.index, err)
	}
	return nil
}

// Install implements consensus.Snapshotter.
func (m *Mnode) Install(index id.Index) error {
	if m.Applied() >= index { // Open has already installed it
		return nil
	}

	m.writing <- struct{}{}
	defer func() { <-m.writing }()
	err := m.promoteSnapshot(index)
	var v *meta.View
	if err == nil {
		v, err = ReadCheckpoint(m.dir)
	}
	if err != nil {
		return fmt.Errorf("install metadata snapshot at entry %d: %w", index, err)
	}

	m.saved.Store(uint64(v.Index))
	m.publish(v)
	return nil
}

// promoteSnapshot makes the received snapshot at index the state file.
func (m *Mnode) promoteSnapshot(index id.Index) error {
	path := filepath.Join(m.dir, fileName)
	if err := checkfile.RemoveMirror(path, checkfile.Reader(fileMagic)); err != nil { // RepairFile writes the new one
		return err
	}
	if err := os.Rename(m.snapshotPath(index), path); err != nil {
		return err
	}
	return errors.Join(checkfile.SyncDir(m.dir), m.removeSnapshots(index))
}

// recoverSnapshot completes a snapshot installation that was interrupted by a restart. saved is
// the index of the state file, and checkpointed is the WAL's checkpoint. It promotes the newest snapshot
// in (saved, checkpointed], reports whether there was one, and removes all others.
//
// An ordinary checkpoint writes the state file before it advances the WAL's checkpoint. A snapshot
// in that range must therefore have been recorded in the WAL for installation.
func (m *Mnode) recoverSnapshot(saved, checkpointed id.Index) (promoted bool, err error) {
	indexes, err := m.snapshotIndexes()
	if err != nil {
		return false, err
	}

	for _, i := range slices.Backward(indexes) {
		if i > saved && i <= checkpointed {
			if err := m.promoteSnapshot(i); err != nil {
				return false, err
			}
			promoted = true
			break
		}
	}
	return promoted, m.removeSnapshots(math.MaxUint64)
}

func (m *Mnode) snapshotPath(index id.Index) string {
	return filepath.Join(m.dir, fmt.Sprintf("%s%020d", snapshotPrefix, index))
}

// snapshotIndexes returns the indexes of the received snapshots in ascending order.
func (m *Mnode) snapshotIndexes() ([]id.Index, error) {
	names, err := os.ReadDir(m.dir) // sorted
	if err != nil {
		return nil, err
	}
	var list []id.Index
	for _, name := range names {
		digits, ok := strings.CutPrefix(name.Name(), snapshotPrefix)
		if index, err := strconv.ParseUint(digits, 10, 64); ok && err == nil {
			list = append(list, id.Index(index))
		}
	}
	return list, nil
}

// removeSnapshots removes the received snapshots below index.
func (m *Mnode) removeSnapshots(index id.Index) error {
	list, err := m.snapshotIndexes()
	for _, i := range list {
		if i < index {
			err = errors.Join(err, os.Remove(m.snapshotPath(i)))
		}
	}
	return err
}
