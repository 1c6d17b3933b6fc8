package attempt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
)

// This file tells a crash, which a job may have caused, from a power cut or a kill -9. The file
// "crash" exists while a host runs. Its first line is the machine's state at the start, and the Go
// runtime appends its report of a panic or a fatal error. The kernel's OOM killer leaves no report,
// but raises a counter. The file is only evidence: it is not synced, and is safe to lose.

const crashFileName = "crash"

// machineState is the ID of a boot of the machine, and the number of OOM kills since then.
type machineState struct{ bootID, oomKills string }

// WatchCrashes reports whether the previous process in dataDir crashed, and collects the evidence
// for the next one until StopWatchingCrashes. crashed is valid even after an error.
func WatchCrashes(dataDir string) (crashed bool, err error) {
	path := filepath.Join(dataDir, crashFileName)
	previous, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	now, stateErr := readMachineState()
	crashed = showsCrash(string(previous), now)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return crashed, err
	}
	defer f.Close()
	_, err = fmt.Fprintln(f, now.bootID, now.oomKills)
	return crashed, errors.Join(err, stateErr, debug.SetCrashOutput(f, debug.CrashOptions{}))
}

// StopWatchingCrashes records an orderly end of the process.
func StopWatchingCrashes(dataDir string) error {
	return errors.Join(debug.SetCrashOutput(nil, debug.CrashOptions{}), os.RemoveAll(filepath.Join(dataDir, crashFileName)))
}

// showsCrash interprets the content of the file.
func showsCrash(content string, now machineState) bool {
	header, report, _ := strings.Cut(content, "\n")
	bootID, oomKills, _ := strings.Cut(header, " ")
	killedForMemory := bootID == now.bootID && oomKills != now.oomKills
	return report != "" || killedForMemory
}

func readMachineState() (machineState, error) {
	bootID, bootErr := os.ReadFile("/proc/sys/kernel/random/boot_id")
	counters, countersErr := os.ReadFile("/proc/vmstat")
	if err := errors.Join(bootErr, countersErr); err != nil {
		return machineState{}, err
	}
	_, rest, _ := strings.Cut(string(counters), "\noom_kill ")
	kills, _, _ := strings.Cut(rest, "\n")
	return machineState{strings.TrimSpace(string(bootID)), kills}, nil
}
