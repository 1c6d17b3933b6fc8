package vnode

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strconv"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
)

// TestSnapshotGolden pins the format of a snapshot chunk.
func TestSnapshotGolden(t *testing.T) {
	golden.CheckFormat(t, "piece.golden", appendPair(appendPair(nil, []byte("a"), []byte("position")), []byte("w-key"), nil))
}

// FuzzPiece checks that an accepted snapshot chunk has ascending keys, and that its records survive
// a round trip.
func FuzzPiece(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(appendPair(appendPair(nil, []byte("a"), []byte("1")), []byte("b"), nil), []byte(nil))
	f.Fuzz(func(t *testing.T, chunk, after []byte) {
		var again []byte
		last := after
		err := eachPair(chunk, after, func(key, value, _ []byte) error {
			if bytes.Compare(key, last) <= 0 {
				t.Fatalf("key %x follows %x", key, last)
			}
			last = key
			again = appendPair(again, key, value)
			return nil
		})
		if err != nil {
			return
		}
		var third []byte
		err = eachPair(again, after, func(key, value, _ []byte) error {
			third = appendPair(third, key, value)
			return nil
		})
		if err != nil || !bytes.Equal(again, third) {
			t.Fatalf("%x was written, %x is read: %v", again, third, err)
		}
	})
}

// TestCrashAtEverySnapshotStep copies a replica's directory after every step of a snapshot
// transfer. Each copy must open with the state that belongs to the log's checkpoint, and must be
// able to complete the transfer.
func TestCrashAtEverySnapshotStep(t *testing.T) {
	t.Run("complete", func(t *testing.T) { testCrashAtEverySnapshotStep(t, false) })
	t.Run("incremental", func(t *testing.T) { testCrashAtEverySnapshotStep(t, true) })
}

func testCrashAtEverySnapshotStep(t *testing.T, incremental bool) {
	const old = 60
	index := sample.Size[id.Index](110, 68)
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	n := mustSnapshot(t, from)
	v := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, v, 1, old)
	if _, err := checkpoint(v); err != nil {
		t.Fatal(err)
	}
	if incremental {
		n = snapshotFor(t, from, v)
	}
	want := map[id.Index]scan.Digest{old: mustDigest(t, v), index: mustDigest(t, from)}
	after := func(step string, checkpoints ...id.Index) {
		t.Helper()
		for _, checkpointed := range checkpoints {
			t.Run(fmt.Sprintf("%s, checkpoint %d", step, checkpointed), func(t *testing.T) {
				withCrashCopy(t, v, checkpointed, func(recovered *Vnode) {
					if got := mustDigest(t, recovered); got != want[checkpointed] {
						t.Errorf("got %+v, want %+v", got, want[checkpointed])
					}
					if checkpointed == index {
						return
					}
					if image, ok := recovered.Finished(); ok != (step == "finished") || ok && !reflect.DeepEqual(image, imageOf(index)) {
						t.Errorf("snapshot finished: %v, image %+v", ok, image)
					} else if !ok {
						finishTransfer(t, n, mustReceive(t, recovered, 1, index))
					}
					if err := recovered.Install(index); err != nil {
						t.Fatal(err)
					}
					if got := mustDigest(t, recovered); got != want[index] {
						t.Errorf("copied: got %+v, want %+v", got, want[index])
					}
				})
			})
		}
	}
	c := mustReceive(t, v, 1, index)
	after("receive", old)
	sendChunks(t, n, c, 5)
	after("write", old)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	after("interrupted", old)
	c = mustReceive(t, v, 1, index)
	if c.After() == nil {
		t.Error("the interrupted transfer restarted from the beginning")
	}
	sendChunks(t, n, c, -1)
	after("all chunks written", old)
	finishTransfer(t, n, c)
	after("finished", old, index)
	if err := v.Install(index); err != nil {
		t.Fatal(err)
	}
	after("installed", index)
	other := mustReceive(t, v, 2, index+5)
	sendChunks(t, n, other, 2)
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	after("next snapshot", index)
	ended := v.nextEnded()
	if err := v.removeState(ended); err != nil {
		t.Fatal(err)
	}
	after("old state discarded", index)
	gone, err := filepath.Glob(filepath.Join(v.cfg.Dir, statedir.DiscardedPrefix+"*", "store.manifest"))
	if err != nil || len(gone) != 1 {
		t.Fatalf("got discarded manifests %v, %v, want one", gone, err)
	}
	if err := os.Remove(gone[0]); err != nil {
		t.Fatal(err)
	}
	after("old state half removed", index)
	if err := v.dirs.RemoveDiscarded(t.Context()); err != nil {
		t.Fatal(err)
	}
	after("old state removed", index)
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	v = openAt(t, v.cfg, index+5) // the checkpoint has reached the index of the next snapshot
	wantStates(t, v, index)
}

// A discarded directory is deleted one file at a time, with a pause after each. If the deletion is
// interrupted, the remains are not mistaken for a state, and the next Run deletes them.
func TestRemovalResumesAfterRestart(t *testing.T) {
	cfg := testConfig(t.TempDir())
	v := openTest(t, cfg, nil)
	applyCuts(t, v, 1, 10)
	want := mustDigest(t, v)
	old := filepath.Join(cfg.Dir, statedir.PartialName)
	must(t, os.Mkdir(old, 0o700))
	for i := range 5 {
		must(t, os.WriteFile(filepath.Join(old, strconv.Itoa(i)), make([]byte, 1<<20), 0o600))
	}
	must(t, v.dirs.DiscardPartial())
	recovered := func() int {
		names, err := filepath.Glob(filepath.Join(cfg.Dir, statedir.DiscardedPrefix+"*", "*"))
		must(t, err)
		return len(names)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := v.dirs.RemoveDiscarded(ended); !errors.Is(err, context.Canceled) || recovered() != 4 {
		t.Errorf("%d of 5 files are left after a canceled removal, want 4: %v", recovered(), err)
	}
	must(t, v.Close())
	v = openAt(t, cfg, 10)
	go func() { _ = v.Run(t.Context()) }()
	wait.Until(t, "the rest is removed", func() bool {
		names, err := os.ReadDir(cfg.Dir)
		return err == nil && len(names) == 1
	})
	if got := mustDigest(t, v); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// withCrashCopy simulates a crash. It copies the directory of v, opens the copy and calls check.
func withCrashCopy(t *testing.T, v *Vnode, checkpointed id.Index, check func(*Vnode)) {
	t.Helper()
	cfg := v.cfg
	cfg.Dir = t.TempDir()
	if err := os.CopyFS(cfg.Dir, os.DirFS(v.cfg.Dir)); err != nil {
		t.Fatal(err)
	}
	check(openAt(t, cfg, checkpointed))
}

// If all states of a replica are newer than its log, Open fails and keeps them. It must not start
// with an empty state.
func TestOpenRejectsOlderLog(t *testing.T) {
	from, cfg := openTest(t, testConfig(t.TempDir()), nil), testConfig(t.TempDir())
	applyCuts(t, from, 1, 60)
	to := openTest(t, cfg, nil)
	finishTransfer(t, mustSnapshot(t, from), mustReceive(t, to, 1, 60))
	if err := to.Install(60); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(to.Close(), os.RemoveAll(to.dirs.StatePath(0))); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(cfg, 7, nil, nil, to.log); err == nil {
		t.Error("opened with a log that is too old")
	}
	if got, want := mustDigest(t, openAt(t, cfg, 60)), mustDigest(t, from); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// These environment variables make TestPowerCutAtCopy run as the child process that cuts the power.
const (
	snapshotCutDir  = "VNODE_COPY_CUT_DIR"
	snapshotCutStep = "VNODE_COPY_CUT_STEP"
	snapshotCutHow  = "VNODE_COPY_CUT_HOW"
)

// In TestPowerCutAtCopy, the replica has applied cutOld entries, receives a snapshot at cutIndex,
// and then applies entries up to cutLater.
const cutOld, cutIndex, cutLater id.Index = 60, 120, 140

// TestPowerCutAtCopy cuts the power at each step of a snapshot transfer that must be durable: after
// progress is saved during the transfer or on an interruption, after the snapshot is finished, and
// after it is installed and the old state is removed.
func TestPowerCutAtCopy(t *testing.T) {
	if dir := os.Getenv(snapshotCutDir); dir != "" {
		cutPowerAtSnapshot(t, dir)
	}
	reference := openTest(t, testConfig(t.TempDir()), nil)
	want := map[id.Index]scan.Digest{}
	var from consensus.Snapshot
	for _, at := range []id.Index{cutOld, cutIndex, cutLater} {
		applyCuts(t, reference, reference.Applied()+1, at)
		if want[at] = mustDigest(t, reference); at == cutIndex {
			from = mustSnapshot(t, reference)
		}
	}
	for step, checkpoints := range map[string][]id.Index{
		"under way": {cutOld}, "broken off": {cutOld}, "finished": {cutOld, cutIndex}, "installed": {cutIndex},
	} {
		for _, how := range []powercut.Mode{powercut.NoLogFlush, powercut.LogFlush} {
			for _, checkpointed := range checkpoints {
				t.Run(fmt.Sprintf("%s, checkpoint %d, %s", step, checkpointed, how), func(t *testing.T) {
					volume := powercut.NewVolume(t, 256)
					dir := filepath.Join(volume.Dir(), "v")
					cmd := exec.Command(os.Args[0], "-test.run=^TestPowerCutAtCopy$")
					cmd.Env = append(os.Environ(), snapshotCutDir+"="+dir, snapshotCutStep+"="+step, fmt.Sprint(snapshotCutHow, "=", uint32(how)))
					if out, err := cmd.CombinedOutput(); err != nil || string(out) != step {
						t.Fatalf("replica: %v\n%s", err, out)
					}
					volume.Restore()
					v := openAt(t, testConfig(dir), checkpointed)
					if step == "installed" {
						applyCuts(t, v, cutIndex+1, cutLater)
						checkpointed = cutLater
					}
					if got := mustDigest(t, v); got != want[checkpointed] {
						t.Errorf("got %+v, want %+v", got, want[checkpointed])
					}
					if checkpointed == cutOld {
						if _, ok := v.Finished(); ok != (step == "finished") {
							t.Errorf("snapshot finished: %v", ok)
						} else if !ok {
							resumeTransfer(t, v, from)
						}
						if err := v.Install(cutIndex); err != nil {
							t.Fatal(err)
						}
						if got := mustDigest(t, v); got != want[cutIndex] {
							t.Errorf("copied: got %+v, want %+v", got, want[cutIndex])
						}
					}
					if err := v.Close(); err != nil { // before the volume is removed
						t.Error(err)
					}
				})
			}
		}
	}
}

// resumeTransfer resumes and completes the partial snapshot of v.
func resumeTransfer(t *testing.T, v *Vnode, from consensus.Snapshot) {
	t.Helper()
	c := mustReceive(t, v, 1, cutIndex)
	if c.After() == nil {
		t.Error("the transfer restarted from the beginning")
	}
	finishTransfer(t, from, c)
}

// cutPowerAtSnapshot runs a transfer up to a step, cuts the power immediately, and prints the name
// of the step. It does not return.
func cutPowerAtSnapshot(t *testing.T, dir string) {
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, cutIndex)
	v := openTest(t, testConfig(dir), nil)
	applyCuts(t, v, 1, cutOld)
	if _, err := checkpoint(v); err != nil {
		t.Fatal(err)
	}
	n, c := mustSnapshot(t, from), mustReceive(t, v, 1, cutIndex)
	step := os.Getenv(snapshotCutStep)
	switch step {
	case "under way":
		sendChunks(t, n, c, 3)
		must(t, c.(*snapshotReceiver).sync())
		sendChunks(t, n, c, 5)
	case "broken off":
		sendChunks(t, n, c, 10)
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	default:
		finishTransfer(t, n, c)
	}
	if step == "installed" {
		go func() { _ = v.Run(t.Context()) }()
		if err := v.Install(cutIndex); err != nil {
			t.Fatal(err)
		}
		wait.Until(t, "the old state is removed", func() bool {
			names, err := os.ReadDir(dir)
			return err == nil && len(names) == 1
		})
		applyCuts(t, v, cutIndex+1, cutLater)
	}
	how, err := strconv.ParseUint(os.Getenv(snapshotCutHow), 10, 32)
	if err == nil {
		err = powercut.Cut(dir, powercut.Mode(how))
	}
	if err != nil {
		t.Fatal(err)
	}
	fmt.Print(step)
	os.Exit(0) // Close would retry its writes forever
}
