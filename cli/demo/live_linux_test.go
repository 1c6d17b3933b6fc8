package demo

import (
	"bytes"
	"context"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/tty"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// openTerminal opens a pseudo-terminal. screen records everything that is written to user.
func openTerminal(t *testing.T, width, height uint16) (user *os.File, screen *recorder) {
	t.Helper()
	master, user := tty.Open(t)
	screen = &recorder{done: make(chan struct{})}
	resize(t, user, width, height)
	go func() {
		defer close(screen.done)
		b := make([]byte, 1<<16)
		for {
			n, err := master.Read(b)
			if err != nil {
				return
			}
			screen.mu.Lock()
			screen.b.Write(b[:n])
			screen.mu.Unlock()
		}
	}()
	t.Cleanup(func() { user.Close(); <-screen.done })
	return user, screen
}

func resize(t *testing.T, f *os.File, width, height uint16) {
	t.Helper()
	if err := unix.IoctlSetWinsize(int(f.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: height}); err != nil {
		t.Fatal(err)
	}
}

type recorder struct {
	mu   sync.Mutex
	b    bytes.Buffer
	done chan struct{} // closed when the terminal is closed
}

func (r *recorder) text() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.b.String()
}

func (r *recorder) await(t *testing.T, what string) {
	t.Helper()
	for end := time.Now().Add(wait.Limit); !strings.Contains(r.text(), what); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the terminal never shows %q:\n%q", what, r.text())
		}
	}
}

// On a terminal, the live view follows the window size, and the event lines are printed when it
// ends. Any other output receives each line immediately, without escape sequences.
func TestLiveView(t *testing.T) {
	t.Setenv("TERM", "xterm")
	t.Setenv("NO_COLOR", "1")
	startDemo := func(out *os.File) (*scenario, func()) {
		c, err := client.New(client.DefaultConfig())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		offline := func(name string) *process { return &process{name: name, listen: "127.0.0.1:1", http: "127.0.0.1:1"} }
		s := &scenario{
			config: Config{Out: out}, journal: newJournal(out), client: c,
			rig: &rig{arbitrator: offline("arbitrator"), hosts: []*process{offline("dnode 1"), offline("dnode 2")}},
		}
		return s, s.startLiveView(context.Background())
	}

	user, screen := openTerminal(t, 80, 24)
	s, stop := startDemo(user)
	s.logf("first thing")
	screen.await(t, enterView)
	screen.await(t, "killed in turn")
	screen.await(t, "first thing")
	resize(t, user, 40, 10)
	screen.await(t, "full view needs 64 x 14")
	stop()
	s.logf("last thing")
	screen.await(t, "last thing")
	_, after, _ := strings.Cut(screen.text(), leaveView)
	if strings.Contains(after, "\x1b") || strings.Count(after, "thing") != 2 {
		t.Errorf("after the view: %q", after)
	}

	file, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	s, stop = startDemo(file)
	s.logf("first thing")
	stop()
	b, err := os.ReadFile(file.Name())
	if err != nil {
		t.Fatal(err)
	}
	if got := string(b); strings.Contains(got, "\x1b") || !strings.HasSuffix(got, " s  first thing\n") {
		t.Errorf("output to a file: got %q", got)
	}
}
