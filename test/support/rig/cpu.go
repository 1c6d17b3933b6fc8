package rig

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime returns the user and system CPU time that a machine's process has used.
func (r *Rig) CPUTime(name string) (time.Duration, error) { return ProcessCPUTime(r.Pid(name)) }

// ProcessCPUTime is like CPUTime, for any process. It reads the process's CPU clock, because /proc counts only in steps of 10 ms.
func ProcessCPUTime(pid int) (time.Duration, error) {
	const schedulerClock = 2
	clock := int32(^pid<<3 | schedulerClock) // as clock_getcpuclockid(3) on Linux

	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return 0, fmt.Errorf("read the processor time of process %d: %w", pid, err)
	}
	return time.Duration(used.Nano()), nil
}
