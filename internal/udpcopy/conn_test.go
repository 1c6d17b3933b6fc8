package udpcopy

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/golden"
)

var (
	testKey  = Key([]byte("conn id.0123456789abcdef"))
	testPeer = netip.MustParseAddrPort("127.0.0.1:1")
)

// stalledTCP is a connection that delivers nothing.
type stalledTCP struct {
	net.Conn
	remote net.Addr
}

func newStalledTCP(remote netip.AddrPort) stalledTCP {
	end, _ := net.Pipe()
	return stalledTCP{end, net.TCPAddrFromAddrPort(remote)}
}

func (s stalledTCP) RemoteAddr() net.Addr        { return s.remote }
func (s stalledTCP) Write(b []byte) (int, error) { return len(b), nil }

func TestCopiesOvertakeStalledTCP(t *testing.T) {
	l, err := Listen(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialler := Dialled(newStalledTCP(addrPort(l.socket.LocalAddr())), testKey)
	defer dialler.Close()
	acceptor := l.Accepted(newStalledTCP(testPeer), testKey)
	defer acceptor.Close()
	dialler.mu.copyUntil = time.Now().Add(time.Hour)
	want := bytes.Repeat([]byte("0123456"), 200) // two pieces
	for _, way := range []struct{ from, to *Conn }{{dialler, acceptor}, {acceptor, dialler}, {dialler, acceptor}} {
		if _, err := way.from.Write(want); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(want))
		if _, err := io.ReadFull(way.to, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("read %q, %v", got, err)
		}
	}
}

// Copies may be missing, repeated, reordered, early or late.
func TestStreamIsUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := rand.NewChaCha8([32]byte{})
		want, rnd := make([]byte, 20_000), rand.New(source)
		_, _ = source.Read(want) // it never fails
		near, far := net.Pipe()
		c := Dialled(near, testKey)
		go func() {
			defer far.Close()
			for sent := 0; sent < len(want); {
				from := min(max(0, sent-50+rnd.IntN(200)), len(want))
				to := min(from+rnd.IntN(80), len(want))
				c.receive(testKey.encodeDatagram(piece{uint64(from), want[from:to]}, false), testPeer)
				synctest.Wait()
				n, _ := far.Write(want[sent:min(sent+rnd.IntN(40), len(want))])
				sent += n
				synctest.Wait()
			}
		}()
		if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the stream has changed: read %d of %d bytes, %v", len(got), len(want), err)
		}
	})
}

func TestRepliesGoOnlyToThePeer(t *testing.T) {
	c := new(Listener).Accepted(newStalledTCP(testPeer), testKey)
	first, second := piece{0, []byte("a")}, piece{1, []byte("b")}
	otherPort := netip.AddrPortFrom(testPeer.Addr(), 2)
	c.receive(testKey.encodeDatagram(first, true), testPeer)
	for _, attack := range []struct {
		name     string
		datagram []byte
		from     netip.AddrPort
	}{
		{"replayed", testKey.encodeDatagram(first, true), otherPort},
		{"reflected", testKey.encodeDatagram(second, false), otherPort},
		{"wrong key", new(Key).encodeDatagram(second, true), otherPort},
		{"forged source", testKey.encodeDatagram(second, true), netip.MustParseAddrPort("192.0.2.1:1")},
	} {
		if c.receive(attack.datagram, attack.from); c.mu.replyTo != testPeer {
			t.Fatalf("%s: replies go to %v", attack.name, c.mu.replyTo)
		}
	}
}

func TestLimits(t *testing.T) {
	c, now := Dialled(newStalledTCP(testPeer), testKey), time.Now()
	defer c.Close()
	if c.shouldCopy(now) {
		t.Error("a connection without loss sends copies")
	}
	for offset := range uint64(2 * maxEarly) {
		c.receive(testKey.encodeDatagram(piece{offset, []byte("a")}, false), testPeer)
	}
	if len(c.mu.early) != maxEarly {
		t.Errorf("%d pieces are kept, want %d", len(c.mu.early), maxEarly)
	}
	if c.sendCopies(now, make([]byte, 1<<20)); c.budget.Debt(now) > 2*maxBurst {
		t.Errorf("one write used the budget of %v", c.budget.Debt(now))
	}
}

func TestDatagramFormat(t *testing.T) {
	p := piece{258, []byte("data")}
	golden.CheckFormat(t, "datagram.txt", fmt.Appendf(nil, "dialler %x\nacceptor %x\n", testKey.encodeDatagram(p, true), testKey.encodeDatagram(p, false)))
}

func FuzzDecodeDatagram(f *testing.F) {
	valid := testKey.encodeDatagram(piece{258, []byte("data")}, true)
	f.Add(valid)
	f.Add(valid[:headerBytes])
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, ok := testKey.decodeDatagram(b, true); ok != bytes.Equal(b, valid) {
			t.Errorf("%x: accepted is %v", b, ok)
		}
	})
}
