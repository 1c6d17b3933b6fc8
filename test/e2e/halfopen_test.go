package e2e

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// firewall is a TCP proxy in front of a process. After a call of blackhole, its existing
// connections carry no data, and neither end is notified.
type firewall struct {
	listener net.Listener
	target   string

	mu   sync.Mutex
	open []*firewallConn
}

// firewallConn is one connection through a firewall.
type firewallConn struct {
	ends       [2]net.Conn
	mu         sync.Mutex
	blackholed bool
}

// newFirewall listens on the address at and forwards connections to target.
func newFirewall(t *testing.T, at, target string) *firewall {
	t.Helper()
	l, err := net.Listen("tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	f := &firewall{listener: l, target: target}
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
		inner, err := net.Dial("tcp", f.target)
		if err != nil {
			outer.(*net.TCPConn).SetLinger(0) // a reset is the closest to "connection refused"
			outer.Close()
			continue
		}
		p := &firewallConn{ends: [2]net.Conn{outer, inner}}
		f.mu.Lock()
		f.open = append(f.open, p)
		f.mu.Unlock()
		go p.forward(outer, inner)
		go p.forward(inner, outer)
	}
}

// forward copies bytes in one direction and propagates the close.
func (p *firewallConn) forward(from, to net.Conn) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		p.mu.Lock()
		blackholed := p.blackholed
		p.mu.Unlock()
		switch {
		case blackholed && err == nil:
			continue
		case blackholed:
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
func (f *firewall) blackhole() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.open {
		p.mu.Lock()
		p.blackholed = true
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
	t.Parallel()
	arb := newArbitrator(t)
	outer := programs.LocalAddr(programs.FreePort(t))
	a := newHost(t, "", outer)
	b := newHost(t, a.Peer, outer)
	witness := newFirewall(t, outer, arb.Peer)
	hosts := []*firewall{behindFirewall(t, a, "127.0.0.4"), behindFirewall(t, b, "127.0.0.5")}
	blackholeHosts := func() {
		for _, w := range hosts {
			w.blackhole()
		}
	}
	arb.Start()
	awaitServing(t, a.Start())
	b.Start()
	c := dial(t, a, b)
	programs.Admit(t, a, b)
	await(t, "the second host has a replica of the metadata", func() bool { return columnHasOnly(t, c, "SHOW MNODES", "role", "master", "slave") })
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)

	witness.blackhole()
	blackholeHosts()
	insertRows(t, c, 0, 10)
	awaitInSync(t, c)

	blackholeHosts()
	a.StopWith(syscall.SIGKILL) // usually the master
	insertRows(t, c, 10, 20)
	a.Start()
	awaitInSync(t, c)
	checkSameDigests(t, c, a, b, 20)
}
