package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func replaceArbitrator(t *testing.T, p *programs.Process) {
	t.Helper()
	p.Stop()
	wipe(t, p)
	p.Start()
}

// awaitTrustAdvice waits for an alarm that shows the fingerprint of p, and returns the statement that it advises.
func awaitTrustAdvice(t *testing.T, c *client.Client, p *programs.Process) string {
	t.Helper()
	fingerprint := p.Fingerprint().String()
	awaitCell(t, c, "SHOW ALARMS", "description", fingerprint)
	awaitCell(t, c, "SHOW ALARMS", "action", "tarbitrator status", fingerprint)
	actions := strings.Join(programs.Column(t, query(t, c, "SHOW ALARMS"), "action"), "\n")
	return regexp.MustCompile(`tnode sql -s "(.*?)"`).FindStringSubmatch(actions)[1]
}

func checkServesNoCluster(t *testing.T, p *programs.Process) {
	t.Helper()
	if st, err := p.ArbitratorStatus(); err != nil || len(st.Clusters) > 0 {
		t.Fatalf("the unknown arbitrator serves %+v, %v", st.Clusters, err)
	}
}

func awaitVotes(t *testing.T, p *programs.Process, groups int) {
	t.Helper()
	await(t, "the arbitrator votes in all groups", func() bool {
		st, err := p.ArbitratorStatus()
		return err == nil && len(st.Clusters) == 1 && st.Clusters[0].Replicas == groups
	})
}

func checkFails(t *testing.T, c *client.Client, statement, want string) {
	t.Helper()
	if _, err := c.Exec(t.Context(), statement); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want an error with %q", statement, err, want)
	}
}

// TestUnknownArbitratorGetsNoVote puts an empty arbitrator at the address of the enrolled one.
func TestUnknownArbitratorGetsNoVote(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		enrolled := arb.Fingerprint().String()
		replaceArbitrator(t, arb)
		accept := awaitTrustAdvice(t, c, arb)
		checkFails(t, c, "ALTER CLUSTER TRUST ARBITRATOR '"+enrolled+"'", "has another fingerprint")
		checkFails(t, c, "ALTER CLUSTER TRUST ARBITRATOR '"+strings.Repeat("0", 32)+"'", "invalid fingerprint")
		checkFails(t, c, "ALTER CLUSTER TRUST ARBITRATOR 'w'", "invalid fingerprint")
		programs.Query(t, c, "ALTER CLUSTER SET arbitrator '"+arb.Peer+"'") // the address alone accepts nothing

		b.Stop()
		onA := dial(t, a)
		await(t, "no group has a leader", func() bool { return programs.ColumnHasOnly(t, onA, "SHOW CLUSTER ALIVE", "status", "0") })
		checkServesNoCluster(t, arb)

		b.Start()
		query(t, c, accept)
		awaitVotes(t, arb, 3)
		programs.AwaitIdle(t, c)
		b.Stop()
		programs.InsertRows(t, onA, 0, 5)
	})
}

func TestUnknownSpareGetsNoVote(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, _, _, c := testhost.Pair(t)
		spare := testhost.NewArbitrator(t).Start()
		query(t, c, "ALTER CLUSTER SET arbitrator '"+arb.Peer+","+spare.Peer+"'")
		bothReady := func() bool {
			return strings.Join(programs.Column(t, query(t, c, "SHOW ARBITRATORS"), "status"), " ") == "ready ready"
		}
		await(t, "the spare is ready", bothReady)
		replaceArbitrator(t, spare)
		accept := awaitTrustAdvice(t, c, spare)
		checkServesNoCluster(t, spare)
		query(t, c, accept)
		await(t, "the new spare is ready", bothReady)
		if got := programs.Column(t, query(t, c, "SHOW ARBITRATORS"), "end_point"); got[0] != arb.Peer {
			t.Errorf("the arbitrators are %q, want %s to stay active", got, arb.Peer)
		}
	})
}

// TestKeyedArbitratorIsAccepted gives running hosts the key of a new arbitrator. Later replacements need no command.
func TestKeyedArbitratorIsAccepted(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, _, c := testhost.PairWithTable(t)
		key, err := os.ReadFile(arb.RequireKey(""))
		if err != nil {
			t.Fatal(err)
		}
		replaceArbitrator(t, arb)
		root := testhost.DialSocket(t, a)
		if err := root.SetSetting(t.Context(), "arbitratorKey", "/etc/tnode/enrol.key"); err == nil {
			t.Error("a path was accepted as the key")
		}
		if err := root.SetSetting(t.Context(), "arbitratorKey", strings.TrimSpace(string(key))); err != nil {
			t.Fatal(err)
		}
		awaitVotes(t, arb, 3)
		programs.AwaitIdle(t, c)
		replaceArbitrator(t, arb)
		awaitVotes(t, arb, 3)
	})
}

// copyArbitrator restarts p, and returns a function that puts its directory back to the state before that. connected
// must wait until the hosts have met the new process. They then know the copy to be stale.
func copyArbitrator(t *testing.T, p *programs.Process, connected func()) (revert func()) {
	t.Helper()
	data, kept := filepath.Join(p.Dir, "data"), t.TempDir()
	p.Stop()
	if err := os.CopyFS(kept, os.DirFS(data)); err != nil {
		t.Fatal(err)
	}
	p.Start()
	connected()

	return func() {
		t.Helper()
		p.Stop()
		if err := errors.Join(os.RemoveAll(data), os.CopyFS(data, os.DirFS(kept))); err != nil {
			t.Fatal(err)
		}
		p.Start()
	}
}

// awaitHosts waits until both hosts are connected to p.
func awaitHosts(t *testing.T, p *programs.Process) {
	t.Helper()
	await(t, "both hosts are connected", func() bool {
		st, err := p.ArbitratorStatus()
		if err != nil || len(st.Clusters) != 1 {
			return false
		}
		hosts := st.Clusters[0].Hosts
		return len(hosts) == 2 && hosts[0].Connected && hosts[1].Connected
	})
}

// awaitSuccessor waits until p has another fingerprint than former, and both hosts use it.
func awaitSuccessor(t *testing.T, p *programs.Process, former id.UUID) {
	t.Helper()
	await(t, "the arbitrator has reset itself", func() bool {
		st, err := p.ArbitratorStatus()
		return err == nil && st.Identity != former.String()
	})
	awaitHosts(t, p)
}

// TestArbitratorThatLostWritesVotesAgain has no enrolment key. The card loses writes twice.
func TestArbitratorThatLostWritesVotesAgain(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		for range 2 {
			former := arb.Fingerprint()
			copyArbitrator(t, arb, func() { awaitHosts(t, arb) })()
			awaitSuccessor(t, arb, former)
			awaitVotes(t, arb, 3)
			programs.AwaitIdle(t, c)
		}

		for _, h := range []*programs.Process{a, b} {
			h.Stop()
			h.Start()
			programs.AwaitInSync(t, c)
		}
		awaitCell(t, c, "SHOW ALARMS", "description", "the arbitrator at "+arb.Peer+" has lost synced writes")
		awaitCell(t, c, "SHOW ALARMS", "action", "memory card")

		programs.AwaitIdle(t, c)
		a.Stop()
		programs.InsertRows(t, dial(t, b), 0, 5)
	})
}

// TestOnlyTheRecordedArbitratorEndorses lets a copy of an earlier identity take the address again.
func TestOnlyTheRecordedArbitratorEndorses(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, _, _, c := testhost.PairWithTable(t)
		first := arb.Fingerprint()
		revert := copyArbitrator(t, arb, func() { awaitHosts(t, arb) })
		revert()
		awaitSuccessor(t, arb, first)
		awaitVotes(t, arb, 3)
		programs.AwaitIdle(t, c)

		// The copy resets itself once more, so it is a second successor of the first identity.
		revert()
		arb.Stop()
		files, err := wal.DirFS(filepath.Join(arb.Dir, "data"))
		if err != nil {
			t.Fatal(err)
		}
		store, err := arbitrator.OpenStore(files, arbitrator.StoreOptions())
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(store.Reinitialize(), store.Log().Close()); err != nil {
			t.Fatal(err)
		}
		arb.Start()

		awaitTrustAdvice(t, c, arb)
		checkServesNoCluster(t, arb)
	})
}

func TestSpareThatLostWritesIsAccepted(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, _, _, c := testhost.Pair(t)
		spare := testhost.NewArbitrator(t).Start()
		query(t, c, "ALTER CLUSTER SET arbitrator '"+arb.Peer+","+spare.Peer+"'")
		awaitHosts(t, spare)

		former := spare.Fingerprint()
		copyArbitrator(t, spare, func() { awaitHosts(t, spare) })()
		awaitSuccessor(t, spare, former)
		awaitCell(t, c, "SHOW ALARMS", "description", "the arbitrator at "+spare.Peer+" has lost synced writes")
	})
}

// TestSecondClusterGetsRemedies starts another cluster with an arbitrator that has no key.
func TestSecondClusterGetsRemedies(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, _, _, _ := testhost.PairWithTable(t)
		second := testhost.NewHost(t, "", arb.Peer).Start()
		second.AwaitLog("run tarbitrator key there, and then the command that it prints; if its cluster no longer exists, run tarbitrator forget")
		_, c := testhost.Single(t)
		checkFails(t, c, "ALTER CLUSTER SET arbitrator '"+arb.Peer+"'", "serves only its first cluster")
	})
}
