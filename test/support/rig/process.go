package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// process is one program that the rig has started.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed once it has ended
}

// Start starts one program in its namespace.
func (r *Rig) Start(name string) error {
	argv := []string{filepath.Join(r.bin, "tnode"), "start", "-c", r.ConfigFile(name)}
	if name == Arbitrator {
		argv = append([]string{filepath.Join(r.bin, "tarbitrator"), "--data-dir", filepath.Join(r.data(name), dataName)}, r.flags...)
	}
	if r.tdengine {
		argv = r.tdengineCommand(name)
	}
	argv = r.net.commandIn(name, argv...)
	log, err := os.OpenFile(r.Log(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	defer log.Close() // the child has its own descriptor
	p := &process{cmd: exec.Command(argv[0], argv[1:]...), done: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		_ = p.cmd.Wait() // the exit status is read from ProcessState
		close(p.done)
	}()
	r.procs[name] = p
	return nil
}

// Command returns a command that runs an arbitrary program in a machine's network namespace.
func (r *Rig) Command(name string, argv ...string) *exec.Cmd {
	argv = r.net.commandIn(name, argv...)
	return exec.Command(argv[0], argv[1:]...)
}

// Running reports whether a machine's program was started and has not ended.
func (r *Rig) Running(name string) bool {
	p := r.procs[name]
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Pid returns the process ID of a machine's program.
func (r *Rig) Pid(name string) int { return r.procs[name].cmd.Process.Pid }

// Kill sends SIGKILL to a process and waits for it to exit.
func (r *Rig) Kill(name string) error {
	_, err := r.signalAndWait(name, syscall.SIGKILL, time.Minute)
	return err
}

// Terminate sends SIGTERM to a process, waits for it to exit, and returns its exit code.
func (r *Rig) Terminate(name string) (code int, err error) {
	return r.signalAndWait(name, syscall.SIGTERM, 30*time.Second)
}

// WaitExit waits for a process to exit by itself, and returns its exit code.
func (r *Rig) WaitExit(name string, timeout time.Duration) (code int, err error) {
	return r.signalAndWait(name, 0, timeout)
}

func (r *Rig) signalAndWait(name string, sig syscall.Signal, timeout time.Duration) (code int, err error) {
	p := r.procs[name]
	if p == nil {
		return 0, nil
	}
	if sig != 0 {
		if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
			return 0, fmt.Errorf("end %s: %w", name, err)
		}
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-p.done:
		delete(r.procs, name)
		return p.cmd.ProcessState.ExitCode(), nil
	case <-timer.C:
		return 0, fmt.Errorf("%s did not exit within %v", name, timeout)
	}
}

// Freeze suspends a process with SIGSTOP until Thaw is called.
func (r *Rig) Freeze(name string) error { return r.signal(name, syscall.SIGSTOP) }

// Thaw resumes a frozen process.
func (r *Rig) Thaw(name string) error { return r.signal(name, syscall.SIGCONT) }

func (r *Rig) signal(name string, s syscall.Signal) error {
	p := r.procs[name]
	if p == nil {
		return fmt.Errorf("%s is not running", name)
	}
	return p.cmd.Process.Signal(s)
}

// SlowSyncs adds delay to each sync of a machine's running process. It uses strace, which also
// slows all other system calls a little. The caller must call restore, even if the process has ended.
func (r *Rig) SlowSyncs(name string, delay time.Duration) (restore func(), err error) {
	pid := r.Pid(name)
	inject := fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dus", delay.Microseconds())
	tracer := exec.Command("strace", "-fqq", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", inject, "-p", strconv.Itoa(pid))
	if err := tracer.Start(); err != nil {
		return nil, fmt.Errorf("slow the syncs of %s (is strace installed?): %w", name, err)
	}
	restore = func() {
		_ = tracer.Process.Kill() // it may have ended with the traced process
		_ = tracer.Wait()         // reports the signal
	}
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if tracerPid, err := procStatusValue(pid, "TracerPid: %d"); err == nil && tracerPid != 0 {
			return restore, nil
		}
	}
	restore()
	return nil, fmt.Errorf("slow the syncs of %s: strace did not attach; ptrace must be permitted", name)
}

// Log returns the path of the file that holds all output of a machine's processes.
func (r *Rig) Log(name string) string { return filepath.Join(r.dir, name+".log") }

// Logged reports whether a machine's processes have printed a text.
func (r *Rig) Logged(name, text string) bool {
	log, err := os.ReadFile(r.Log(name))
	return err == nil && strings.Contains(string(log), text)
}

// ResidentBytes returns the current resident set size of a machine's process.
func (r *Rig) ResidentBytes(name string) (uint64, error) {
	resident, _, err := Memory(r.Pid(name))
	return resident, err
}

// InputBytes returns how much a process has read from sockets and files together.
func InputBytes(pid int) (uint64, error) {
	return procValue(fmt.Sprintf("/proc/%d/io", pid), "rchar: %d")
}

// OutputBytes returns how much a process has written to sockets and files together.
func OutputBytes(pid int) (uint64, error) {
	return procValue(fmt.Sprintf("/proc/%d/io", pid), "wchar: %d")
}

// StorageBytes returns how much a process has caused to be written to disks. Files on tmpfs do not count.
func StorageBytes(pid int) (uint64, error) {
	return procValue(fmt.Sprintf("/proc/%d/io", pid), "write_bytes: %d")
}

// Memory returns the resident set size of a process and its anonymous part, in bytes. The rest
// consists of file pages, which the kernel can reclaim.
func Memory(pid int) (resident, own uint64, err error) {
	if resident, err = procStatusValue(pid, "VmRSS: %d kB"); err != nil {
		return 0, 0, err
	}
	own, err = procStatusValue(pid, "RssAnon: %d kB")
	return resident << 10, own << 10, err
}

// PeakMemory returns the largest resident size that a process has had, in bytes.
func PeakMemory(pid int) (uint64, error) {
	kiB, err := procStatusValue(pid, "VmHWM: %d kB")
	return kiB << 10, err
}

// procStatusValue returns the number in the line of /proc/PID/status that matches the format line.
func procStatusValue(pid int, line string) (uint64, error) {
	return procValue(fmt.Sprintf("/proc/%d/status", pid), line)
}

// procValue is like procStatusValue, for any file.
func procValue(path, line string) (uint64, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return 0, err // the error includes the path
	}
	for l := range strings.Lines(string(content)) {
		var n uint64
		if found, _ := fmt.Sscanf(l, line, &n); found == 1 {
			return n, nil
		}
	}
	return 0, fmt.Errorf("no %q in %s", line, path)
}

// DiskWritten returns the number of bytes that all processes have written to the block device of
// dir. The kernel's per-process counter is unsuitable, because it counts a whole folio for each
// written page.
func DiskWritten(dir string) (uint64, error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return 0, fmt.Errorf("find the disk of %s: %w", dir, err)
	}
	path := fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))
	content, err := os.ReadFile(path)
	if err != nil {
		return 0, err // the error includes the path
	}
	const at, sector = 6, 512 // see block/stat in the kernel documentation
	fields := strings.Fields(string(content))
	if len(fields) <= at {
		return 0, fmt.Errorf("%s has %d fields", path, len(fields))
	}
	n, err := strconv.ParseUint(fields[at], 10, 64)
	return n * sector, err
}
