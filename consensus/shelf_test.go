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
type shelf struct {
	mu       sync.Mutex
	saved    map[id.Index][]string
	copied   *listCopy // the snapshot that is being received or is finished
	wrote    int       // over all snapshots
	installs int
	opened   atomic.Int64 // number of open snapshots
	spoil    int          // number of further snapshots that fail verification

	// hook, if not nil, is called before each snapshot operation. An error fails the operation.
	step func(act string) error
}

func newShelf() *shelf { return &shelf{saved: map[id.Index][]string{}} }

func (s *shelf) save(at id.Index, list []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved[at] = slices.Clone(list)
}

func (s *shelf) before(act string) error {
	s.mu.Lock()
	step := s.step
	s.mu.Unlock()
	if step == nil {
		return nil
	}
	return step(act)
}

// open simulates a state machine's startup. It loads the finished snapshot at the WAL's checkpoint
// or, if there is none, the state that was saved at that index.
func (s *shelf) open(log *waltest.MemoryLog) *listMachine {
	m := &listMachine{shelf: s}
	for _, g := range log.Groups() {
		state, ok := s.saved[g.Checkpoint]
		if c := s.copied; c != nil && c.finished && c.image.Index == g.Checkpoint {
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
	if err := m.shelf.before("snapshot"); err != nil {
		return nil, err
	}
	m.shelf.opened.Add(1)
	return &listSnapshot{m: m, list: slices.Clone(m.applied), index: m.index}, nil
}

type listSnapshot struct {
	m     *listMachine
	list  []string
	index id.Index
}

func (s *listSnapshot) Index() id.Index { return s.index }
func (s *listSnapshot) Bytes() uint64   { return uint64(len(strings.Join(s.list, ""))) }
func (s *listSnapshot) Close() error    { s.m.shelf.opened.Add(-1); return nil }

func (s *listSnapshot) Read(after []byte) (piece, next []byte, err error) {
	at := 0
	if after != nil {
		if at, err = strconv.Atoi(string(after)); err != nil {
			return nil, nil, err
		}
	}
	if at == len(s.list) {
		return nil, nil, io.EOF
	}
	if err := s.m.shelf.before("read"); err != nil {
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
type listCopy struct {
	s        *shelf
	snapshot SnapshotID
	image    Image
	list     []string
	finished bool
}

// Finished implements Snapshotter.
func (m *listMachine) Finished() (Image, bool) {
	m.shelf.mu.Lock()
	defer m.shelf.mu.Unlock()
	if c := m.shelf.copied; c != nil && c.finished {
		return c.image, true
	}
	return Image{}, false
}

// Receive implements Snapshotter.
func (m *listMachine) Receive(snapshot SnapshotID, image Image) (IncomingSnapshot, error) {
	s := m.shelf
	if err := s.before("receive"); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.copied; c == nil || c.snapshot != snapshot {
		s.copied = &listCopy{s: s, snapshot: snapshot, image: image}
	}
	return s.copied, nil
}

func (c *listCopy) After() []byte {
	if len(c.list) == 0 {
		return nil
	}
	return fmt.Append(nil, len(c.list))
}

func (c *listCopy) Write(piece, next []byte) error {
	if err := c.s.before("write"); err != nil {
		return err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.s.wrote++
	c.list = append(c.list, string(piece))
	if string(next) != strconv.Itoa(len(c.list)) {
		return fmt.Errorf("chunk %s arrived at position %d", next, len(c.list))
	}
	return nil
}

func (c *listCopy) Finish(_ context.Context, digest []byte) error {
	if err := c.s.before("finish"); err != nil {
		return err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	damaged := c.s.spoil > 0
	if damaged {
		c.s.spoil--
	}
	if damaged || !slices.Equal(digest, digestOf(c.list)) {
		c.s.copied = nil
		return errors.New("the digests differ")
	}
	c.finished = true
	return nil
}

func (c *listCopy) Close() error { return c.s.before("close") }

// Install implements Snapshotter.
func (m *listMachine) Install(index id.Index) error {
	s := m.shelf
	if err := s.before("install"); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copied == nil || !s.copied.finished || s.copied.image.Index != index {
		return fmt.Errorf("no finished snapshot at index %d", index)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied, m.index = slices.Clone(s.copied.list), index
	s.installs++
	return nil
}
