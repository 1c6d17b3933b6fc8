package connlimit

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

// conn is a connection from an address.
type conn struct {
	net.Conn
	from string
}

func (c conn) RemoteAddr() net.Addr {
	at, _ := net.ResolveTCPAddr("tcp", c.from)
	return at
}

// Each case fills a Limiter with connections, named by their addresses. The suffix "w" marks a
// connection as busy, and a digit is the rank that it waits with. The case then admits one more
// connection and checks which one is evicted.
func TestEviction(t *testing.T) {
	for _, c := range []struct{ name, there, incoming, evicted string }{
		{"address with the most connections", "a b b", "c", "b0"},
		{"same address as the new connection", "a b b", "b", "b0"},
		{"busy connections are kept", "a bw bw", "c", "a0"},
		{"the lowest rank", "b2 b1 b2", "c", "b1"},
		{"lowest rank among equal addresses", "a1 b", "c", "b0"},
		{"longest wait", "a b c", "d", "a0"},
		{"all busy", "aw bw bw", "c", ""},
		{"an IPv6 network is one address", "a v6/1 v6/2", "c", "v6/10"},
	} {
		t.Run(c.name, func(t *testing.T) {
			admitted := strings.Fields(c.there)
			limiter := New(len(admitted))
			names := map[net.Conn]string{}
			for _, s := range admitted {
				addr := strings.TrimRight(s, "w")
				rank := 0
				if s[0] != 'v' {
					addr = s[:1]
					if len(s) > 1 && s[1] != 'w' {
						rank = int(s[1] - '0')
					}
				}
				nc := &conn{from: address(addr)}
				names[nc] = addr + string(rune('0'+rank))
				slot, evicted := limiter.Admit(nc)
				if slot == nil || evicted != nil {
					t.Fatalf("%s: limit reached too early", s)
				}
				if strings.HasSuffix(s, "w") {
					slot.MarkBusy()
				} else if rank > 0 {
					slot.MarkWaiting(rank)
				}
			}
			slot, evicted := limiter.Admit(&conn{from: address(c.incoming)})
			if got := names[evicted]; got != c.evicted || (slot != nil) != (c.evicted != "") {
				t.Errorf("evicted %q, want %q", got, c.evicted)
			}
			if limiter.Len() != len(admitted) {
				t.Errorf("%d connections, want %d", limiter.Len(), len(admitted))
			}
		})
	}
}

func address(name string) string {
	if host, ok := strings.CutPrefix(name, "v6/"); ok {
		return "[2001:db8::" + host + "]:1"
	}
	return fmt.Sprintf("10.0.0.%d:1", name[0])
}

// The counts and the eviction order agree after any sequence of calls.
func TestInvariants(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	const limit = 20
	l := New(limit)
	admitted := map[net.Conn]*Slot{}
	var busy int
	for range 100_000 {
		var picked *Slot
		for _, picked = range admitted {
			break
		}
		switch act := r.IntN(8); {
		case act < 3:
			nc := &conn{from: address(string(rune('a' + r.IntN(5))))}
			slot, evicted := l.Admit(nc)
			if evicted != nil {
				if admitted[evicted].waiting != nil || admitted[evicted].source != nil {
					t.Fatal("an evicted connection still has a slot")
				}
				delete(admitted, evicted)
			}
			if slot == nil && busy < limit {
				t.Fatal("connection rejected although another one is waiting")
			}
			if slot != nil {
				admitted[nc] = slot
			}
		case picked == nil:
		case act == 3:
			picked.Release()
			delete(admitted, picked.conn)
		case act == 4:
			picked.MarkWaiting(r.IntN(Ranks))
		case act == 5:
			if wasBusy := picked.waiting == nil; picked.MarkWaitingIfBusy(0) != wasBusy {
				t.Fatal("Pause did not report whether the connection was busy")
			}
		default:
			picked.MarkBusy()
		}
		busy = 0
		for _, slot := range admitted {
			if slot.waiting == nil {
				busy++
			}
		}
		waiting := 0
		for i, src := range l.eviction {
			waiting += src.waitingSum
			if src.heapIndex != i || i > 0 && l.eviction.Less(i, (i-1)/2) {
				t.Fatal("eviction heap is out of order")
			}
		}
		if l.Len() != len(admitted) || waiting != len(admitted)-busy || len(admitted) > limit {
			t.Fatalf("limiter counts %d of %d connections as waiting, want %d of %d", waiting, l.Len(), len(admitted)-busy, len(admitted))
		}
	}
}
