package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// commandMu lets one command run at a time, because the standard streams and the flags for help are global.
var commandMu sync.Mutex

var realStderr = os.Stderr

// duplicateStderr gives os.Stderr its own descriptor. The runtime still writes panics to realStderr.
func duplicateStderr() {
	fd, err := unix.FcntlInt(realStderr.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		panic(err)
	}
	os.Stderr = os.NewFile(uintptr(fd), realStderr.Name())
}

// redirectStderr does not assign os.Stderr, because the gossip library of a host in this process reads that variable.
func redirectStderr(t *testing.T, to *os.File) {
	vtest.Must(t, unix.Dup3(int(to.Fd()), int(os.Stderr.Fd()), unix.O_CLOEXEC))
}

// runPiped runs a command line in this process. Its standard input is a pipe that delivers input.
func runPiped(t *testing.T, input string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	in, feed, err := os.Pipe()
	vtest.Must(t, err)
	defer in.Close()
	go func() {
		defer feed.Close()
		_, _ = feed.WriteString(input) // the command need not read all of it
	}()
	capture := func(text *string) (_ *os.File, finish func()) {
		f, err := os.CreateTemp(t.TempDir(), "")
		vtest.Must(t, err)
		return f, func() {
			b, err := os.ReadFile(f.Name())
			vtest.Must(t, errors.Join(err, f.Close()))
			*text = string(b)
		}
	}
	out, finishOut := capture(&stdout)
	defer finishOut()
	log, finishLog := capture(&stderr)
	defer finishLog()

	commandMu.Lock()
	defer commandMu.Unlock()
	defer func(in, out *os.File) { os.Stdin, os.Stdout = in, out }(os.Stdin, os.Stdout)
	os.Stdin, os.Stdout = in, out
	redirectStderr(t, log)
	defer redirectStderr(t, realStderr)
	code = run(t.Context(), append([]string{"tnode"}, args...))
	return code, stdout, stderr // the deferred calls fill in the texts
}

// runTnode runs a command line in this process, and returns its exit code and all its output.
func runTnode(t *testing.T, args ...string) (code int, out string) {
	t.Helper()
	code, stdout, stderr := runPiped(t, "", args...)
	return code, stdout + stderr
}

// mustRunTnode runs tnode, expects it to succeed and returns its output.
func mustRunTnode(t *testing.T, args ...string) string {
	t.Helper()
	code, out := runTnode(t, args...)
	if code != 0 {
		t.Fatalf("tnode %s: exit code %d: %s", strings.Join(args, " "), code, out)
	}
	return out
}

// checkTnodeFails runs tnode and expects exit code 1 and output that contains words.
func checkTnodeFails(t *testing.T, words string, args ...string) {
	t.Helper()
	if code, out := runTnode(t, args...); code != 1 || !strings.Contains(out, words) {
		t.Errorf("tnode %s: exit code %d, want 1 and %q: %s", strings.Join(args, " "), code, words, out)
	}
}

func expectExit(t *testing.T, want int, text string, args []string) {
	t.Helper()
	if code, out := runTnode(t, args...); code != want || !strings.Contains(out, text) {
		t.Fatalf("tnode %v: exit code %d and %q, want %d and %q", args, code, out, want, text)
	}
}

func checkData(t *testing.T, c *client.Client, statement, want string) {
	t.Helper()
	if got := fmt.Sprint(programs.Query(t, c, statement).Data); got != want {
		t.Errorf("%s:\n got %s\nwant %s", statement, got, want)
	}
}
