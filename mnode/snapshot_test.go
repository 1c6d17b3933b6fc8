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
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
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
func extraCommand() Command {
	return CreateUser{Name: "reader", Hash: testHash}
}

// A received snapshot is invisible until it is installed. It then replaces the state, and the log
// continues after its index.
func TestSnapshotInstall(t *testing.T) {
	from, to := openTest(t, t.TempDir()), openTest(t, t.TempDir())
	applyAll(t, from, 2, everyCommand()[:3]...)
	applyAll(t, to, 2, everyCommand()[:1]...)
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
			applyAll(t, from, 2, everyCommand()[:3]...)
			applyAll(t, to, 2, everyCommand()[:1]...)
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
	applyAll(t, from, 2, everyCommand()[:3]...)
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

// Every field of a View, including any that is added later, must survive the encoding used for
// checkpoints and snapshots.
func TestEveryViewFieldRoundTrips(t *testing.T) {
	want := new(View)
	fill(t, reflect.ValueOf(want).Elem(), "View")
	b, err := EncodeView(want)
	if err != nil {
		t.Fatal(err)
	}
	got := new(View)
	if err := decodeStrict(b, got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

// fill sets every part of v to a nonzero value.
func fill(t *testing.T, v reflect.Value, name string) {
	t.Helper()
	if at, ok := v.Addr().Interface().(*time.Time); ok {
		*at = t0
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			if !field.IsExported() {
				t.Fatalf("%s.%s is unexported, so checkpoints omit it", name, field.Name)
			}
			fill(t, v.Field(i), name+"."+field.Name)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(t, v.Index(0), name+"[]")
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(t, key, name+"[]")
		fill(t, value, name+"[]")
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Array:
		for i := range v.Len() {
			fill(t, v.Index(i), name+"[]")
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem(), name)
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	default:
		t.Fatalf("%s is a %s: add a case for that kind to fill", name, v.Kind())
	}
}

// A View with an unknown field yields ErrNewer, which gives the remedy after a downgrade.
func TestUnknownViewFieldIsErrNewer(t *testing.T) {
	m := openTest(t, t.TempDir())
	applyAll(t, m, 2, everyCommand()[:1]...)
	b, err := EncodeView(m.View())
	if err != nil {
		t.Fatal(err)
	}
	newer := append(bytes.TrimSuffix(b, []byte("}")), `,"Racks":[]}`...)
	if _, err := DecodeView(newer); !errors.Is(err, ErrNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}
