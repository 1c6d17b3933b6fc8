package gossip

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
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
