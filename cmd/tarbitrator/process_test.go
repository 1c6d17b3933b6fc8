package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

func TestMain(m *testing.M) {
	if os.Getenv("LISTEN_FDS") != "" { // a child process of a test does not need the built programs
		os.Exit(m.Run())
	}
	os.Exit(programs.Main(m, "../.."))
}

// runCommand runs tarbitrator with args and returns its exit code and output.
func runCommand(t *testing.T, args ...string) (int, string) {
	t.Helper()
	return programs.Run(t, "", "tarbitrator", args...)
}

// port returns the port of an arbitrator, for -p.
func port(p *programs.Process) string { return strings.TrimPrefix(p.Peer, "127.0.0.1:") }

// lookupUUID requests the identity of the arbitrator at an address, as a host does.
func lookupUUID(t *testing.T, at string) id.UUID {
	t.Helper()
	unauthenticated := peer.NewNet(peer.Config{Key: peer.Key{8: 7}}, peer.Identity{}, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithTimeout(t.Context(), wait.Limit)
	defer cancel()
	for ctx.Err() == nil {
		body, err := unauthenticated.CallAddr(ctx, at, peer.Secret{}, "cluster.lookup", []byte(`{"end_point":"a:6030"}`))
		if err != nil {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		_, rest, _ := strings.Cut(string(body), `"witness":"`)
		uuid, err := id.ParseUUID(rest[:32])
		if err != nil {
			t.Fatalf("lookup: %s: %v", body, err)
		}
		return uuid
	}
	t.Fatal("the arbitrator does not answer")
	return id.UUID{}
}

// requestVote enrols replica 3 of group 7, requests its vote, and reports whether it was granted.
func requestVote(t *testing.T, at string, from uint64, term uint64) bool {
	t.Helper()
	w := lookupUUID(t, at)
	answers, up := make(chan peer.Message, 10), make(chan struct{}, 10)
	host := peer.NewNet(peer.Config{
		Key: peer.Key{8: byte(from)}, Addr: "a:6030", Lineage: peer.Lineage{Start: peer.Start{Boot: 1, Nonce: from}}, // every call for a host presents the same start
		OnFrame: func(_ peer.Remote, _ peer.Class, msgs []peer.Message) {
			for _, m := range msgs {
				if m.Kind != peer.KindDiskResponse { // on a slow disk, it precedes a vote
					answers <- m
				}
			}
		},
		OnLink: func(_ peer.Remote, s peer.LinkState) {
			if s == peer.LinkUp {
				up <- struct{}{}
			}
		},
	}, peer.Identity{Cluster: 5, Host: id.Host(from), Secret: peer.Secret{5}}, slog.New(slog.DiscardHandler))
	host.SetPeers([]peer.Peer{{UUID: w, Addrs: []string{at}, Arbitrator: true}})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = host.Run(ctx, l)
	}()
	defer func() { cancel(); <-done }()
	answer := func(what string) peer.Message {
		select {
		case m := <-answers:
			return m
		case <-time.After(wait.Limit):
			t.Fatalf("no answer to %s", what)
			return peer.Message{}
		}
	}
	select {
	case <-up:
	case <-time.After(wait.Limit):
		t.Fatalf("no link: %+v", host.Links())
	}
	host.Send(w, peer.Beats, []peer.Message{{Kind: peer.KindEnroll, Group: 7, To: 3, Enroll: &peer.Enroll{Witness: w}}})
	if m := answer("enrolment"); m.Kind != peer.KindEnrolled {
		t.Fatalf("enrolment: %+v", m)
	}
	host.Send(w, peer.Beats, []peer.Message{{Kind: peer.KindRaft, Group: 7, From: id.Replica(from), To: 3, Raft: &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), From: &from, To: new(uint64(3)), Term: &term, Index: new(uint64(1)), LogTerm: new(uint64(1)),
	}}})
	m := answer("vote")
	return m.Kind == peer.KindRaft && !m.Raft.GetReject()
}

// A vote survives kill -9, and a regular shutdown is clean.
func TestVoteOutlivesKill(t *testing.T) {
	p := programs.NewArbitrator(t)
	p.SetFlag("--data-dir", filepath.Join(p.Dir, "deep", "votes"))
	p.Start()
	if !requestVote(t, p.Peer, 1, 2) {
		t.Fatal("the first vote of a term was refused")
	}
	if code, out := runCommand(t, "status", "-p", port(p)); code != 0 || !strings.Contains(out, "cluster 5: 1 replica,") || !strings.Contains(out, "a:6030") {
		t.Errorf("status: %d\n%s", code, out)
	}
	p.StopWith(syscall.SIGKILL)
	p.Start()
	if requestVote(t, p.Peer, 2, 2) {
		t.Error("a second vote was given in one term, after kill -9")
	}
	if !requestVote(t, p.Peer, 2, 3) {
		t.Error("a vote of the next term was refused")
	}
	p.Stop()
	for _, want := range []string{"records=1", "arbitrator stopped"} {
		if p.CountLog(want) != 1 {
			t.Errorf("the log has %q %d times, want 1", want, p.CountLog(want))
		}
	}
}

// TestExitCodesAndMessages checks that an unavailable resource or invalid argument is reported
// with its remedy and the right exit code.
func TestExitCodesAndMessages(t *testing.T) {
	p := programs.NewArbitrator(t).Start()
	lookupUUID(t, p.Peer)
	taken, dir := port(p), filepath.Join(p.Dir, "data")
	other := fmt.Sprint(programs.FreePort(t))
	file := filepath.Join(t.TempDir(), "a-file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name string
		args []string
		code int
		want string
	}{
		{"port in use", []string{"-p", taken, "--bind", "127.0.0.1", "--data-dir", t.TempDir()}, 1, "choose another --port"},
		{"directory in use", []string{"-p", other, "--data-dir", dir}, 1, "in use by another process"},
		{"no directory", []string{"-p", other, "--data-dir", filepath.Join(file, "x")}, 1, "data directory"},
		{"http in use", []string{"-p", other, "--http", "127.0.0.1:" + taken, "--data-dir", t.TempDir()}, 1, "choose another --http"},
		{"unknown flag", []string{"--nonsense"}, 2, "--help"},
		{"unknown command", []string{"frobnicate"}, 2, "frobnicate"},
		{"port out of range", []string{"-p", "65535"}, 2, "65534"},
		{"no port", []string{"-p", "0"}, 2, "want 1 to 65534"},
		{"status without an arbitrator", []string{"status", "-p", other}, 3, "cannot reach the arbitrator"},
		{"status argument", []string{"status", "x"}, 2, "takes no argument"},
		{"version", []string{"-V"}, 0, "tarbitrator "},
		{"help", []string{"--help"}, 0, "--data-dir"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if code, out := runCommand(t, tc.args...); code != tc.code || !strings.Contains(out, tc.want) {
				t.Errorf("exit code %d, want %d with %q:\n%s", code, tc.code, tc.want, out)
			}
		})
	}
}
