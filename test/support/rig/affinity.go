package rig

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// lastProcessor returns the CPU that is reserved for the machine in Options.Isolated.
func lastProcessor() int { return runtime.NumCPU() - 1 }

// avoidLastProcessor restricts this process and its future children to the other CPUs.
func avoidLastProcessor() error {
	if lastProcessor() == 0 {
		return nil // there is only one CPU
	}
	var others unix.CPUSet
	for i := range lastProcessor() {
		others.Set(i)
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("set CPU affinity: %w", err)
	}
	for _, t := range threads { // a new thread inherits the affinity of its creator
		id, err := strconv.Atoi(t.Name())
		if err == nil {
			err = unix.SchedSetaffinity(id, &others)
		}
		if err != nil {
			return fmt.Errorf("set CPU affinity: %w", err)
		}
	}
	return nil
}

// KeepAwake keeps all CPUs from halting, as idle=poll does, until stop is called. A halted virtual
// CPU may take milliseconds to be scheduled again, which would dominate a p99 latency. The busy
// loops yield to all other work (SCHED_IDLE).
func KeepAwake() (stop func(), _ error) {
	var loops []*exec.Cmd
	stop = func() {
		for _, c := range loops {
			_ = c.Process.Kill() // it may have exited
			_ = c.Wait()         // reports only that it was killed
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
