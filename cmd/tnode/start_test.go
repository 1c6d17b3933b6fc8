package main

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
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

// The first WATCHDOG=1 starts the watchdog of systemd, even before READY=1. A disk takes many seconds to
// give up on a bad sector, so systemd would kill every start before the host can repair itself.
func TestReadErrorDoesNotStartWatchdog(t *testing.T) {
	h := programs.NewHost(t, "", "")
	const unreadable = "/proc/self/mem" // at its start
	dataDir := filepath.Join(h.Dir, "data")
	if err := errors.Join(os.MkdirAll(dataDir, 0o700), os.Symlink(unreadable, filepath.Join(dataDir, "clock"))); err != nil {
		t.Fatal(err)
	}

	socket := "@notify-" + h.Peer
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	h.BinDir, h.Name = filepath.Split(os.Args[0])
	h.Env = append(h.Env, "RUN_AS_TNODE=1", "NOTIFY_SOCKET="+socket)
	h.Start()

	if err := systemd.SetReadDeadline(time.Now().Add(wait.Limit)); err != nil {
		t.Fatal(err)
	}
	buffer := make([]byte, 4096)
	n, _, err := systemd.ReadFrom(buffer)
	state := string(buffer[:n])
	if !strings.Contains(state, "STATUS=a disk read has failed") || strings.Contains(state, "WATCHDOG") {
		t.Errorf("got %q, %v; want only the status", state, err)
	}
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
