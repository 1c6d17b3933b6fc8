package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// TestMain runs the test binary as tnode if RUN_AS_TNODE is set.
func TestMain(m *testing.M) {
	if os.Getenv("RUN_AS_TNODE") != "" {
		main()
	}
	duplicateStderr()
	os.Exit(m.Run())
}

// A second signal kills a host that cannot shut down, here because it is blocked opening a FIFO.
func TestSecondSignalKills(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "tnode.cfg")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	host := exec.Command(os.Args[0], "start", "-c", fifo)
	host.Env = append(os.Environ(), "RUN_AS_TNODE=1")
	if err := host.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = host.Wait() // the exit status is checked below
		close(ended)
	}()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(wait.Limit); time.Now().Before(end); {
		select {
		case <-ended:
			if status := host.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGTERM {
				t.Errorf("it ended with %v, want SIGTERM", host.ProcessState)
			}
			return
		case <-tick.C:
			_ = host.Process.Signal(syscall.SIGTERM) // the process may have just exited
		}
	}
	t.Error("the process ignored repeated SIGTERM")
	_ = host.Process.Kill()
	<-ended
}

// TestChooseMaxProcs checks that a host has a spare thread, unless GOMAXPROCS is set.
func TestChooseMaxProcs(t *testing.T) {
	for _, test := range []struct {
		now  int
		env  string
		want int
	}{{1, "", 2}, {2, "", 3}, {8, "", 9}, {1, "1", 1}} {
		if got := chooseMaxProcs(test.now, test.env); got != test.want {
			t.Errorf("with %d and GOMAXPROCS=%q: got %d, want %d", test.now, test.env, got, test.want)
		}
	}
}
