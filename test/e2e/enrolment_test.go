package e2e

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// enrolImpostor enrols a cluster with an arbitrary ID and end point, as any peer can at an
// arbitrator without an enrolment key. It disconnects before it returns.
func enrolImpostor(t *testing.T, arb *process, c id.Cluster, endPoint string) {
	t.Helper()
	witness := id.UUID{}
	await(t, "the arbitrator serves", func() bool {
		st, err := arb.ArbitratorStatus()
		if err == nil {
			witness, err = id.ParseUUID(st.Identity)
		}
		return err == nil
	})
	enrolled := make(chan struct{}, 16)
	n := peer.NewNet(peer.Config{Key: peer.NewKey(), Addr: endPoint, OnFrame: func(_ peer.Remote, _ peer.Class, msgs []peer.Message) {
		if len(msgs) > 0 && msgs[0].Kind == peer.KindEnrolled {
			enrolled <- struct{}{}
		}
	}}, peer.Identity{Cluster: c, Host: 1, Secret: peer.Secret{66}}, slog.New(slog.DiscardHandler))
	n.SetPeers([]peer.Peer{{UUID: witness, Addrs: []string{arb.Peer}, Arbitrator: true}})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = n.Run(ctx, l)
	}()
	await(t, "the impostor has enrolled", func() bool {
		n.Send(witness, peer.Beats, []peer.Message{{Kind: peer.KindEnroll, Group: 1, To: 3, Enroll: &peer.Enroll{Witness: witness}}})
		return len(enrolled) > 0
	})
	cancel()
	<-ended
}

// TestEnrolmentKey checks that an arbitrator with an enrolment key serves only hosts that have the
// key, and that a host without the key logs the remedy.
func TestEnrolmentKey(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "enrol.key")
	if code, out := programs.Run(t, "", "tarbitrator", "key", key); code != 0 || !strings.Contains(out, "--enrol-key "+key) {
		t.Fatalf("exit code %d\n%s", code, out)
	}
	arb := newArbitrator(t)
	arb.Args = append(arb.Args, "--enrol-key", key)
	arb.Start()
	a := newHost(t, "", arb.Peer).Start()
	await(t, "the host logs that the key is missing", func() bool { return a.CountLog("requires an enrolment key") > 0 })
	a.StopWith(syscall.SIGTERM)
	a.Configure("enrolKey " + key)
	a.Start()
	b := newHost(t, a.Peer, arb.Peer, "enrolKey "+key).Start()
	c := joinHosts(t, a, b)
	if got := activeAlarms(t, c); strings.Contains(got, "ARBITRATOR") {
		t.Error(got)
	}
	// The key that the cluster stores overrides the file, also for tnode doctor.
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	_, printed := programs.Run(t, "", "tarbitrator", "key", key, "--http", arb.HTTP, "--data-dir", filepath.Join(arb.Dir, "data"))
	if err := os.WriteFile(key, []byte(strings.Repeat("ab", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	awaitDoctor := func(want string) {
		t.Helper()
		programs.AwaitSeen(t, "tnode doctor prints "+want, func() (bool, string) {
			_, out := runTnode(t, "doctor", "-c", b.Conf)
			return strings.Contains(out, want), out
		})
	}
	awaitDoctor("has a different")
	mustRun(t, strings.Split(printed, "'")[1], "settings", "-c", a.Conf, "arbitratorKey", "-")
	awaitDoctor(arb.Peer + " is reachable")
	st, err := arb.ArbitratorStatus()
	if err != nil || st.Open || len(st.Clusters) != 1 {
		t.Errorf("%v, %+v", err, st)
	}
}

// TestClusterNumberTaken lets an impostor enrol this cluster's ID first. The cluster must show the
// arbitrator as offline, and must recover once the arbitrator is wiped and accepted.
func TestClusterNumberTaken(t *testing.T) {
	t.Parallel()
	arb := testhost.NewArbitrator(t).Start()
	a := testhost.NewHost(t, "", arb.Peer).Start()
	awaitServing(t, a)
	c := dial(t, a)
	number, err := strconv.ParseUint(column(t, query(t, c, "SHOW CLUSTER"), "id")[0], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	enrolImpostor(t, arb, id.Cluster(number), "10.0.0.1:6030")
	b := testhost.NewHost(t, a.Peer, arb.Peer).Start()
	programs.Admit(t, a, b)
	await(t, "ARBITRATOR_REFUSES is raised", func() bool { return strings.Contains(activeAlarms(t, c), "ARBITRATOR_REFUSES arbitrator") })
	rows := query(t, c, "SHOW DNODES")
	if status, why := column(t, rows, "status"), column(t, rows, "offline reason"); status[len(status)-1] != "offline" || !strings.Contains(why[len(why)-1], "different secret") {
		t.Errorf("the arbitrator is %q, %q", status, why)
	}
	arb.Stop()
	wipe(t, arb)
	arb.Start()
	programs.TrustArbitrator(t, c, arb)
	joined := func() bool {
		return columnHasOnly(t, c, "SHOW DNODES", "status", "ready") && !strings.Contains(activeAlarms(t, c), "ARBITRATOR")
	}
	await(t, "all vote", joined)
}

// TestFalseEndPoint lets an impostor enrol a cluster with this host's end point. The host must not
// join that cluster. It logs the claim and leaves the decision to the operator.
func TestFalseEndPoint(t *testing.T) {
	t.Parallel()
	arb := newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer)
	enrolImpostor(t, arb, 66, a.Peer)
	a.Start()
	await(t, "the host logs the claim", func() bool { return a.CountLog("is dnode 1 of cluster 66") > 0 && a.CountLog("--new-cluster") > 0 })
	a.StopWith(syscall.SIGTERM)
	a.Args = append(a.Args, "--new-cluster")
	a.Start()
	awaitServing(t, a)
	if got := column(t, query(t, dial(t, a), "SHOW CLUSTER"), "id")[0]; got == "66" {
		t.Error("it has joined the impostor's cluster")
	}
}
