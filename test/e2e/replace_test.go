package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestArbitratorReplaced replaces the arbitrator in three ways: with ALTER CLUSTER SET arbitrator,
// automatically after its directory is wiped, and by changing the configuration of both hosts.
func TestArbitratorReplaced(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		votes := func(p *process, n int) func() bool {
			return func() bool {
				st, err := p.ArbitratorStatus()
				return err == nil && len(st.Clusters) == 1 && st.Clusters[0].Replicas == n
			}
		}
		await(t, "the first one votes in all groups", votes(arb, 3))
		checkRejected(t, c, fmt.Sprintf("ALTER CLUSTER SET arbitrator '127.0.0.1:%d'", programs.FreePort(t)), 0x03D3, "no arbitrator responds")

		second := testhost.NewArbitrator(t).Start()
		await(t, "the second one answers", func() bool { _, err := second.ArbitratorStatus(); return err == nil })
		b.Stop() // one host and the old arbitrator are enough
		onA := dial(t, a)
		query(t, onA, "ALTER CLUSTER SET arbitrator '"+second.Peer+"'")
		await(t, "the second one votes in all groups", votes(second, 3))
		insertRows(t, onA, 0, 5)
		b.Start()
		awaitInSync(t, c)
		awaitIdle(t, c)
		await(t, "the first one keeps nothing", votes(arb, 0))
		arb.Stop()
		serves := func(rows int) { // writes with the other host down, then restarts it
			t.Helper()
			b.Stop()
			insertRows(t, dial(t, a), rows, rows+5)
			b.Start()
			awaitInSync(t, c)
		}
		serves(5)

		second.Stop()
		wipe(t, second)
		programs.TrustArbitrator(t, c, second.Start())
		await(t, "the wiped arbitrator is enrolled again", votes(second, 3))
		awaitIdle(t, c)
		serves(10)

		third := testhost.NewArbitrator(t).Start()
		for _, h := range []*process{a, b} {
			h.Configure("arbitrator " + third.Peer)
			h.Stop()
			h.Start()
			awaitServing(t, h)
		}
		await(t, "the third one votes in all groups", votes(third, 3))
		awaitInSync(t, c)
		serves(15)
		checkSameDigests(t, c, a, b, 20)
	})
}

// TestReplicaCount adds a third host and changes a database from two replicas to three, two, one
// and two again. It then drops a host, whose replicas must move away.
func TestReplicaCount(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t, fastMoveConfig...)
		third := testhost.NewHost(t, a.Peer, arb.Peer, fastMoveConfig...).Start()
		programs.Admit(t, a, third)
		awaitServing(t, third)
		for i, n := range []int{3, 2, 1, 2} {
			insertRows(t, c, 5*i, 5*i+5)
			query(t, c, fmt.Sprintf("ALTER DATABASE d REPLICA %d", n))
			await(t, fmt.Sprintf("every group has %d replicas", n), func() bool {
				rows, err := c.Query(context.Background(), "SHOW d.VGROUPS")
				return err == nil && len(rows.Data) == 2 && columnHasOnly(t, c, "SHOW d.VGROUPS", "onlines", fmt.Sprint(n))
			})
			awaitIdle(t, c)
			if got := column(t, query(t, c, "SHOW CLUSTER DATABASES"), "replica"); got[0] != fmt.Sprint(n) {
				t.Errorf("SHOW CLUSTER DATABASES: replica %s, want %d", got[0], n)
			}
			if got := countRows(t, c); got != int64(5*i+5) {
				t.Errorf("REPLICA %d: %d rows, %d were acknowledged", n, got, 5*i+5)
			}
		}
		checkRejected(t, c, "ALTER DATABASE d REPLICA 4", 0x0334, "more dnodes are needed")
		dropped := map[*process]string{b: "2", third: "3"}
		for h, dnode := range dropped {
			_, err := c.Query(context.Background(), "DROP DNODE "+dnode)
			if err != nil {
				continue // 0x0333: it is the mnode master
			}
			await(t, "dnode "+dnode+" is dropped", func() bool { status, _ := dnodeStatus(t, c, dnode); return status == "" })
			h.Stop()
			break
		}
		if got := countRows(t, dial(t, a)); got != 20 {
			t.Errorf("%d rows after the drop, 20 were acknowledged", got)
		}
	})
}

// TestRestoreDnodeWithStaleDirectory reverts the data directory of a host to an old copy. The host
// is rejected until it restarts empty and is restored (R42).
func TestRestoreDnodeWithStaleDirectory(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.PairWithTable(t)
	b.Stop()
	revert := saveDataDir(t, b)
	b.Start()
	awaitInSync(t, c)
	insertRows(t, c, 0, 10)
	b.Stop()
	revert()
	b.Start()
	awaitStaleError(t, b, "")
	onA := dial(t, a)
	insertRows(t, onA, 10, 20)
	programs.RestoreDnode(t, a, "2") // run first, as the error message advises
	b.Stop()
	wipe(t, b)
	b.Start()
	awaitInSync(t, c)
	awaitIdle(t, c)
	checkSameDigests(t, c, a, b, 20)
}

// TestRestoreWithCrashes kills each process in turn while a host is being restored. The restore
// must complete and lose nothing.
func TestRestoreWithCrashes(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 4")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	awaitInSync(t, c)
	rows := 0
	for _, victim := range []*process{a, b, arb} {
		insertRows(t, c, rows, rows+10)
		rows += 10
		b.StopWith(syscall.SIGKILL)
		wipe(t, b)
		b.Start()
		onA := dial(t, a)
		programs.RestoreDnode(t, a, "2")
		await(t, "the host is admitted", func() bool { return strings.Contains(transactions(t, onA), "replica") || isDnodeReady(t, onA, "2") })
		victim.StopWith(syscall.SIGKILL)
		victim.Start()
		awaitInSync(t, c)
		awaitIdle(t, c)
		checkSameDigests(t, c, a, b, uint64(rows))
	}
}

// transactions returns the operations in SHOW TRANSACTIONS as one string.
func transactions(t *testing.T, c *client.Client) string {
	t.Helper()
	rows, err := c.Query(context.Background(), "SHOW TRANSACTIONS")
	if err != nil {
		return ""
	}
	return strings.Join(column(t, rows, "oper"), ", ")
}

// TestOfflineThreshold checks that a host that stays offline is removed only if its replicas can
// move elsewhere, and that a removed host does not rejoin automatically.
func TestOfflineThreshold(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t, "offlineThreshold 5s")
		b.Stop()
		await(t, "the removal is blocked", func() bool {
			_, why := dnodeStatus(t, c, "2")
			return strings.HasPrefix(why, "cannot be removed")
		})
		insertRows(t, c, 0, 10)
		b.Start()
		awaitInSync(t, c)

		third := testhost.NewHost(t, a.Peer, arb.Peer, "offlineThreshold 5s").Start()
		programs.Admit(t, a, third)
		await(t, "the third host joins", func() bool { return isDnodeReady(t, c, "3") })
		query(t, c, "CREATE DATABASE e REPLICA 2 VGROUPS 3")
		awaitIdle(t, c)
		third.Stop()
		await(t, "it is removed", func() bool { status, _ := dnodeStatus(t, c, "3"); return status == "" })
		awaitIdle(t, c)
		awaitInSync(t, c)
		for _, name := range []string{"v1_dnode", "v2_dnode"} {
			if !columnHasOnly(t, c, "SHOW e.VGROUPS", name, "1", "2") {
				t.Errorf("%s: %v", name, column(t, query(t, c, "SHOW e.VGROUPS"), name))
			}
		}
		for _, h := range []*process{a, b} {
			awaitCell(t, dial(t, h), "SHOW ALARMS", "code", "HOST_REMOVED")
		}
		third.Start()
		await(t, "it logs why it was dropped", func() bool { return third.CountLog("offline for longer than offlineThreshold") > 0 })
		if isDnodeReady(t, c, "3") {
			t.Error("a removed host rejoined automatically")
		}
		await(t, "it raises an alarm about itself", func() bool { return third.CountLog("code=HOST_REMOVED") > 0 })
		programs.Admit(t, a, third) // too early: the directory has not been wiped
		awaitCell(t, c, "SHOW DNODES", "offline reason", "the data directory of a dropped dnode")
		awaitCell(t, c, "SHOW ALARMS", "action", "move the contents of its dataDir aside, and add it")
		if third.CountLog("code=NO_MASTER") > 0 {
			t.Error("a removed host has raised an alarm about the cluster")
		}
		third.Stop()
		wipe(t, third)
		third.Start()
		await(t, "it has rejoined and the alarm is cleared", func() bool {
			return isDnodeReady(t, c, "4") && !strings.Contains(activeAlarms(t, c), "HOST_REMOVED")
		})
	})
}

// TestArbitratorWipedWithAHostDown wipes the arbitrator's directory while a host is down. The other
// host cannot commit alone and raises alarms. It resumes as soon as the host is back (R41).
func TestArbitratorWipedWithAHostDown(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		b.Stop()
		onA := dial(t, a)
		insertRows(t, onA, 0, 5)
		arb.Stop()
		data, movedDir := filepath.Join(arb.Dir, "data"), filepath.Join(arb.Dir, "away")
		if err := os.Rename(data, movedDir); err != nil {
			t.Fatal(err)
		}
		arb.Start()
		await(t, "no group has a leader", func() bool { return columnHasOnly(t, onA, "SHOW CLUSTER ALIVE", "status", "0") })
		await(t, "alarms report the wiped arbitrator and name the missing host", func() bool {
			rows, err := onA.Query(context.Background(), "SHOW ALARMS")
			if err != nil {
				return false
			}
			codes, next := column(t, rows, "code"), column(t, rows, "action")
			at := slices.Index(codes, "ARBITRATOR_NOT_ENROLLED")
			return at >= 0 && strings.Contains(next[at], b.Peer) && slices.Contains(codes, "NO_MASTER") &&
				!slices.Contains(codes, "CUT_OFF") && !slices.Contains(codes, "ARBITRATOR_UNREACHABLE")
		})

		// Restoring the arbitrator's original directory is enough to resume.
		arb.Stop()
		wipe(t, arb)
		if err := os.Rename(movedDir, data); err != nil {
			t.Fatal(err)
		}
		arb.Start()
		insertRows(t, onA, 5, 10)

		arb.Stop()
		wipe(t, arb)
		arb.Start()
		await(t, "again no group has a leader", func() bool { return columnHasOnly(t, onA, "SHOW CLUSTER ALIVE", "status", "0") })
		b.Start()
		programs.TrustArbitrator(t, c, arb)
		awaitInSync(t, c)
		awaitIdle(t, c)
		insertRows(t, c, 10, 15)
		checkSameDigests(t, c, a, b, 15)
		b.Stop()
		insertRows(t, onA, 15, 20) // needs the arbitrator's new directory
	})
}

// TestRestoreFromSnapshot restores a host after the WAL has been compacted, so that its new
// replicas need snapshots.
func TestRestoreFromSnapshot(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.Pair(t, "walKeepForReplica 64KiB")
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT, s VARCHAR(1000))")
		awaitInSync(t, c)
		b.Stop()
		wipe(t, b)
		onA := dial(t, a)
		load := randomWriter{client: onA}
		load.writeUntilCompacted(t)
		b.Start()
		programs.RestoreDnode(t, a, "2")
		await(t, "the snapshot is installed", func() bool { return b.CountLog("snapshot installed") > 0 })
		load.write(t)
		awaitInSync(t, c)
		awaitIdle(t, c)
		checkSameDigests(t, c, a, b, uint64(load.written))
		a.Stop()
		if got := countRows(t, dial(t, b)); got != int64(load.written) {
			t.Errorf("the restored host alone has %d rows, %d were acknowledged", got, load.written)
		}
	})
}
