package main

import (
	"net"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"
)

// After a stale data directory is reinitialized, the arbitrator listens again, possibly long after
// its start. The socket passed by systemd must still be open then.
func TestSystemdSocketStaysOpen(t *testing.T) {
	if os.Getenv("LISTEN_FDS") != "" { // this is the child process started below
		for range 5 {
			l, err := listen("no address")
			if err != nil {
				t.Fatal(err)
			}
			l.Close()
			runtime.GC()
			time.Sleep(time.Millisecond) // let finalizers run
		}
		return
	}
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	socket, err := l.File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	cmd := exec.Command("sh", "-c", `LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" -test.run="$1"`, os.Args[0], t.Name())
	cmd.ExtraFiles = []*os.File{socket}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
