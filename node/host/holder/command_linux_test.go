package holder

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/lease"
)

// startScript runs a shell script under the lease "job" with token 7.
func startScript(t *testing.T, script string, args ...string) *command {
	t.Helper()
	r, err := NewCommand("job", append([]string{"sh", "-c", script, "sh"}, args...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // disarms the watchdog, which would kill the test
		if err := r.Stop(); err != nil {
			t.Error(err)
		}
	})
	if err := r.Hold(7, now()+lease.MaxDuration); err != nil {
		t.Fatal(err)
	}
	return r.(*command)
}

// startWithChild runs a shell that waits for a child, after the commands in setup. It returns the
// child's process ID.
func startWithChild(t *testing.T, setup string) (c *command, child int) {
	t.Helper()
	fifo := filepath.Join(t.TempDir(), "pid")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	c = startScript(t, setup+`sh -c 'echo $$ > "$0"; exec sleep 100' "$1" & wait`, fifo)
	text, err := os.ReadFile(fifo)
	if err == nil {
		child, err = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return c, child
}

func wantGone(t *testing.T, pid int) {
	t.Helper()
	if err := unix.Kill(pid, 0); !errors.Is(err, unix.ESRCH) {
		t.Errorf("signal to process %d: got %v, want ESRCH", pid, err)
	}
}

func TestCommandReportsItsExitCode(t *testing.T) {
	for script, want := range map[string]int{
		`[ "$TNODE_LEASE" = job ] && exit "$TNODE_LEASE_TOKEN"`: 7,
		`kill -KILL $$`: 137,
	} {
		c := startScript(t, script)
		<-c.running.empty
		err := c.Check()
		if exit, ok := errors.AsType[*ExitError](err); !ok || exit.Code != want {
			t.Errorf("%s: got %#v, want exit code %d", script, err, want)
		}
	}
}

// A successor may start as soon as Stop returns, so no process of the group may be left.
func TestStopEndsTheWholeGroup(t *testing.T) {
	c, child := startWithChild(t, "")
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	wantGone(t, child)
}

// If the holder dies, the kernel closes its pipe. That alone must end a group that ignores SIGTERM.
func TestClosingThePipeKillsTheGroup(t *testing.T) {
	c, child := startWithChild(t, `trap "" TERM; `)
	g := c.running
	c.running = nil
	if err := g.kill(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-g.empty:
	case <-time.After(lease.MaxDuration / 2):
	}
	wantGone(t, child)
}
