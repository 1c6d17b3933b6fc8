package programs

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// Freeze suspends a process and waits until all its threads have stopped. Sending SIGSTOP is not
// enough: the other threads keep running until the one that receives the signal is scheduled.
func Freeze(p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for end := time.Now().Add(wait.Limit); time.Now().Before(end); time.Sleep(time.Millisecond) {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.Pid))
		if err != nil || !slices.ContainsFunc(threads, isRunning) {
			return err
		}
	}
	return fmt.Errorf("process %d has not stopped after %v", p.Pid, wait.Limit)
}

// isRunning reports whether the thread with the given stat file has neither stopped nor exited.
func isRunning(statFile string) bool {
	state := threadState(statFile)
	return state != "" && !strings.ContainsAny(state, "TtZX")
}

// threadState returns the letter of a thread's state, or "" if the thread is gone.
func threadState(statFile string) string {
	stat, err := os.ReadFile(statFile)
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]) // the state follows the name
	if err != nil || len(fields) == 0 {
		return ""
	}
	return string(fields[0])
}

// Freeze suspends the process until Thaw is called.
func (p *Process) Freeze() {
	p.t.Helper()
	if err := Freeze(p.Cmd.Process); err != nil {
		p.t.Error(err)
	}
}

// Thaw resumes a frozen process.
func (p *Process) Thaw() {
	p.t.Helper()
	if err := p.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		p.t.Error(err)
	}
}
