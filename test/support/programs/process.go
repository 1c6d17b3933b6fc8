package programs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// A Process is one program in a test, with its own directory and ports. It is killed when the test
// ends, and its output is logged if the test failed.
type Process struct {
	t      testing.TB
	Name   string    // the name of the program
	BinDir string    // the directory of the binary; change it to run another version
	Args   []string  // the arguments for the next start
	Env    []string  // additional environment variables, as NAME=value
	Stdin  io.Reader // the standard input; empty if nil
	Dir    string    // holds all its files; the data directory is Dir/data
	Log    string    // the file that receives its output
	Conf   string    // the configuration file of a data host
	Peer   string    // the address for other hosts
	HTTP   string    // the address for clients
	Cmd    *exec.Cmd // nil if it is not running

	// InProcess, if not nil, replaces the program: Start calls it in a goroutine, and Stop ends ctx.
	// Signals do not reach it. Package testhost sets it.
	InProcess func(ctx context.Context, out io.Writer) error
	// BeforeStop, if not nil, inspects what InProcess runs, before Stop ends it. An error fails the test.
	BeforeStop func() error
	cancel     func() // ends InProcess and waits for it; nil if it is not running
}

func newProcess(t testing.TB, name string, port, http int) *Process {
	dir := t.TempDir()
	p := &Process{t: t, Name: name, BinDir: Path(""), Dir: dir, Log: filepath.Join(dir, "out"), Peer: LocalAddr(port), HTTP: LocalAddr(http)}
	t.Cleanup(func() {
		if p.cancel != nil {
			p.Stop()
		}
		if cmd := p.Cmd; cmd != nil {
			p.StopWith(syscall.SIGKILL)
			if status, _ := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGKILL {
				t.Logf("%s at %s had already ended: %v", name, p.Peer, cmd.ProcessState)
			}
		}
		if b, _ := os.ReadFile(p.Log); t.Failed() && len(b) > 0 {
			t.Logf("messages of %s at %s:\n%s", name, p.Peer, b)
		}
	})
	return p
}

// Start starts the program, which must not be running.
func (p *Process) Start() *Process {
	p.t.Helper()
	out, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	if p.InProcess != nil {
		p.cancel = loop.Go(context.Background(), func(ctx context.Context) {
			defer out.Close()
			if err := p.InProcess(ctx, out); err != nil {
				p.t.Errorf("%s at %s: %v", p.Name, p.Peer, err)
			}
		})
		return p
	}
	defer out.Close()
	return p.StartWith(out)
}

// StartWith is like Start, but sends the program's output to out.
func (p *Process) StartWith(out *os.File) *Process {
	p.t.Helper()
	cmd := exec.Command(filepath.Join(p.BinDir, p.Name), p.Args...)
	cmd.Env = append(os.Environ(), p.Env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = p.Stdin, out, out
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.Cmd = cmd
	return p
}

// StopWith sends a signal and waits for the process to exit. It returns the exit code, or -1 if the
// signal killed the process.
func (p *Process) StopWith(s syscall.Signal) int {
	p.t.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		p.t.Fatal(err)
	}
	_ = p.Cmd.Wait() // the exit code reports any failure
	code := p.Cmd.ProcessState.ExitCode()
	p.Cmd = nil
	return code
}

// Stop sends SIGTERM and expects exit code 0.
func (p *Process) Stop() {
	p.t.Helper()
	if p.InProcess != nil {
		if p.BeforeStop != nil {
			if err := p.BeforeStop(); err != nil {
				p.t.Errorf("%s at %s: %v", p.Name, p.Peer, err)
			}
		}
		p.cancel()
		p.cancel = nil
		return
	}
	if code := p.StopWith(syscall.SIGTERM); code != 0 {
		p.t.Errorf("%s at %s ended with exit code %d, want 0", p.Name, p.Peer, code)
	}
}

// Wait expects the process to exit by itself with code 0 within timeout, and returns its output.
func (p *Process) Wait(timeout time.Duration) string {
	p.t.Helper()
	cmd := p.Cmd
	p.Cmd = nil
	defer time.AfterFunc(timeout, func() { _ = cmd.Process.Kill() }).Stop() // cmd.Wait reports the signal
	if err := cmd.Wait(); err != nil {
		p.t.Fatalf("%s: %v, want exit code 0 within %v", p.Name, err, timeout)
	}
	return p.Output()
}

// Run runs a program with the given standard input, and returns its exit code and output.
func Run(t testing.TB, input, name string, args ...string) (code int, out string) {
	t.Helper()
	cmd := exec.Command(Path(name), args...)
	cmd.Stdin = strings.NewReader(input)
	b, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

// ExpectStartFailure runs the program and expects it to exit by itself with code 1, with all of
// words in its output.
func (p *Process) ExpectStartFailure(what string, words ...string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), wait.Limit)
	defer cancel()
	out, err := exec.CommandContext(ctx, filepath.Join(p.BinDir, p.Name), p.Args...).CombinedOutput()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		p.t.Errorf("%s: still running, want exit code 1:\n%s", what, out)
		return
	case !errors.As(err, &exit) || exit.ExitCode() != 1:
		p.t.Errorf("%s: %v, want exit code 1:\n%s", what, err, out)
	}
	for _, w := range words {
		if !strings.Contains(string(out), w) {
			p.t.Errorf("%s: no %q in\n%s", what, w, out)
		}
	}
}

// CountLog returns the number of occurrences of text in the output of the process.
func (p *Process) CountLog(text string) int {
	p.t.Helper()
	return strings.Count(p.Output(), text)
}

// AwaitLog waits until text is in the log, and then returns CountLog. The programs write their logs
// asynchronously, so a record can appear after the response to the statement that caused it.
func (p *Process) AwaitLog(text string) int {
	p.t.Helper()
	Await(p.t, "the log contains "+text, func() bool { return p.CountLog(text) > 0 })
	return p.CountLog(text)
}

// Output returns the output of the process so far.
func (p *Process) Output() string {
	p.t.Helper()
	b, err := os.ReadFile(p.Log)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(b)
}

// SnapshotNeeded is the message that a master logs when it discards WAL entries that a replica lacks.
const SnapshotNeeded = "WAL retained for a replica was truncated"

// Await polls until cond returns true, and fails the test after wait.Limit.
func Await(t testing.TB, what string, cond func() bool) {
	t.Helper()
	wait.Until(t, what, cond)
}

// AwaitSeen is like Await, but its failure message includes the last text that cond returned.
func AwaitSeen(t testing.TB, what string, cond func() (ok bool, seen string)) {
	t.Helper()
	wait.UntilSeen(t, what, cond)
}

// AwaitWhileRunning is like AwaitSeen, but fails at once if the process exits.
func (p *Process) AwaitWhileRunning(what string, cond func() (ok bool, seen string)) {
	p.t.Helper()
	AwaitSeen(p.t, what, func() (bool, string) {
		p.t.Helper()
		ok, seen := cond()
		if !ok && p.hasExited() {
			p.t.Fatalf("%s: %s at %s has exited: %s", what, p.Name, p.Peer, seen)
		}
		return ok, seen
	})
}

// hasExited reports whether the process has exited by itself. It leaves the exit status to StopWith.
func (p *Process) hasExited() bool {
	if p.Cmd == nil {
		return false
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.Cmd.Process.Pid)) // the pattern is valid
	return len(threads) == 1 && threadState(threads[0]) == "Z"
}

// AwaitAfter is AwaitSeen for something that the product may delay on purpose, by up to delay.
func AwaitAfter(t testing.TB, delay time.Duration, what string, cond func() (ok bool, seen string)) {
	t.Helper()
	wait.Within(t, delay+wait.Limit, what, cond)
}

// SetClock makes the next start of p see a wall clock that is off by offset. See CopyWithClock.
func (p *Process) SetClock(offset time.Duration) {
	p.t.Helper()
	p.BinDir = p.t.TempDir()
	if err := CopyWithClock(Path(p.Name), p.BinDir, offset); err != nil {
		p.t.Fatal(err)
	}
}

// CopyWithClock copies the program at path into dir. The copy sees a wall clock that is off by
// offset, which must be less than 50 years. It has another value for the constant that time.Now
// adds to the seconds since 1970, so it needs neither root nor a test hook in the product.
func CopyWithClock(path, dir string, offset time.Duration) error {
	const secondsFrom1885To1970 = 2682288000 // unixToInternal - minWall in package time
	encode := func(n int64) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(n)) }
	program, err := os.ReadFile(path)
	if err != nil {
		return err // the error includes the path
	}
	constant := encode(secondsFrom1885To1970)
	if n := bytes.Count(program, constant); n != 1 {
		return fmt.Errorf("set the clock of %s: the constant of time.Now occurs %d times, want once", path, n)
	}
	program = bytes.Replace(program, constant, encode(secondsFrom1885To1970+int64(offset/time.Second)), 1)
	return WriteExecutable(filepath.Join(dir, filepath.Base(path)), program)
}
