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
