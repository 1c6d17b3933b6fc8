package vnode

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
)

// checkpointDir is the environment variable that makes TestPowerCutAtCheckpoint run as the child
// process that cuts the power.
const checkpointDir = "VNODE_CHECKPOINT_DIR"

// TestPowerCutAtCheckpoint cuts the power immediately after a checkpoint. The replica must have all
// data, report the checkpoint as applied and serve reads, although there is nothing to replay.
func TestPowerCutAtCheckpoint(t *testing.T) {
	if dir := os.Getenv(checkpointDir); dir != "" {
		cutOwnPower(t, dir)
	}
	volume := powercut.NewVolume(t, 256)
	cmd := exec.Command(os.Args[0], "-test.run=^TestPowerCutAtCheckpoint$")
	cmd.Env = append(os.Environ(), checkpointDir+"="+filepath.Join(volume.Dir(), "v"))
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("replica: %v\n%s", err, out)
	}
	var at id.Index
	if _, err := fmt.Sscanf(string(out), "checkpoint %d", &at); err != nil {
		t.Fatalf("unexpected replica output %q: %v", out, err)
	}
	volume.Restore()
	v := openTest(t, testConfig(filepath.Join(volume.Dir(), "v")), nil)
	if v.Applied() != at {
		t.Errorf("checkpoint %d was reached, but the applied index is %d", at, v.Applied())
	}
	reference := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, reference, 1, at)
	got, err := v.Digest(context.Background())
	if want := mustDigest(t, reference); err != nil || got != want {
		t.Errorf("after checkpoint %d: %+v, %v, want %+v", at, got, err, want)
	}
	if err := v.Close(); err != nil { // before the volume is removed
		t.Error(err)
	}
}

// cutOwnPower applies entries, reaches a checkpoint, cuts the power immediately and prints the
// checkpoint. It does not return.
func cutOwnPower(t *testing.T, dir string) {
	v, err := Open(testConfig(dir), 0, nil, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	applyCuts(t, v, 1, 200)
	n, err := checkpoint(v)
	if err == nil {
		err = powercut.Cut(dir, powercut.NoLogFlush)
	}
	must(t, err)
	fmt.Println("checkpoint", n)
	os.Exit(0)
}
