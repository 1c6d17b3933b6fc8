package gossip

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A host that starts before its name server waits for its own name to resolve, logs that once, and
// logs again when it has an address.
func TestWaitsForOwnNameToResolve(t *testing.T) {
	ports, err := Listen(":0")
	if err != nil {
		t.Fatal(err)
	}
	defer ports.Close()
	log := &syncBuffer{}
	g, err := New(Config{Cluster: 7, UUID: uuid(1), Dnode: 1, EndPoint: "a.example.com:6030", Key: Key{1}, Changed: func() {}},
		ports, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	lookups, want := 0, netip.MustParseAddr("192.0.2.1")
	g.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		if lookups++; lookups <= 5 {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{want}, nil
	}
	synctest.Test(t, func(t *testing.T) {
		at := g.awaitAddress(t.Context())
		if at.Addr() != want || at.Port() != ports.Addr().Port() {
			t.Errorf("got %v, want %v with the gossip port", at, want)
		}
	})
	if got := strings.Count(log.String(), "name does not resolve"); got != 1 {
		t.Errorf("logged the delay %d times, want once:\n%s", got, log)
	}
	if !strings.Contains(log.String(), "gossip starting") {
		t.Errorf("the start of gossip was not logged:\n%s", log)
	}

	lookups = -1_000_000
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), lookupTimeout*10)
		defer cancel()
		if at := g.awaitAddress(ctx); at.IsValid() {
			t.Errorf("cancelled while waiting: got %v, want no address", at)
		}
	})
}

// route is a connection that has only a local address.
type route struct {
	net.Conn
	source string
}

func (r route) LocalAddr() net.Addr { return &net.UDPAddr{IP: net.ParseIP(r.source)} }
func (route) Close() error          { return nil }

// Debian's hosts file maps a machine's own name to 127.0.1.1, at which other hosts would reach themselves.
func TestOwnNameResolvesToLoopback(t *testing.T) {
	ports, err := Listen(":0")
	if err != nil {
		t.Fatal(err)
	}
	defer ports.Close()
	sources := map[string]string{"remote:6031": "192.0.2.1", "local:6031": "127.0.0.1"}
	for _, c := range []struct{ name, others, want string }{
		{"a.example.com", "remote:6031", "192.0.2.1"},
		{"a.example.com", "unknown:6031 local:6031 remote:6031 local:6031", "192.0.2.1"},
		{"a.example.com", "local:6031", "127.0.0.1"},
		{"a.example.com", "unknown:6031", "invalid IP"},
		{"a.example.com", "", "invalid IP"},
		{"localhost", "remote:6031", "127.0.1.1"},
		{"127.0.1.1", "remote:6031", "127.0.1.1"},
	} {
		log := &syncBuffer{}
		g, err := New(Config{Cluster: 7, UUID: uuid(1), Dnode: 1, EndPoint: c.name + ":6030", Key: Key{1}}, ports, slog.New(slog.NewTextHandler(log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		g.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
		}
		g.dial = func(_ context.Context, _, address string) (net.Conn, error) {
			if sources[address] == "" {
				return nil, errors.New("no such host")
			}
			return route{source: sources[address]}, nil
		}
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			time.AfterFunc(time.Minute, func() { g.SetExpected([]ExpectedHost{{Addrs: strings.Fields(c.others)}}) })
			if got := g.awaitAddress(ctx).Addr().String(); got != c.want || log.String() != "" {
				t.Errorf("%s with %q: got %s, want %s and an empty log: %s", c.name, c.others, got, c.want, log)
			}
		})
	}
}
