package vnode

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// cutDir is the environment variable that makes TestPowerCut run as the child process whose power
// is cut.
const cutDir = "VNODE_POWER_CUT_DIR"

const cutTables = 50

// cutEntry returns the entry at index of a deterministic log. The log has DDL, followed by large
// blocks and single rows, some of which overwrite others.
func cutEntry(index id.Index) consensus.Entry {
	h := op.EntryHeader{First: hlc.At(testNow) + hlc.Timestamp(index)<<block.HLCShift, Origin: testCluster, Count: 1}
	var data []byte
	add := func(kind op.Kind, body []byte) {
		data = op.AppendStatement(data, kind, op.StatementID{Boot: 3, Seq: uint64(index)<<16 | uint64(len(data))}, body)
	}
	switch {
	case index == 1:
		cmd := op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}}
		add(cmd.Kind(), op.Append(nil, cmd))
	case index <= 1+cutTables:
		tags := []col.Value{{Type: col.TypeInt, Int: int64(index)}}
		cmd := op.CreateChild{Name: fmt.Sprint("d", index), Using: op.Using{Stable: "st", Tags: tags}, StableID: 1 << catalog.PositionBits}
		add(cmd.Kind(), op.Append(nil, cmd))
	default:
		h.Count = 16
		rng := rand.New(rand.NewPCG(uint64(index), 1))
		for range h.Count {
			rows, at := 1, testNow.UnixMilli()+int64(rng.IntN(int(index)*100))
			if index%2 == 0 {
				rows, at = 1000, testNow.UnixMilli()+int64(index)*5000
			}
			batch := testrows.Noisy(rows)
			for i := range batch.Timestamps {
				batch.Timestamps[i] = at + int64(i)*10
			}
			table := catalog.ObjectID(2+rng.IntN(cutTables)) << catalog.PositionBits
			body := op.AppendInsertTable([]byte{1}, &op.InsertTable{ID: table, Blocks: 1})
			add(op.KindInsert, unpack.AppendPrefixed(body, new(block.Encoder).Append(nil, batch, 0, rows, 1, nil)))
		}
	}
	return consensus.Entry{Index: index, Term: 1, Data: append(op.AppendEntryHeader(nil, h), data...)}
}

// runUntilCut applies entries while the store's background work runs, and prints each checkpoint
// that it reaches. It runs until the process is killed.
func runUntilCut(t *testing.T, dir string) {
	v, err := Open(testConfig(dir), 0, nil, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = v.Run(context.Background()) }()
	due := make(chan struct{}, 1)
	go func() {
		for range due {
			if n, err := checkpoint(v); err == nil {
				fmt.Println("checkpoint", n)
			}
		}
	}()
	for index := id.Index(1); ; index++ {
		if _, err := v.Apply([]consensus.Entry{cutEntry(index)}); err != nil {
			t.Fatal(err)
		}
		if index%100 == 0 {
			select {
			case due <- struct{}{}:
			default:
			}
		}
	}
}

// TestPowerCut cuts the power of a file system under a busy replica. The data up to the last
// checkpoint must survive, and a replay from there must reach the state of a reference replica.
// It needs root, loop devices and ext4.
func TestPowerCut(t *testing.T) {
	if dir := os.Getenv(cutDir); dir != "" {
		runUntilCut(t, dir)
	}
	volume := powercut.NewVolume(t, 1024)
	reference := openTest(t, testConfig(t.TempDir()), nil)
	for cycle, how := range []powercut.Mode{powercut.NoLogFlush, powercut.LogFlush, powercut.NoLogFlush} {
		at := cutPower(t, volume, 3+4*cycle, how)
		volume.Restore()
		replayAfterCut(t, volume, at, reference)
	}
}

// cutPower runs a replica in a fresh directory until it has reached some
// checkpoints, and returns the last one that it reported before the cut.
func cutPower(t *testing.T, volume *powercut.Volume, checkpoints int, how powercut.Mode) id.Index {
	t.Helper()
	dir := filepath.Join(volume.Dir(), "v")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestPowerCut$")
	cmd.Env = append(os.Environ(), cutDir+"="+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	var at id.Index
	for lines := bufio.NewScanner(out); lines.Scan(); {
		text, ok := strings.CutPrefix(lines.Text(), "checkpoint ")
		if !ok {
			t.Logf("replica output: %s", lines.Text())
			continue
		}
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		at = id.Index(n)
		if checkpoints--; checkpoints == 0 {
			break
		}
	}
	if checkpoints > 0 {
		t.Fatal("the replica ended before its power was cut")
	}
	volume.Cut(how)
	return at
}

// replayAfterCut reopens the replica, replays the log from the checkpoint, and compares the result
// with a replica that never failed.
func replayAfterCut(t *testing.T, volume *powercut.Volume, at id.Index, reference *Vnode) {
	t.Helper()
	v, err := Open(testConfig(filepath.Join(volume.Dir(), "v")), 0, nil, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := v.Close(); err != nil {
			t.Error(err)
		}
	}()
	openedAt := v.current.Load().LastEntry()
	if openedAt < at {
		t.Errorf("checkpoint %d was reached, but the store has only entry %d", at, openedAt)
	}
	end := max(openedAt, at) + 20
	for index := at + 1; index <= end; index++ {
		if _, err := v.Apply([]consensus.Entry{cutEntry(index)}); err != nil {
			t.Fatal(err)
		}
	}
	for index := reference.Applied() + 1; index <= end; index++ {
		if _, err := reference.Apply([]consensus.Entry{cutEntry(index)}); err != nil {
			t.Fatal(err)
		}
	}
	got := mustDigest(t, v)
	if reference.Applied() > end {
		fresh := openTest(t, testConfig(t.TempDir()), nil)
		for index := id.Index(1); index <= end; index++ {
			if _, err := fresh.Apply([]consensus.Entry{cutEntry(index)}); err != nil {
				t.Fatal(err)
			}
		}
		reference = fresh
	}
	if want := mustDigest(t, reference); got != want {
		t.Errorf("replayed from %d to %d: %+v, want %+v", at, end, got, want)
	}
	t.Logf("checkpoint %d, applied %d, compared at %d: %d rows", at, openedAt, end, got.Rows)
}
