package rig

import (
	"bytes"
	"fmt"
	"os"
	"time"
)

// clockTick is the unit of the times in /proc: USER_HZ, 100 on every Linux.
const clockTick = 10 * time.Millisecond

// CPUTime returns the user and system CPU time that a machine's process has used.
func (r *Rig) CPUTime(name string) (time.Duration, error) { return ProcessCPUTime(r.Pid(name)) }

// OwnCPUTime is like CPUTime, for the calling process.
func OwnCPUTime() (time.Duration, error) { return ProcessCPUTime(os.Getpid()) }

// ProcessCPUTime is like CPUTime, for any process.
func ProcessCPUTime(pid int) (time.Duration, error) {
	path := fmt.Sprintf("/proc/%d/stat", pid)
	stat, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("read processor time: %w", err)
	}
	// The second field, the command name, may contain spaces but ends at the last parenthesis. The
	// 12th and 13th fields after it are utime and stime.
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	var user, system int64
	if len(fields) < 13 {
		return 0, fmt.Errorf("read processor time: %s has %d fields", path, len(fields))
	}
	if _, err := fmt.Sscan(string(fields[11])+" "+string(fields[12]), &user, &system); err != nil {
		return 0, fmt.Errorf("read processor time in %s: %w", path, err)
	}
	return time.Duration(user+system) * clockTick, nil
}

// StealTime returns the total time for which the hypervisor has kept this virtual machine's CPUs
// from running.
func StealTime() (time.Duration, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, fmt.Errorf("read stolen time: %w", err)
	}
	var other, stolen int64 // the eighth number; see proc_stat(5)
	if _, err := fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d %d", &other, &other, &other, &other, &other, &other, &other, &stolen); err != nil {
		return 0, fmt.Errorf("read stolen time in /proc/stat: %w", err)
	}
	return time.Duration(stolen) * clockTick, nil
}
