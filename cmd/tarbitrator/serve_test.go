package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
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

// The WAL's own advice is meant for a data host. It warns of lost rows, and cites a program that this machine lacks.
func TestDamagedWALAdvisesNewDirectory(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	store, err := openStore(t.Context(), dir, log)
	if err != nil {
		t.Fatal(err)
	}
	err = store.Log().Close()
	segments, _ := filepath.Glob(filepath.Join(dir, "*"+wal.SegmentSuffix))
	for _, path := range segments {
		err = errors.Join(err, os.Truncate(path, 0))
	}
	if err != nil {
		t.Fatal(err)
	}

	_, err = openStore(t.Context(), dir, log)
	text := fmt.Sprint(err)
	if !strings.Contains(text, ".wal is damaged") || !strings.Contains(text, "aside") || strings.Contains(text, "acknowledged") {
		t.Errorf("got %q", text)
	}
}

// A web page whose name resolves to 127.0.0.1 must not be able to read the fleet (DNS rebinding).
func TestDefaultHTTPAddressRefusesOtherNames(t *testing.T) {
	p := programs.NewArbitrator(t).Start()
	lookupUUID(t, p.Peer)
	expect := func(host string, want int) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.HTTP+"/status", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host, req.Close = host, true
		resp, err := new(http.Transport).RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("Host %q: status %d, want %d", host, resp.StatusCode, want)
		}
	}
	for _, host := range []string{p.HTTP, "localhost", "LOCALHOST:8000", "[::1]:6043"} {
		expect(host, http.StatusOK)
	}
	for _, host := range []string{"example.com:6043", "localhost.example.com", "127.0.0.1.example.com"} {
		expect(host, http.StatusForbidden)
	}
	if _, out := runCommand(t, "fleet", "--http", strings.Replace(p.HTTP, "127.0.0.1", "0.0.0.0", 1)); !strings.Contains(out, "use 127.0.0.1") {
		t.Errorf("the command omits the remedy: %s", out)
	}
	p.Stop()
	p.Args = append(p.Args, "--http", p.HTTP)
	lookupUUID(t, p.Start().Peer)
	expect("example.com:6043", http.StatusOK)
}
