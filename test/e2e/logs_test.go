package e2e

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// fullPipe returns both ends of a pipe whose buffer is full.
func fullPipe(t *testing.T) (reader, writer *os.File) {
	t.Helper()
	var fds [2]int
	if err := syscall.Pipe2(fds[:], syscall.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	reader, writer = os.NewFile(uintptr(fds[0]), "reader"), os.NewFile(uintptr(fds[1]), "writer")
	t.Cleanup(func() {
		reader.Close()
		writer.Close()
	})
	err := syscall.SetNonblock(fds[1], true)
	for size := 4096; err == nil && size > 0; size /= 2 {
		for err == nil {
			_, err = syscall.Write(fds[1], bytes.Repeat([]byte("\n"), size))
		}
		if errors.Is(err, syscall.EAGAIN) {
			err = nil
		}
	}
	if err == nil {
		err = syscall.SetNonblock(fds[1], false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return reader, writer
}

// TestBlockedStderr sends the output of the programs to a full pipe that is never read, as when
// journald or a container runtime hangs. They must still serve, fail over, stop on request and
// write their logs to logDir.
func TestBlockedStderr(t *testing.T) {
	t.Parallel()
	_, writer := fullPipe(t)
	arb := newArbitrator(t).StartWith(writer)
	a := newHost(t, "", arb.Peer).StartWith(writer)
	b := newHost(t, a.Peer, arb.Peer).StartWith(writer)
	client := joinHosts(t, a, b)
	query(t, client, "CREATE DATABASE d REPLICA 2")
	query(t, client, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	await(t, "the pair is in sync", func() bool { return columnHasOnly(t, client, "SHOW VGROUPS", "mode", "sync") })
	a.StopWith(syscall.SIGKILL)
	query(t, client, "INSERT INTO d.t VALUES (1700000000000, 1)")
	b.Stop()
	arb.Stop()
	log, err := os.ReadFile(filepath.Join(b.Dir, "log", "tnode.log"))
	if err != nil || !strings.Contains(string(log), "msg=stopped") {
		t.Errorf("the log of the second host does not say that it stopped: %v\n%s", err, log)
	}
}

// TestBrokenStderrPipe checks that a broken pipe terminates neither program.
func TestBrokenStderrPipe(t *testing.T) {
	t.Parallel()
	reader, writer := fullPipe(t)
	reader.Close()
	arb := newArbitrator(t).StartWith(writer)
	h := newHost(t, "", arb.Peer).StartWith(writer)
	awaitServing(t, h)
	h.Stop()
	arb.Stop()
}

// TestStartWithoutLogDir checks that a host with an unresponsive logDir starts, reports the problem
// and serves. The log file is a named pipe, so opening it blocks until there is a reader.
func TestStartWithoutLogDir(t *testing.T) {
	t.Parallel()
	h := newHost(t, "", "")
	path := filepath.Join(h.Dir, "log", "tnode.log")
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	awaitServing(t, h.Start())
	if out, err := os.ReadFile(h.Log); err != nil || !strings.Contains(string(out), "logDir disk is unresponsive") {
		t.Errorf("standard error does not report the unresponsive logDir: %v\n%s", err, out)
	}
	h.Stop()
}

// TestExitWithBlockedStderr checks that a program that cannot start exits with code 1 even if it
// cannot write the error message.
func TestExitWithBlockedStderr(t *testing.T) {
	t.Parallel()
	_, writer := fullPipe(t)
	h, arb := newHost(t, "", ""), newArbitrator(t)
	defer occupy(t, "tcp", portOf(t, h, "httpPort"))()
	defer occupy(t, "tcp", arb.Peer)()
	for _, p := range []*process{h, arb} {
		p.StartWith(writer)
		late := time.AfterFunc(30*time.Second, func() { _ = p.Cmd.Process.Kill() })
		if code := p.StopWith(syscall.Signal(0)); code != 1 {
			t.Errorf("%s ended with exit code %d, want 1", p.Name, code)
		}
		late.Stop()
	}
}
