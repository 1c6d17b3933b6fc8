package e2e

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// firewall is a TCP proxy in front of a process. After a call of blackhole, its existing
// connections carry no data, and neither end is notified.
type firewall struct {
	listener net.Listener
	behind   string

	mu   sync.Mutex
	open []*passage
}

// firewallConn is one connection through a firewall.
type passage struct {
	ends      [2]net.Conn
	mu        sync.Mutex
	forgotten bool
}

// newFirewall listens on the address at and forwards connections to target.
func newFirewall(t *testing.T, at, behind string) *firewall {
	t.Helper()
	l, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	f := &firewall{listener: l, behind: behind}
	go f.run()
	t.Cleanup(func() {
		l.Close()
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, p := range f.open {
			p.ends[0].Close()
			p.ends[1].Close()
		}
	})
	return f
}

func (f *firewall) run() {
	for {
		outer, err := f.listener.Accept()
		if err != nil {
			return
		}
		inner, err := net.Dial("tcp", f.behind)
		if err != nil {
			outer.(*net.TCPConn).SetLinger(0) // a reset is the closest to "connection refused"
			outer.Close()
			continue
		}
		p := &passage{ends: [2]net.Conn{outer, inner}}
		f.mu.Lock()
		f.open = append(f.open, p)
		f.mu.Unlock()
		go p.carry(outer, inner)
		go p.carry(inner, outer)
	}
}

// forward copies bytes in one direction and propagates the close.
func (p *passage) carry(from, to net.Conn) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		p.mu.Lock()
		forgotten := p.forgotten
		p.mu.Unlock()
		switch {
		case forgotten && err == nil:
			continue
		case forgotten:
			return // the other end is not notified
		case err != nil:
			if !errors.Is(err, io.EOF) {
				to.(*net.TCPConn).SetLinger(0)
			}
			from.Close()
			to.Close()
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			from.Close()
			return
		}
	}
}

// blackhole silently drops all traffic on the existing connections. New connections still work.
func (f *firewall) forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.open {
		p.mu.Lock()
		p.forgotten = true
		p.mu.Unlock()
	}
}

// behindFirewall puts a data host that has not been started yet behind a firewall.
func behindFirewall(t *testing.T, h *process, address string) *firewall {
	t.Helper()
	h.Configure("bind " + address)
	h.HTTP = strings.Replace(h.HTTP, "127.0.0.1", address, 1)
	return newFirewall(t, h.Peer, strings.Replace(h.Peer, "127.0.0.1", address, 1))
}

// TestHalfOpenConnections breaks connections without notifying either end, as a firewall restart
// does. It then also kills a host, whose peers get no reset, and restarts it. All processes must
// detect the silence and reconnect, and no acknowledged row may be lost.
func TestHalfOpenConnections(t *testing.T) {
	takesLong(t)
	arb := newArbitrator(t)
	outer := programs.Local(programs.FreePort(t))
	a := newHost(t, "", outer)
	b := newHost(t, a.Peer, outer)
	witness := newFirewall(t, outer, arb.Peer)
	hosts := []*firewall{behindFirewall(t, a, "127.0.0.4"), behindFirewall(t, b, "127.0.0.5")}
	forget := func() {
		for _, w := range hosts {
			w.forget()
		}
	}
	arb.Start()
	serving(t, a.Start())
	b.Start()
	c := dial(t, a, b)
	query(t, c, "CREATE DNODE '"+b.Peer+"'")
	await(t, "the second host has a replica of the metadata", func() bool { return only(t, c, "SHOW MNODES", "role", "master", "slave") })
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	whole(t, c)

	witness.forget()
	forget()
	put(t, c, 0, 10)
	whole(t, c)

	forget()
	a.End(syscall.SIGKILL) // usually the master
	put(t, c, 10, 20)
	a.Start()
	whole(t, c)
	sameDigests(t, c, a, b, 20)
}
