package powercut

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Strike is a fault that AtStep injects into a volume.
type Strike struct {
	Fill bool // fill the volume instead of cutting its power
	How  Mode
}

// traceRequest is passed to the tracer as JSON in an environment variable.
type traceRequest struct {
	Strike
	Dir          string
	Thread, Step int
}

const traceRequestEnv = "POWERCUT_ORDER"

// AtStep runs work and injects strike just before the n-th system call (counting from 0) with which
// this goroutine creates, writes, syncs, links, renames or removes a file. It returns the name of that
// step. If there are fewer steps, it injects the fault after work and returns "".
//
// Another process traces the calls with ptrace(2), so the code under test needs no hooks and any
// new step is tested automatically. That process runs the same test, which must first call Trace.
func (v *Volume) AtStep(n int, strike Strike, work func()) (name string) {
	v.t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	test, _, _ := strings.Cut(v.t.Name(), "/")
	o, _ := json.Marshal(traceRequest{strike, v.dir, unix.Gettid(), n}) // cannot fail for these field types
	tracer := exec.Command(os.Args[0], "-test.run=^"+test+"$")
	tracer.Env, tracer.Stderr = append(os.Environ(), traceRequestEnv+"="+string(o)), os.Stderr
	out, err := tracer.StdoutPipe()
	if err = cmp.Or(err, tracer.Start()); err != nil {
		v.t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if lines.Scan() { // the tracer is attached
		work()
		unix.Getppid() // signals the end of work to the tracer
		lines.Scan()
	}
	if err := tracer.Wait(); err != nil {
		v.t.Fatalf("tracer: %v", err)
	}
	return lines.Text()
}

// Trace does nothing unless AtStep started this process. In that case it acts as the tracer and does
// not return.
func Trace() {
	var o traceRequest
	if json.Unmarshal([]byte(os.Getenv(traceRequestEnv)), &o) != nil {
		return
	}
	runtime.LockOSThread() // ptrace requests must come from one thread
	name, err := o.runToStep()
	if err == nil && o.Fill {
		err = fill(o.Dir)
	} else if err == nil {
		err = Cut(o.Dir, o.How)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(name)
	unix.Exit(0) // resumes the traced thread; os.Exit would wait a second for the race detector
}

// syscallInfo is a prefix of the kernel's ptrace_syscall_info.
type syscallInfo struct {
	phase  uint8
	_      [23]byte
	number uint64
	args   [6]uint64
}

// runToStep runs the traced thread and leaves it stopped just before the requested step.
func (o *traceRequest) runToStep() (name string, err error) {
	const atCall = unix.SIGTRAP | 0x80 // set by PTRACE_O_TRACESYSGOOD
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_SEIZE, uintptr(o.Thread), 0, unix.PTRACE_O_TRACESYSGOOD, 0, 0); errno != 0 {
		return "", fmt.Errorf("ptrace: %w", errno)
	}
	watching := sync.OnceFunc(func() { fmt.Println("watching") })
	for err = unix.PtraceInterrupt(o.Thread); err == nil || errors.Is(err, unix.EINTR); {
		var status unix.WaitStatus
		if _, err = unix.Wait4(o.Thread, &status, unix.WALL, nil); err != nil {
			continue
		}
		signal := status.StopSignal()
		watching()
		switch signal {
		case unix.SIGTRAP: // caused by PtraceInterrupt
			signal = 0
		case atCall:
			var c syscallInfo
			_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(o.Thread), unsafe.Sizeof(c), uintptr(unsafe.Pointer(&c)), 0, 0)
			if errno != 0 {
				return "", fmt.Errorf("ptrace: %w", errno)
			}
			if name, ok := o.isDue(c); ok {
				return name, nil
			}
			signal = 0
		default: // forward the signal
		}
		err = unix.PtraceSyscall(o.Thread, int(signal))
	}
	return "", err
}

// isDue counts a system call and reports whether to inject the fault now.
func (o *traceRequest) isDue(c syscallInfo) (name string, due bool) {
	switch n := c.number; {
	case c.phase != unix.PTRACE_SYSCALL_INFO_ENTRY:
		return "", false
	case n == unix.SYS_GETPPID:
		return "", true
	case n == unix.SYS_OPENAT && c.args[2]&unix.O_CREAT != 0:
		name = "create"
	case n == unix.SYS_WRITE && o.isOnVolume(c.args[0]):
		name = "write"
	case n == unix.SYS_FSYNC, n == unix.SYS_FDATASYNC:
		name = "sync"
	case n == unix.SYS_RENAMEAT, n == unix.SYS_RENAMEAT2:
		name = "rename"
	case n == unix.SYS_LINKAT:
		name = "link"
	case n == unix.SYS_UNLINKAT:
		name = "remove"
	default:
		return "", false
	}
	o.Step--
	return name, o.Step < 0
}

func (o *traceRequest) isOnVolume(fd uint64) bool {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", o.Thread, fd))
	return err == nil && strings.HasPrefix(path, o.Dir)
}
