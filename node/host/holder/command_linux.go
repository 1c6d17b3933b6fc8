package holder

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// This file runs a command in its own process group. Without a renewal, these steps precede the expiry:
//
//	lease.StopMargin   Stop sends SIGTERM to the group
//	killMargin         Stop sends SIGKILL to the group
//	watchdogMargin     the kernel kills this process, which must be frozen
//
// Whenever this process dies, the kernel kills the group (see killOnClose). A supervising process
// could not ensure that, because it can be killed or frozen too.
const (
	killMargin     = 400 * time.Millisecond
	watchdogMargin = 100 * time.Millisecond
)

// Exit codes, as in a shell.
const (
	exitCannotRun  = 126
	exitSignalBase = 128
)

type command struct {
	lease    string
	argv     []string
	watchdog watchdog
	expiry   time.Duration
	running  *group // nil while stopped
}

// group is the process group of one run of a command.
type group struct {
	id     int
	pipe   [2]int        // closing it kills the group
	exited chan int      // capacity 1; the exit code of the first process
	empty  chan struct{} // closed once all processes have ended
}

// NewCommand returns a Resource that runs argv with the lease's name and token in its environment.
// Its methods return an *ExitError once the command has ended by itself. The calling process becomes
// a subreaper, and is killed if it fails to stop the command in time.
func NewCommand(lease string, argv []string) (Resource, error) {
	if _, err := exec.LookPath(argv[0]); err != nil {
		return nil, err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a subreaper: %w", err)
	}
	w, err := newWatchdog()
	return &command{lease: lease, argv: argv, watchdog: w}, err
}

func (c *command) Check() error {
	if c.running != nil && len(c.running.exited) > 0 {
		return &ExitError{Code: <-c.running.exited}
	}
	return nil
}

func (c *command) Hold(token uint64, expiry time.Duration) error {
	c.expiry = expiry
	if err := c.watchdog.set(expiry - watchdogMargin); err != nil || c.running != nil {
		return err
	}
	if err := c.start(token); err != nil {
		return &ExitError{Code: exitCannotRun, Err: fmt.Errorf("start %s: %w", c.argv[0], err)}
	}
	return nil
}

func (c *command) start(token uint64) error {
	g := &group{exited: make(chan int, 1), empty: make(chan struct{})}
	if err := unix.Pipe2(g.pipe[:], unix.O_CLOEXEC); err != nil {
		return err
	}
	cmd := exec.Command(c.argv[0], c.argv[1:]...)
	cmd.Env = append(os.Environ(), "TNODE_LEASE="+c.lease, fmt.Sprint("TNODE_LEASE_TOKEN=", token))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: unix.SIGKILL} // covers the time until killOnClose
	if err := cmd.Start(); err != nil {
		return errors.Join(err, g.kill())
	}
	g.id, c.running = cmd.Process.Pid, g
	err := errors.Join(g.killOnClose(), cmd.Process.Release())
	go g.reap()
	return err
}

func (c *command) Stop() error {
	if g := c.running; g != nil {
		_ = unix.Kill(-g.id, unix.SIGTERM) // the group may be empty
		select {
		case <-g.empty:
		case <-time.After(c.expiry - killMargin - now()):
		}
		c.running = nil
		if err := g.kill(); err != nil {
			return err
		}
		<-g.empty // the watchdog limits this wait
	}
	return c.watchdog.set(0)
}

// killOnClose uses signal-driven I/O (see fcntl(2)) to send SIGKILL to the group when the pipe is
// closed. Only this process has the pipe. The end that is closed first triggers the other one.
func (g *group) killOnClose() error {
	for _, fd := range g.pipe {
		for _, option := range [][2]int{{unix.F_SETOWN, -g.id}, {unix.F_SETSIG, int(unix.SIGKILL)}, {unix.F_SETFL, unix.O_ASYNC}} {
			if _, err := unix.FcntlInt(uintptr(fd), option[0], option[1]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (g *group) kill() error { return errors.Join(unix.Close(g.pipe[0]), unix.Close(g.pipe[1])) }

// reap waits for all processes of the group. Orphans are children of this process, the subreaper.
func (g *group) reap() {
	defer close(g.empty)
	for {
		var status unix.WaitStatus
		switch pid, err := unix.Wait4(-g.id, &status, 0, nil); {
		case err != nil && !errors.Is(err, unix.EINTR):
			return
		case pid == g.id && status.Signaled():
			g.exited <- exitSignalBase + int(status.Signal())
		case pid == g.id:
			g.exited <- status.ExitStatus()
		}
	}
}
