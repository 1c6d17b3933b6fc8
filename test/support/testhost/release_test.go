package testhost

import (
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// notSocket is the socket type that holdCopies assigns to all other descriptors.
const notSocket = -1

// holdCopies duplicates the descriptors of this process that have the given socket type, and closes the
// copies after d. A child process holds such copies from fork until exec.
func holdCopies(t *testing.T, socketType int, d time.Duration) {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	var copies []int
	for _, entry := range entries {
		fd, _ := strconv.Atoi(entry.Name())
		kind, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_TYPE)
		if err != nil {
			kind = notSocket
		}
		if kind != socketType {
			continue
		}
		if dup, err := syscall.Dup(fd); err == nil { // fd may have been closed since it was listed
			copies = append(copies, dup)
		}
	}

	closed := make(chan struct{})
	time.AfterFunc(d, func() {
		defer close(closed)
		for _, fd := range copies {
			syscall.Close(fd)
		}
	})
	t.Cleanup(func() { <-closed })
}

// On a busy machine, a process that another test starts can take long to reach exec.
func TestRestartWhileAnotherTestForks(t *testing.T) {
	c := StartPair(t)
	for _, socketType := range []int{syscall.SOCK_STREAM, syscall.SOCK_DGRAM, notSocket} {
		holdCopies(t, socketType, 500*time.Millisecond)
		c.Arbitrator.Stop()
		c.Arbitrator.Start()
		holdCopies(t, socketType, time.Second)
		c.Hosts[1].Stop()
		c.Hosts[1].Start()
		c.AwaitHealthy()
	}
}
