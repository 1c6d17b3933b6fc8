package holder

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// now reads CLOCK_BOOTTIME. Unlike Go's monotonic clock, it advances while the machine is suspended.
func now() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(err) // every kernel that Go supports has this clock
	}
	return time.Duration(t.Nano())
}

// A watchdog is a POSIX timer that sends SIGKILL to this process, even while the process is stopped.
type watchdog int32

func newWatchdog() (w watchdog, err error) {
	event := struct { // struct sigevent; the zero notification method is SIGEV_SIGNAL
		_      uintptr
		signal int32
		_      [56]byte
	}{signal: int32(unix.SIGKILL)}
	if _, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME,
		uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&w))); errno != 0 {
		return 0, fmt.Errorf("create watchdog timer: %w", errno)
	}
	return w, nil
}

// set makes w fire at the given time, or at once if that has passed. Zero disarms it.
func (w watchdog) set(at time.Duration) error {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	if _, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(w), unix.TIMER_ABSTIME,
		uintptr(unsafe.Pointer(&spec)), 0, 0, 0); errno != 0 {
		return fmt.Errorf("set watchdog timer: %w", errno)
	}
	return nil
}
