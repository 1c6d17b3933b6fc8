package e2e

import (
	"crypto/rand"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// portOf returns the loopback address of the port that key sets in a data host's configuration.
func portOf(t *testing.T, p *process, key string) string {
	t.Helper()
	b, err := os.ReadFile(p.Conf)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		if value, ok := strings.CutPrefix(line, key+" "); ok {
			return net.JoinHostPort("127.0.0.1", strings.TrimSpace(value))
		}
	}
	t.Fatalf("no %s in %s", key, b)
	return ""
}

// occupy listens on an address until end is called.
func occupy(t *testing.T, network, at string) (end func()) {
	t.Helper()
	if network == "udp" {
		c, err := net.ListenPacket(network, at)
		if err != nil {
			t.Fatal(err)
		}
		return func() { c.Close() }
	}
	l, err := net.Listen(network, at)
	if err != nil {
		t.Fatal(err)
	}
	return func() { l.Close() }
}

// TestPortInUse checks that a program exits immediately if any of its ports is in use. The error
// must name the port and the key that sets it, and no WAL may have been created.
func TestPortInUse(t *testing.T) {
	h := newHost(t, "", "")
	for _, c := range []struct{ key, network string }{{"serverPort", "tcp"}, {"gossipPort", "tcp"}, {"gossipPort", "udp"}, {"httpPort", "tcp"}} {
		at := portOf(t, h, c.key)
		end := occupy(t, c.network, at)
		h.ExpectStartFailure(c.key+" over "+c.network, c.key, at, "address already in use", "choose another "+c.key)
		end()
	}
	if _, err := os.Stat(filepath.Join(h.Dir, "data", "wal")); err == nil {
		t.Error("a host that failed to start created a WAL")
	}
	arb := newArbitrator(t)
	end := occupy(t, "tcp", arb.Peer)
	arb.ExpectStartFailure("the arbitrator's port", arb.Peer, "address already in use", "--port")
	end()
	end = occupy(t, "tcp", arb.HTTP)
	arb.Args = append(arb.Args, "--http", arb.HTTP) // a busy HTTP port is fatal only if --http is set
	arb.ExpectStartFailure("the arbitrator's --http", arb.HTTP, "address already in use", "--http")
	end()
	awaitServing(t, h.Start())
}

// TestSecondProcess checks that a second process on the same data directory exits with an error,
// although its ports are free, and that the first process is unaffected.
func TestSecondProcess(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	second := newHost(t, "", "")
	second.Configure("dataDir " + filepath.Join(h.Dir, "data"))
	second.ExpectStartFailure("a second tnode", "is in use by another process", filepath.Join(h.Dir, "data"))
	query(t, c, "SHOW DNODES")

	arb := newArbitrator(t).Start()
	await(t, "the arbitrator serves", func() bool { _, err := arb.ArbitratorStatus(); return err == nil })
	another := newArbitrator(t)
	another.SetFlag("--data-dir", filepath.Join(arb.Dir, "data"))
	another.ExpectStartFailure("a second tarbitrator", "in use by another process", filepath.Join(arb.Dir, "data"))
	if _, err := arb.ArbitratorStatus(); err != nil {
		t.Error(err)
	}
}

// TestWrongDataDirectory checks that a program exits with a clear error if its data directory is
// invalid or belongs to the other program, and that the directories remain usable.
func TestWrongDataDirectory(t *testing.T) {
	t.Parallel()
	h, _ := startSingle(t)
	h.StopWith(syscall.SIGTERM)
	arb := newArbitrator(t).Start()
	await(t, "the arbitrator serves", func() bool { _, err := arb.ArbitratorStatus(); return err == nil })
	arb.StopWith(syscall.SIGTERM)
	data := filepath.Join(h.Dir, "data")
	copied := func(without string) string {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(data)); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{without, without + ".mirror"} {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		return dir
	}
	file := filepath.Join(t.TempDir(), "file")
	noRecord, garbled := copied("host"), copied("host")
	for _, path := range []string{file, filepath.Join(garbled, "host")} {
		if err := os.WriteFile(path, []byte("something else"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		what, dir string
		words     []string
	}{
		{"a file", file, []string{"open data directory", file}},
		{"data without the record of its host", noRecord, []string{noRecord, `but not the identity file "host"`, "restore that file"}},
		{"a record that can't be read", garbled, []string{"open host record", filepath.Join(garbled, "host")}},
		{"an arbitrator's directory", filepath.Join(arb.Dir, "data"), []string{filepath.Join(arb.Dir, "data"), "belongs to a tarbitrator", "dataDir"}},
	} {
		h.Configure("dataDir " + c.dir)
		h.ExpectStartFailure("dataDir is "+c.what, c.words...)
		if log, err := os.ReadFile(filepath.Join(h.Dir, "log", "tnode.log")); err != nil || !strings.Contains(string(log), c.words[0]) {
			t.Errorf("dataDir is %s: the log does not say %q: %v\n%s", c.what, c.words[0], err, log)
		}
	}
	h.Configure("dataDir " + data)
	own := arb.Args[slices.Index(arb.Args, "--data-dir")+1]
	arb.SetFlag("--data-dir", data)
	arb.ExpectStartFailure("--data-dir is a data host's directory", data, "belongs to a data host", "--data-dir")
	arb.SetFlag("--data-dir", own)
	awaitServing(t, h.Start())
	arb.Start()
	await(t, "the arbitrator serves with its own directory", func() bool { _, err := arb.ArbitratorStatus(); return err == nil })
}

// TestDirectoryOfAnotherHost swaps the data directories of the two hosts. The directory determines
// the identity, so each dnode moves to the other address and the cluster keeps all its data.
func TestDirectoryOfAnotherHost(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	insertRows(t, c, 0, 10)
	awaitInSync(t, c)
	a.StopWith(syscall.SIGTERM)
	b.StopWith(syscall.SIGTERM)
	a.Configure("dataDir " + filepath.Join(b.Dir, "data"))
	b.Configure("dataDir " + filepath.Join(a.Dir, "data"))
	a.Start()
	b.Start()
	awaitInSync(t, c)
	insertRows(t, c, 10, 20)
	checkSameDigests(t, c, a, b, 20)
	awaitEndPoints(t, c, b.Peer, a.Peer, arb.Peer) // each at the other's address
}

// TestWrongArbitratorAddress configures an arbitrator address that is unreachable or belongs to
// another service. The first host must wait, and log the reason once.
func TestWrongArbitratorAddress(t *testing.T) {
	t.Parallel()
	web := &http.Server{Addr: programs.LocalAddr(programs.FreePort(t)), Handler: http.NotFoundHandler()}
	go web.ListenAndServe()
	defer web.Close()
	mute, err := net.Listen("tcp", "127.0.0.1:0") // connections stay in its backlog
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	alone, _ := startSingle(t)
	for _, c := range []struct{ what, at, words string }{
		{"a closed port", programs.LocalAddr(programs.FreePort(t)), "connection refused"},
		{"a web server", web.Addr, "neither a tnode nor a tarbitrator"},
		{"a silent port", mute.Addr().String(), "connected but got no response"},
		{"another data host", alone.Peer, "is a data host, not a tarbitrator"},
		{"an unresolvable name", "no.such.host.invalid:6042", "no.such.host.invalid"},
	} {
		h := newHost(t, "", c.at).Start()
		await(t, c.what+": the first host logs why it is waiting", func() bool {
			return h.CountLog("waiting for the arbitrator before bootstrapping") == 1 && h.CountLog("--new-cluster") == 1 && h.CountLog(c.words) > 0
		})
		code, out := statusOf(t, h)
		if code != 1 {
			t.Errorf("%s: status has exit code %d, want 1", c.what, code)
		}
		checkContains(t, out, "is waiting for the arbitrator at "+c.at, "--new-cluster")
		if code := h.StopWith(syscall.SIGTERM); code != 0 {
			t.Errorf("%s: exit code %d at SIGTERM, want 0", c.what, code)
		}
		if h.CountLog("bootstrapping a new cluster") > 0 {
			t.Errorf("%s: it bootstrapped a cluster", c.what)
		}
	}
}

// TestGarbageOnEveryPort sends garbage to all four ports and leaves connections idle. The pair must
// keep serving, log few warnings and shut down cleanly.
func TestGarbageOnEveryPort(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPairWithTable(t)
	ports := []string{portOf(t, a, "serverPort"), portOf(t, a, "gossipPort"), portOf(t, a, "httpPort"), arb.Peer}
	junk := make([]byte, 8<<10)
	rand.Read(junk)
	var open []net.Conn
	defer func() {
		for _, nc := range open {
			nc.Close()
		}
	}()
	for round := range 200 {
		for _, at := range ports {
			nc, err := net.Dial("tcp", at)
			if err != nil {
				t.Fatalf("%s no longer accepts connections: %v", at, err)
			}
			open = append(open, nc)
			if round%3 != 0 { // the other connections stay idle
				_, _ = nc.Write(junk[:1+round*40]) // it may be closed already
			}
		}
		udp, err := net.Dial("udp", ports[1])
		if err != nil {
			t.Fatal(err)
		}
		_, _ = udp.Write(junk[:1+round*7])
		udp.Close()
		if round%20 == 0 {
			insertRows(t, c, round/20, round/20+1)
		}
	}
	insertRows(t, c, 10, 20)
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 20)
	for _, p := range []*process{arb, a, b} {
		if lines := p.CountLog("level=WARN"); lines > 40 {
			t.Errorf("%s at %s has %d warnings", p.Name, p.Peer, lines)
		}
		if n := p.CountLog("level=ERROR") + p.CountLog("panic"); n > 0 {
			t.Errorf("%s at %s has %d errors", p.Name, p.Peer, n)
		}
		if code := p.StopWith(syscall.SIGTERM); code != 0 {
			t.Errorf("%s at %s: exit code %d, want 0", p.Name, p.Peer, code)
		}
	}
}
