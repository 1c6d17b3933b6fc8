package gossip

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// cluster starts hosts on the loopback interface, each with its own ports.
type cluster struct {
	t   *testing.T
	key Key

	advertised net.IP // if not nil, the hosts advertise it instead of the address on which they listen
}

// A countingConn counts the packets that it receives.
type countingConn struct {
	net.PacketConn
	received *atomic.Int64
}

func (c countingConn) ReadFrom(b []byte) (int, net.Addr, error) {
	defer c.received.Add(1)
	return c.PacketConn.ReadFrom(b)
}

// A misplacedListener claims another address than it has.
type misplacedListener struct {
	net.Listener
	claimed net.Addr
}

func (l misplacedListener) Addr() net.Addr { return l.claimed }

// testHost is one start of one host.
type testHost struct {
	*Gossip
	addr    string // the gossip address
	ports   *Ports
	changed chan struct{}
	log     *syncBuffer
	packets atomic.Int64 // received; counted only with cluster.advertised
	stop    func()       // shuts down cleanly, as on SIGTERM
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(b)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func uuid(n byte) id.UUID { return id.UUID{15: n} }

// start starts a host of cluster 7; edit changes its configuration.
func (cl *cluster) start(n byte, start uint64, edit ...func(*Config)) *testHost {
	cl.t.Helper()
	ports, err := Listen("127.0.0.1:0")
	if err != nil {
		cl.t.Fatal(err)
	}
	r := &testHost{addr: ports.Addr().String(), ports: ports, changed: make(chan struct{}, 1), log: &syncBuffer{}}
	if cl.advertised != nil {
		ports.udp = countingConn{ports.udp, &r.packets}
		ports.tcp = misplacedListener{ports.tcp, &net.TCPAddr{IP: cl.advertised, Port: int(ports.Addr().Port())}}
	}
	var nonce [1]byte
	rand.Read(nonce[:])
	c := Config{
		Cluster: 7, UUID: uuid(n), Dnode: id.Host(n), EndPoint: "127.0.0.1:6030", Start: start, Nonce: uint64(nonce[0])<<8 + start, Key: cl.key,
		Changed: func() {
			select {
			case r.changed <- struct{}{}:
			default:
			}
		},
	}
	for _, e := range edit {
		e(&c)
	}
	if r.Gossip, err = New(c, ports, slog.New(slog.NewTextHandler(r.log, nil))); err != nil {
		cl.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	r.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			cl.t.Error(err)
		}
	})
	cl.t.Cleanup(r.stop)
	return r
}

// awaitHost waits until r's state of host n satisfies cond.
func (r *testHost) awaitHost(t *testing.T, n byte, what string, cond func(Host) bool) {
	t.Helper()
	timeout := time.After(wait.Limit)
	for {
		if cond(r.Host(uuid(n))) {
			return
		}
		select {
		case <-r.changed:
		case <-timeout:
			t.Fatalf("host %d is seen as %+v, want it %s", n, r.Host(uuid(n)), what)
		}
	}
}

func inState(s State, start uint64) func(Host) bool {
	return func(h Host) bool { return h.State == s && h.Start == start }
}

func (r *testHost) expect(n byte, at ...string) {
	r.SetExpected([]ExpectedHost{{UUID: uuid(n), Dnode: id.Host(n), Addrs: at}})
}

// A host is discovered, dies, restarts at another address, and leaves.
func TestHostLifeCycle(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{t: t, key: Key{1}}
		a, b := cl.start(1, 1), cl.start(2, 1)
		a.expect(2, "127.0.0.1:1", "no.such.host.invalid:1", b.addr) // invalid addresses are skipped
		a.awaitHost(t, 2, "alive", inState(Alive, 1))
		b.awaitHost(t, 1, "alive", inState(Alive, 1))

		b.ports.Close() // like a crash: no leave message is sent
		a.awaitHost(t, 2, "silent", inState(Silent, 1))

		again := cl.start(2, 2, func(c *Config) { c.EndPoint = "127.0.0.9:6030" })
		again.expect(1, a.addr)
		a.awaitHost(t, 2, "alive at its new address", func(h Host) bool { return inState(Alive, 2)(h) && h.EndPoint == "127.0.0.9:6030" })
		again.stop()
		a.awaitHost(t, 2, "left", inState(Left, 2))
		// A busy machine may miss a probe and then recover, which logs extra changes. Only consecutive
		// duplicates are errors.
		var last string
		for line := range strings.Lines(a.log.String()) {
			_, message, _ := strings.Cut(line, "msg=")
			if message == last {
				t.Errorf("a state was logged twice:\n%s", a.log)
			}
			last = message
		}
	})
}

// Hosts that are given the address of only one other host discover all hosts.
func TestHostsDiscoverEachOtherIndirectly(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{t: t, key: Key{1}}
		a, b, c := cl.start(1, 1), cl.start(2, 1), cl.start(3, 1)
		b.expect(1, a.addr)
		c.expect(1, a.addr)
		b.awaitHost(t, 3, "alive", inState(Alive, 1))
		c.awaitHost(t, 2, "alive", inState(Alive, 1))
	})
}

// Hosts of another cluster or with another key are ignored, whichever side initiates the join, and
// do not disturb gossip.
func TestStrangers(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{t: t, key: Key{1}}
		a := cl.start(1, 1)
		for name, edit := range map[string]func(*Config){
			"another cluster": func(c *Config) { c.Cluster = 8 },
			"another key":     func(c *Config) { c.Key = Key{2} },
		} {
			x := cl.start(9, 1, edit)
			x.expect(1, a.addr)
			a.SetExpected([]ExpectedHost{{UUID: uuid(9), Addrs: []string{x.addr}}})
			b := cl.start(2, 1)
			b.expect(1, a.addr)
			a.awaitHost(t, 2, "alive", inState(Alive, 1))
			if h := a.Host(uuid(9)); h.State != Unknown {
				t.Errorf("%s: the foreign host is seen as %+v", name, h)
			}
			if h := x.Host(uuid(1)); h.State != Unknown {
				t.Errorf("%s: the foreign host sees %+v", name, h)
			}
			b.stop()
			a.awaitHost(t, 2, "gone", inState(Left, 1))
		}
	})
}

// Garbage and idle connections on the gossip port do not block gossip, and use a bounded number of
// goroutines.
func TestGarbageTrafficIsBounded(t *testing.T) {
	cl := &cluster{t: t, key: Key{1}}
	a := cl.start(1, 1)
	junk := make([]byte, 4<<10)
	rand.Read(junk)
	udp, err := net.Dial("udp", a.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for i := range 1000 {
		if _, err := udp.Write(junk[i : i+1+i%3000]); err != nil {
			t.Fatal(err)
		}
	}
	before := runtime.NumGoroutine()
	for i := range 4 * maxStreams {
		c, err := net.Dial("tcp", a.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if i%2 == 0 {
			_, _ = c.Write(junk) // it may have been closed already
		}
	}
	// The goroutine of an evicted stream ends only once it is scheduled. The wait is too short for an idle stream to time out.
	for end := time.Now().Add(streamTimeout / 2); runtime.NumGoroutine() > before+2*maxStreams && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	if now := runtime.NumGoroutine(); now > before+2*maxStreams {
		t.Errorf("%d goroutines more, want at most one for each of %d streams", now-before, maxStreams)
	}
	b := cl.start(2, 1)
	b.expect(1, a.addr)
	a.awaitHost(t, 2, "alive", inState(Alive, 1))
	for _, x := range []*testHost{a, b} {
		if strings.Contains(x.log.String(), "level=ERROR") || strings.Contains(x.log.String(), "level=WARN") {
			t.Errorf("garbage was logged:\n%s", x.log)
		}
	}
}

// All goroutines exit soon after Run returns.
func TestRunLeaksNoGoroutines(t *testing.T) {
	before := runtime.NumGoroutine()
	cl := &cluster{t: t, key: Key{1}}
	a, b := cl.start(1, 1), cl.start(2, 1)
	a.expect(2, b.addr)
	a.awaitHost(t, 2, "alive", inState(Alive, 1))
	a.stop()
	b.stop()
	for end := time.Now().Add(wait.Limit); runtime.NumGoroutine() > before; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			stacks := make([]byte, 1<<20)
			t.Fatalf("%d goroutines, %d before:\n%s", runtime.NumGoroutine(), before, stacks[:runtime.Stack(stacks, true)])
		}
	}
}

func TestPortInUse(t *testing.T) {
	taken, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.udp.Close()
	addr := taken.tcp.Addr().String()
	for _, want := range []string{"gossipPort, TCP", "gossipPort, UDP"} {
		if _, err := Listen(addr); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "in use") {
			t.Errorf("%s: %v, want %q", addr, err, want)
		}
		_ = taken.tcp.Close() // leaves only the UDP port in use
	}
}

func TestKeys(t *testing.T) {
	derived := DeriveKey([32]byte{1})
	if derived == DeriveKey([32]byte{2}) || derived == (Key{1}) {
		t.Error("the derived key does not depend on the secret alone")
	}
	if derived.Fingerprint() == (Key{1}).Fingerprint() || derived.Fingerprint() != DeriveKey([32]byte{1}).Fingerprint() {
		t.Error("fingerprints must be equal for equal keys only")
	}
	if strings.Contains(derived.String(), derived.Fingerprint()) {
		t.Error("Key.String reveals the fingerprint")
	}
}

func TestConfigCheck(t *testing.T) {
	err := Config{EndPoint: "nowhere"}.Check()
	for _, want := range []string{"has not joined a cluster", `"nowhere" is not host:port`, "no key"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q in it", err, want)
		}
	}
}

func TestAddrsFor(t *testing.T) {
	for _, c := range []struct {
		endPoint   string
		heard, own uint16
		want       string
	}{
		{"db1:6030", 0, 6031, "db1:6031"},
		{"db1:6030", 0, 7000, "db1:6031 db1:7000"},
		{"db1:6030", 9, 7000, "db1:9"},
		{"[::1]:65535", 0, 7000, "[::1]:7000"},
		{"db1", 0, 7000, ""},
	} {
		if got := strings.Join(AddrsFor(c.endPoint, c.heard, c.own), " "); got != c.want {
			t.Errorf("%s: %q, want %q", c.endPoint, got, c.want)
		}
	}
}

// Changing the key while hosts gossip loses no host. A host that has only the old key is then
// ignored.
func TestUseKeys(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{t: t, key: Key{1}}
		a, b := cl.start(1, 1), cl.start(2, 1)
		a.expect(2, b.addr)
		a.awaitHost(t, 2, "alive", inState(Alive, 1))
		for _, keys := range [][]Key{{{2}, {1}}, {{2}}} {
			for _, r := range []*testHost{a, b} {
				if err := r.UseKeys(keys[0], keys[1:]...); err != nil {
					t.Fatal(err)
				}
			}
		}
		late, old := cl.start(3, 1, func(c *Config) { c.Key = Key{2} }), cl.start(4, 1)
		old.expect(1, a.addr)
		late.expect(1, a.addr)
		a.awaitHost(t, 3, "alive", inState(Alive, 1))
		b.awaitHost(t, 3, "alive", inState(Alive, 1))
		if h := a.Host(uuid(4)); h.State != Unknown {
			t.Errorf("a host with the old key is seen as %+v", h)
		}
		if h := a.Host(uuid(2)); h.State != Alive {
			t.Errorf("host 2 is seen as %+v", h)
		}
	})
}

// The names of the hosts have two addresses, and a firewall drops the one that they advertise.
func TestAdvertisedAddressIsFiltered(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{t: t, key: Key{1}, advertised: net.IPv4(127, 0, 0, 9)}
		a, b := cl.start(1, 1), cl.start(2, 1)
		a.expect(2, b.addr)
		b.expect(1, a.addr)

		// Without a route no probe arrives, so each host is found by a join and then declared silent, again and again.
		const probes = 10
		wait.Until(t, "the probes of both hosts arrive", func() bool { return a.packets.Load() > probes && b.packets.Load() > probes })
		a.awaitHost(t, 2, "alive", inState(Alive, 1))

		b.ports.Close()
		a.awaitHost(t, 2, "silent", inState(Silent, 1))
	})
}
