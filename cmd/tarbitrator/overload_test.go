package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// fakeHost is a member of a simulated cluster.
type fakeHost struct {
	*peer.Net
	arbitratorID id.UUID
	responses    chan peer.Message
	up           chan struct{}
}

// connectHost connects a host of a simulated cluster to the arbitrator at an address.
func connectHost(t *testing.T, at string, w id.UUID, c id.Cluster, key peer.Secret) *fakeHost {
	t.Helper()
	h := &fakeHost{arbitratorID: w, responses: make(chan peer.Message, 4096), up: make(chan struct{}, 10)}
	h.Net = peer.NewNet(peer.Config{
		Key: peer.Key{8: byte(c), byte(c >> 8), 1}, Addr: fmt.Sprintf("10.0.0.%d:6030", c%250), Lineage: peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 1}},
		OnFrame: func(_ peer.Remote, _ peer.Class, msgs []peer.Message) {
			for _, m := range msgs {
				if m.Kind != peer.KindDiskResponse { // on a slow disk, it precedes a vote
					h.responses <- m
				}
			}
		},
		OnLink: func(_ peer.Remote, s peer.LinkState) {
			if s == peer.LinkUp {
				h.up <- struct{}{}
			}
		},
	}, peer.Identity{Cluster: c, Host: 1, Secret: peer.Secret{byte(c), 1}}, slog.New(slog.DiscardHandler))
	h.SetPeers([]peer.Peer{{UUID: w, Addrs: []string{at}, Arbitrator: true, AdmissionKey: key}})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = h.Run(ctx, l)
	}()
	t.Cleanup(func() { cancel(); <-done })
	select {
	case <-h.up:
	case <-time.After(wait.Limit):
		t.Fatalf("cluster %d: no link: %+v", c, h.Links())
	}
	return h
}

// sendForGroups sends one message for each of n groups, starting at first, and returns the number
// that were rejected.
func (h *fakeHost) sendForGroups(t *testing.T, kind peer.Kind, first, n int) (refused int) {
	t.Helper()
	const frame = 1000
	for at := first; at < first+n; at += frame {
		msgs := make([]peer.Message, 0, frame)
		for g := at; g < min(at+frame, first+n); g++ {
			msgs = append(msgs, peer.Message{Kind: kind, Group: id.Group(g), To: 3, Enroll: &peer.Enroll{Witness: h.arbitratorID}})
		}
		h.Send(h.arbitratorID, peer.Beats, msgs)
		for range msgs {
			select {
			case m := <-h.responses:
				if m.Refusal != 0 {
					refused++
				}
			case <-time.After(wait.Limit):
				t.Fatal("no answer")
			}
		}
	}
	return refused
}

// startKeyed starts an arbitrator that serves every cluster with the returned key.
func startKeyed(t *testing.T) (*programs.Process, peer.Secret) {
	t.Helper()
	p := programs.NewArbitrator(t)
	key, err := keyfile.Read(p.RequireKey(""))
	if err != nil {
		t.Fatal(err)
	}
	return p.Start(), key
}

// residentMiB returns the resident memory of a process.
func residentMiB(t *testing.T, p *programs.Process) uint64 {
	t.Helper()
	bytes, _, err := rig.Memory(p.Cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	return bytes >> 20
}

func counts(t *testing.T, p *programs.Process) any {
	t.Helper()
	st, err := p.ArbitratorStatus()
	if err != nil {
		t.Fatal(err)
	}
	return st.Counts
}

// maxResidentMiB is the memory that an arbitrator may use under any load.
const maxResidentMiB = 128

// Untrusted clusters create as many records as they can. Existing and new clusters must still get
// their share, and memory must stay bounded, also after a restart.
func TestUntrustedClustersCannotExhaustCapacity(t *testing.T) {
	sample.SkipBulk(t)
	p, key := startKeyed(t)
	w := p.Fingerprint()
	honest := connectHost(t, p.Peer, w, 1, key)
	if n := honest.sendForGroups(t, peer.KindEnroll, 1, 10); n > 0 {
		t.Fatalf("%d of the first records were refused", n)
	}
	for c := range id.Cluster(25) {
		attacker := connectHost(t, p.Peer, w, 100+c, key)
		attacker.sendForGroups(t, peer.KindRetire, 1, 30000)
		attacker.sendForGroups(t, peer.KindEnroll, 30001, 30000)
	}
	if n := honest.sendForGroups(t, peer.KindEnroll, 11, 8); n > 0 {
		t.Errorf("%d records within an existing cluster's share were rejected", n)
	}
	if n := connectHost(t, p.Peer, w, 2, key).sendForGroups(t, peer.KindEnroll, 1, 18); n > 0 {
		t.Errorf("%d records within a new cluster's share were rejected", n)
	}
	if mib := residentMiB(t, p); mib > maxResidentMiB {
		t.Errorf("the arbitrator uses %d MiB", mib)
	} else {
		t.Logf("%d MiB, %+v", mib, counts(t, p))
	}
	if _, out := runCommand(t, "status", "-p", port(p)); !strings.Contains(out, "ARBITRATOR_REFUSES") {
		t.Errorf("status does not report ARBITRATOR_REFUSES:\n%s", out)
	}
	p.StopWith(syscall.SIGKILL)
	p.Start()
	p.Fingerprint()
	if mib := residentMiB(t, p); mib > maxResidentMiB {
		t.Errorf("after a restart the arbitrator uses %d MiB", mib)
	} else {
		t.Logf("started again: %d MiB, %+v", mib, counts(t, p))
	}
}

// Memory must stay bounded when many untrusted clusters send requests as fast as they can.
func TestFloodIsBounded(t *testing.T) {
	sample.SkipBulk(t)
	p, key := startKeyed(t)
	w := p.Fingerprint()
	done := make(chan struct{})
	t.Cleanup(func() { close(done) }) // runs after the cleanups of the hosts
	var all []*fakeHost
	for c := range id.Cluster(100) {
		h := connectHost(t, p.Peer, w, 1000+c, key)
		go func() {
			for {
				select {
				case <-h.responses:
				case <-done:
					return
				}
			}
		}()
		all = append(all, h)
	}
	votes := make([]peer.Message, 1000)
	for i := range votes {
		votes[i] = peer.Message{Kind: peer.KindRaft, Group: id.Group(i + 1), From: 1, To: 3, Raft: &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: new(uint64(1)), To: new(uint64(3)), Term: new(uint64(2)), Index: new(uint64(1)), LogTerm: new(uint64(1)),
		}}
	}
	peak := uint64(0)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); {
		for _, h := range all {
			h.Send(w, peer.Beats, votes)
		}
		peak = max(peak, residentMiB(t, p))
	}
	if peak > maxResidentMiB {
		t.Errorf("the arbitrator used %d MiB", peak)
	} else {
		t.Logf("%d MiB at most", peak)
	}
}

// halfSender never sends the last byte of a large write, and keeps its connection open.
type halfSender struct {
	net.Conn
	stalled func()
}

func (c halfSender) Write(b []byte) (int, error) {
	if len(b) < 1000 {
		return c.Conn.Write(b)
	}
	defer c.stalled()
	_, err := c.Conn.Write(b[:len(b)-1])
	return len(b), err
}

func (halfSender) Close() error { return nil }

// stallConnection opens a connection that stops early. The kind selects where: before or within its hello, within
// the largest call of an unauthenticated peer, or within a larger one.
func stallConnection(t *testing.T, at string, kind int) {
	nc, err := net.Dial("tcp", at)
	if err != nil {
		t.Error(err)
		return
	}
	t.Cleanup(func() { nc.Close() })
	if kind < 2 {
		_, _ = nc.Write([]byte("TARB")[:4*kind]) // the arbitrator may have closed it
		return
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	context.AfterFunc(ctx, func() { _ = nc.SetReadDeadline(time.Now()) }) // ends the caller's reader
	dial := func(context.Context, string) (net.Conn, error) { return halfSender{nc, cancel}, nil }
	caller := peer.NewNet(peer.Config{Key: peer.NewKey(), Dial: dial}, peer.Identity{}, slog.New(slog.DiscardHandler))
	_, _ = caller.CallAddr(ctx, at, peer.Secret{}, "cluster.lookup", make([]byte, []int{16 << 10, 64 << 10}[kind-2])) // it never completes
}

// Unauthenticated connections neither exceed the documented memory, nor delay the votes of the enrolled cluster.
func TestUnauthenticatedFlood(t *testing.T) {
	sample.SkipBulk(t)
	const connections, diallers, promisedBytes = 4000, 4, 32_000_000
	p := programs.NewArbitrator(t).Start()
	h := connectHost(t, p.Peer, p.Fingerprint(), 1, peer.Secret{})
	h.sendForGroups(t, peer.KindEnroll, 1, 1)
	var flood sync.WaitGroup
	for range diallers {
		flood.Go(func() {
			for i := range connections / diallers {
				stallConnection(t, p.Peer, i%4)
			}
		})
	}
	done := make(chan struct{})
	go func() { flood.Wait(); close(done) }()
	defer flood.Wait()

	var slowest time.Duration
	var peak uint64
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for term, flooding := uint64(2), true; flooding; term++ {
		select {
		case <-done:
			flooding = false
		case <-poll.C:
		}
		began := time.Now()
		h.Send(h.arbitratorID, peer.Beats, []peer.Message{{Kind: peer.KindRaft, Group: 1, From: 1, To: 3, Raft: &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: new(uint64(1)), To: new(uint64(3)), Term: new(term), Index: new(uint64(1)), LogTerm: new(uint64(1)),
		}}})
		select {
		case <-h.responses:
		case <-time.After(wait.Limit):
			t.Fatalf("no vote in term %d", term)
		}
		slowest, peak = max(slowest, time.Since(began)), max(peak, residentMiB(t, p))
	}
	t.Logf("%d MiB at most; the slowest vote took %v", peak, slowest)
	if (peak+1)<<20 > promisedBytes || slowest > time.Second {
		t.Error("want less than 32 MB, and at most a second")
	}
}
