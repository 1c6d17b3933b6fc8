package rig

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// lastProcessor is the one that the machine which is apart has for itself.
func lastProcessor() int { return runtime.NumCPU() - 1 }

// leaveLastProcessor makes this process, and those that it starts from now on,
// keep to the other processors.
func leaveLastProcessor() error {
	if lastProcessor() == 0 {
		return nil // it must be shared
	}
	var others unix.CPUSet
	for i := range lastProcessor() {
		others.Set(i)
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("leave the last processor: %w", err)
	}
	for _, t := range threads { // a new one is where the one is that made it
		id, err := strconv.Atoi(t.Name())
		if err == nil {
			err = unix.SchedSetaffinity(id, &others)
		}
		if err != nil {
			return fmt.Errorf("leave the last processor: %w", err)
		}
	}
	return nil
}

// KeepAwake keeps all processors from halting, as idle=poll does, until stop is called. A virtual one
// that has halted may take milliseconds to be given its turn again, which drowns a p99. What runs
// instead gives way to everything else (SCHED_IDLE).
func KeepAwake() (stop func(), _ error) {
	var loops []*exec.Cmd
	stop = func() {
		for _, c := range loops {
			_ = c.Process.Kill() // it may be gone
			_ = c.Wait()         // says that it was killed
		}
	}
	for n := range lastProcessor() + 1 {
		// The loop also ends with this process.
		c := exec.Command("taskset", "--cpu-list", strconv.Itoa(n), "chrt", "--idle", "0", "sh", "-c", "while kill -0 $PPID; do :; done")
		if err := c.Start(); err != nil {
			stop()
			return nil, fmt.Errorf("keep processor %d awake: %w", n, err)
		}
		loops = append(loops, c)
	}
	return stop, nil
}
