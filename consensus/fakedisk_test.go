package consensus

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// fakeDisk is the disk of a listMachine. It holds checkpoints and an incoming snapshot.
type fakeDisk struct {
	mu            sync.Mutex
	saved         map[id.Index][]string
	incoming      *incomingList // the snapshot that is being received or is finished
	chunksWritten int           // over all snapshots
	installs      int
	opened        atomic.Int64 // number of open snapshots
	corruptNext   int          // number of further snapshots that fail verification

	// hook, if not nil, is called before each snapshot operation. An error fails the operation.
	hook func(op string) error
}

func newFakeDisk() *fakeDisk { return &fakeDisk{saved: map[id.Index][]string{}} }

func (s *fakeDisk) save(at id.Index, list []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved[at] = slices.Clone(list)
}

func (s *fakeDisk) runHook(op string) error {
	s.mu.Lock()
	step := s.hook
	s.mu.Unlock()
	if step == nil {
		return nil
	}
	return step(op)
}

// open simulates a state machine's startup. It loads the finished snapshot at the WAL's checkpoint
// or, if there is none, the state that was saved at that index.
func (s *fakeDisk) open(log *waltest.MemoryLog) *listMachine {
	m := &listMachine{disk: s}
	for _, g := range log.Groups() {
		state, ok := s.saved[g.Checkpoint]
		if c := s.incoming; c != nil && c.finished && c.meta.Index == g.Checkpoint {
			state, ok = c.list, true
		}
		if ok {
			m.applied, m.index = slices.Clone(state), g.Checkpoint
		}
	}
	return m
}

// Snapshot implements Snapshotter. Each entry is one chunk.
func (m *listMachine) Snapshot() (Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.disk.runHook("snapshot"); err != nil {
		return nil, err
	}
	m.disk.opened.Add(1)
	return &listSnapshot{m: m, list: slices.Clone(m.applied), index: m.index}, nil
}

type listSnapshot struct {
	m     *listMachine
	list  []string
	index id.Index
}

func (s *listSnapshot) Index() id.Index { return s.index }
func (s *listSnapshot) Bytes() uint64   { return uint64(len(strings.Join(s.list, ""))) }
func (s *listSnapshot) Close() error    { s.m.disk.opened.Add(-1); return nil }

func (s *listSnapshot) Read(after []byte) (data, next []byte, err error) {
	at := 0
	if after != nil {
		if at, err = strconv.Atoi(string(after)); err != nil {
			return nil, nil, err
		}
	}
	if at == len(s.list) {
		return nil, nil, io.EOF
	}
	if err := s.m.disk.runHook("read"); err != nil {
		return nil, nil, err
	}
	return []byte(s.list[at]), fmt.Append(nil, at+1), nil
}

func (s *listSnapshot) Digest(context.Context) ([]byte, error) { return digestOf(s.list), nil }

func digestOf(list []string) []byte {
	sum := sha256.Sum256([]byte(strings.Join(list, "\n")))
	return sum[:]
}

// incomingList is an IncomingSnapshot on a fakeDisk.
type incomingList struct {
	s        *fakeDisk
	snapshot SnapshotID
	meta     SnapshotMeta
	list     []string
	finished bool
}

// Finished implements Snapshotter.
func (m *listMachine) Finished() (SnapshotMeta, bool) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if c := m.disk.incoming; c != nil && c.finished {
		return c.meta, true
	}
	return SnapshotMeta{}, false
}

// Receive implements Snapshotter.
func (m *listMachine) Receive(snapshot SnapshotID, meta SnapshotMeta) (IncomingSnapshot, error) {
	s := m.disk
	if err := s.runHook("receive"); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.incoming; c == nil || c.snapshot != snapshot {
		s.incoming = &incomingList{s: s, snapshot: snapshot, meta: meta}
	}
	return s.incoming, nil
}

func (c *incomingList) After() []byte {
	if len(c.list) == 0 {
		return nil
	}
	return fmt.Append(nil, len(c.list))
}

func (c *incomingList) Write(data, next []byte) error {
	if err := c.s.runHook("write"); err != nil {
		return err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.s.chunksWritten++
	c.list = append(c.list, string(data))
	if string(next) != strconv.Itoa(len(c.list)) {
		return fmt.Errorf("chunk %s arrived at position %d", next, len(c.list))
	}
	return nil
}

func (c *incomingList) Finish(_ context.Context, digest []byte) error {
	if err := c.s.runHook("finish"); err != nil {
		return err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	damaged := c.s.corruptNext > 0
	if damaged {
		c.s.corruptNext--
	}
	if damaged || !slices.Equal(digest, digestOf(c.list)) {
		c.s.incoming = nil
		return errors.New("the digests differ")
	}
	c.finished = true
	return nil
}

func (c *incomingList) Close() error { return c.s.runHook("close") }

// Install implements Snapshotter.
func (m *listMachine) Install(index id.Index) error {
	s := m.disk
	if err := s.runHook("install"); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.incoming == nil || !s.incoming.finished || s.incoming.meta.Index != index {
		return fmt.Errorf("no finished snapshot at index %d", index)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied, m.index = slices.Clone(s.incoming.list), index
	s.installs++
	return nil
}
