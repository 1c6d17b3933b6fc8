package mnode

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// transferSnapshot sends a snapshot of from to the replica to, labeled with the given index. It
// finishes the transfer but does not install the snapshot.
func transferSnapshot(t *testing.T, from, to *Mnode, index id.Index) error {
	t.Helper()
	s, err := from.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c, err := to.Receive(consensus.SnapshotID{1}, consensus.SnapshotMeta{Index: index})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for {
		chunk, next, err := s.Read(c.After())
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = c.Write(chunk, next)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	digest, err := s.Digest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return c.Finish(t.Context(), digest)
}

// extraCommand returns a command to apply after a snapshot.
func extraCommand() command.Command {
	return command.CreateUser{Name: "reader", Hash: testHash}
}

// A received snapshot is invisible until it is installed. It then replaces the state, and the log
// continues after its index.
func TestSnapshotInstall(t *testing.T) {
	from, to := openTest(t, t.TempDir()), openTest(t, t.TempDir())
	applyAll(t, from, 2, commandtest.All()[:3]...)
	applyAll(t, to, 2, commandtest.All()[:1]...)
	if err := transferSnapshot(t, from, to, 9); err != nil { // entries 5 to 9 contain no commands
		t.Fatal(err)
	}
	if at := to.View().Index; at != 2 {
		t.Errorf("before it is installed the state is of entry %d, want 2", at)
	}
	changed := to.Watch()
	if err := to.Install(9); err != nil {
		t.Fatal(err)
	}
	select {
	case <-changed:
	default:
		t.Error("watchers were not notified of the new state")
	}
	applyAll(t, from, 10, extraCommand())
	applyAll(t, to, 10, extraCommand())
	if !reflect.DeepEqual(to.View(), from.View()) {
		t.Errorf("got %+v, want %+v", to.View(), from.View())
	}
	if left, err := to.snapshotIndexes(); len(left) > 0 || err != nil {
		t.Errorf("leftover snapshots: %v, %v", left, err)
	}
}

// A large snapshot is read in chunks, and reading the same position again returns the same chunk.
func TestLargeSnapshotIsChunked(t *testing.T) {
	s := &snapshot{index: 5, encoded: []byte(strings.Repeat("0123456789", 3*chunkBytes/10+1))}
	var whole, after []byte
	for {
		chunk, next, err := s.Read(after)
		if errors.Is(err, io.EOF) {
			break
		}
		again, _, _ := s.Read(after)
		if err != nil || len(chunk) > chunkBytes || string(again) != string(chunk) {
			t.Fatalf("at %x: %d bytes, then %d, %v", after, len(chunk), len(again), err)
		}
		whole, after = append(whole, chunk...), next
	}
	if string(whole) != string(s.encoded) {
		t.Errorf("got %d bytes, want %d", len(whole), len(s.encoded))
	}
	if _, _, err := s.Read([]byte("?")); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("a bad position: got %v", err)
	}
}

// The replica restarts at each stage of a snapshot installation. The state that Open loads depends
// on the WAL's checkpoint and on how far the state file has advanced without the snapshot.
func TestOpenRecoversInterruptedInstall(t *testing.T) {
	for name, c := range map[string]struct {
		checkpointed id.Index
		checkpoint   bool // the state file advances past the snapshot, to entry 12
		want         id.Index
	}{
		"snapshot not recorded in the WAL":                {checkpointed: 2, want: 2},
		"snapshot recorded in the WAL":                    {checkpointed: 9, want: 9},
		"state file and WAL checkpoint past the snapshot": {checkpointed: 12, checkpoint: true, want: 12},
		"only the state file past the snapshot":           {checkpointed: 9, checkpoint: true, want: 12},
	} {
		t.Run(name, func(t *testing.T) {
			from, dir := openTest(t, t.TempDir()), t.TempDir()
			to := openTest(t, dir)
			applyAll(t, from, 2, commandtest.All()[:3]...)
			applyAll(t, to, 2, commandtest.All()[:1]...)
			if _, err := to.Checkpoint(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := transferSnapshot(t, from, to, 9); err != nil {
				t.Fatal(err)
			}
			if c.checkpoint {
				applyAll(t, to, 12, extraCommand())
				if _, err := to.Checkpoint(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			m, err := Open(dir, c.checkpointed)
			if err != nil {
				t.Fatal(err)
			}
			if m.Applied() != c.want || m.View().Index != c.want {
				t.Errorf("opened at entry %d, want %d", m.Applied(), c.want)
			}
			if err := m.Install(c.checkpointed); c.checkpointed <= c.want && err != nil {
				t.Errorf("repeated Install: %v", err)
			}
			if left, err := m.snapshotIndexes(); len(left) > 0 || err != nil {
				t.Errorf("leftover snapshots: %v, %v", left, err)
			}
		})
	}
}

// A corrupt snapshot is rejected and leaves no file behind.
func TestCorruptSnapshotIsRejected(t *testing.T) {
	from, to := openTest(t, t.TempDir()), openTest(t, t.TempDir())
	applyAll(t, from, 2, commandtest.All()[:3]...)
	s, err := from.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	chunk, next, err := s.Read(nil)
	if err != nil {
		t.Fatal(err)
	}
	digest, _ := s.Digest(t.Context())
	for name, bad := range map[string]string{
		"changed": strings.Replace(string(chunk), "6030", "6031", 1),
		"short":   string(chunk[:len(chunk)-1]),
	} {
		c, err := to.Receive(consensus.SnapshotID{1}, consensus.SnapshotMeta{Index: 9})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Write([]byte(bad), next); err != nil {
			t.Fatal(err)
		}
		if err := c.Finish(t.Context(), digest); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
	if err := transferSnapshot(t, from, to, 3); err == nil { // the snapshot contains entry 4
		t.Error("a snapshot with entries beyond its index was accepted")
	}
	if err := to.Install(9); err == nil {
		t.Error("a missing snapshot was installed")
	}
	names, err := os.ReadDir(to.dir)
	if err != nil || len(names) != 0 {
		t.Errorf("%v, %v are left in %s", names, err, filepath.Base(to.dir))
	}
}

// A View with an unknown field yields ErrNewer, which gives the remedy after a downgrade.
func TestUnknownViewFieldIsErrNewer(t *testing.T) {
	m := openTest(t, t.TempDir())
	applyAll(t, m, 2, commandtest.All()[:1]...)
	b, err := meta.EncodeView(m.View())
	if err != nil {
		t.Fatal(err)
	}
	newer := append(bytes.TrimSuffix(b, []byte("}")), `,"Racks":[]}`...)
	if _, err := meta.DecodeView(newer); !errors.Is(err, meta.ErrNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}

// FuzzPosition checks that reading a snapshot from any position fails, returns io.EOF, or advances
// the position.
func FuzzPosition(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 3})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	s := &snapshot{encoded: make([]byte, chunkBytes+10)}
	f.Fuzz(func(t *testing.T, after []byte) {
		chunk, next, err := s.Read(after)
		if err == nil && (len(chunk) == 0 || string(next) <= string(after)) {
			t.Errorf("after %x: %d bytes up to %x", after, len(chunk), next)
		}
		if errors.Is(err, io.EOF) && len(after) != 8 {
			t.Errorf("malformed position %x returned io.EOF", after)
		}
	})
}
