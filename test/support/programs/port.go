package programs

import (
	"net"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
)

// ports is the counter for FreePort. Its start depends on the process ID, because other tests run
// concurrently.
var ports = func() *atomic.Uint32 {
	var n atomic.Uint32
	n.Store(uint32(os.Getpid()) * 194) // even, so that pairs of ports never overlap
	return &n
}()

// FreePort returns an unused port whose successor is also unused. Successive calls return different
// ports. They are below the kernel's ephemeral range, where an outgoing connection could take a
// port before the program binds it.
func FreePort(t testing.TB) int {
	t.Helper()
	for range 1000 {
		port := 10_000 + int(ports.Add(2)%20_000)
		if !IsRecordedPort(port) && reserve(t, port) && isFree(LocalAddr(port)) && isFree(LocalAddr(port+1)) {
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// recordedPorts has the lowest port of each recording in test/e2e/testdata. A recording has at most recordedPortSpan ports.
var recordedPorts = []int{10104, 12030, 12944, 16368, 18592, 22792, 28592}

const recordedPortSpan = 64

// IsRecordedPort reports whether a recording may name port. FreePort never returns such a port, because a host that
// starts from a recording dials it, and so does tnode init --from.
func IsRecordedPort(port int) bool {
	return slices.ContainsFunc(recordedPorts, func(lowest int) bool { return lowest <= port && port < lowest+recordedPortSpan })
}

// reserve keeps other test processes from choosing port until t ends, also while the program
// that uses the port is down. The lock is an abstract unix socket, which leaves no file behind.
func reserve(t testing.TB, port int) bool {
	lock, err := net.Listen("unix", "@tnode-test-port-"+strconv.Itoa(port))
	if err != nil {
		return false
	}
	t.Cleanup(func() { lock.Close() })
	return true
}
