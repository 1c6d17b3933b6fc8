package record

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file distinguishes a crash, which a job may have caused, from a power cut or a kill -9. The file
// "crash" exists while a host runs. Its first line is the machine's state at the start, and the Go
// runtime appends its report of a panic or a fatal error. The kernel's OOM killer leaves no report,
// but raises a counter. The file is only evidence, and the host starts without it.

const crashFileName = "crash"

// machineState is the ID of a boot of the machine, and the number of OOM kills since then.
type machineState struct{ bootID, oomKills string }

// An Exit describes how a process has ended. It is zero after an orderly stop.
type Exit struct {
	Aborted bool // there was no orderly stop, although the machine has kept running; that includes a kill -9
	Crashed bool // it has panicked, or was killed for lack of memory
}

// WatchCrashes returns how the previous process in dataDir has ended, and collects the evidence
// for the next one until StopWatchingCrashes. The result is valid even after an error.
func WatchCrashes(dataDir string) (Exit, error) {
	path := filepath.Join(dataDir, crashFileName)
	now, stateErr := readMachineState()

	var previous Exit
	content, err := os.ReadFile(path)
	if !errors.Is(err, fs.ErrNotExist) { // a file that cannot be read counts as empty
		previous = parseExit(string(content), now)
	}
	return previous, errors.Join(stateErr, writeCrashFile(dataDir, now))
}

// writeCrashFile replaces the content of the file, and directs the runtime's report there. It syncs
// the file, because power that has just returned often fails again.
func writeCrashFile(dataDir string, now machineState) error {
	f, err := os.OpenFile(filepath.Join(dataDir, crashFileName), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = fmt.Fprintln(f, now.bootID, now.oomKills)
	return errors.Join(err, f.Sync(), checkfile.SyncDir(dataDir), debug.SetCrashOutput(f, debug.CrashOptions{}))
}

// StopWatchingCrashes records an orderly end of the process.
func StopWatchingCrashes(dataDir string) error {
	err := debug.SetCrashOutput(nil, debug.CrashOptions{})
	return errors.Join(err, os.RemoveAll(filepath.Join(dataDir, crashFileName)))
}

// parseExit interprets the content of the file.
func parseExit(content string, now machineState) Exit {
	header, report, _ := strings.Cut(content, "\n")
	bootID, oomKills, _ := strings.Cut(header, " ")
	sameBoot := bootID != "" && bootID == now.bootID
	killedForMemory := sameBoot && oomKills != now.oomKills
	return Exit{Aborted: sameBoot, Crashed: report != "" || killedForMemory}
}

func readMachineState() (machineState, error) {
	bootID, bootErr := readBootID()
	counters, countersErr := os.ReadFile("/proc/vmstat")
	if err := errors.Join(bootErr, countersErr); err != nil {
		return machineState{}, err
	}
	_, rest, _ := strings.Cut(string(counters), "\noom_kill ")
	kills, _, _ := strings.Cut(rest, "\n")
	return machineState{bootID, kills}, nil
}
