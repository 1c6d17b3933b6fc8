package e2e

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// tableInVgroup creates a table of d in the i-th of its n vgroups.
func (cl *cluster) tableInVgroup(i, n uint64, columns string) string {
	for k := 0; ; k++ {
		if name := fmt.Sprint("t", k); xxhash.Sum64String(name)%n == i {
			query(cl.T, cl.Client, "CREATE TABLE d."+name+" (ts TIMESTAMP, "+columns+")")
			return "d." + name
		}
	}
}

// distribution counts the replicas of a database on each dnode, and the masters among them.
func (cl *cluster) distribution(database string) (replicas, masters map[string]int) {
	rows := query(cl.T, cl.Client, "SHOW "+database+".VGROUPS")
	replicas, masters = map[string]int{}, map[string]int{}
	for _, c := range rows.Columns {
		if v, ok := strings.CutSuffix(c.Name, "_dnode"); ok {
			roles := column(cl.T, rows, v+"_status")
			for i, dnode := range column(cl.T, rows, c.Name) {
				if replicas[dnode]++; roles[i] == "master" {
					masters[dnode]++
				}
			}
		}
	}
	return replicas, masters
}

// awaitDistribution waits until no transaction is running and the distribution of the database
// satisfies cond.
func (cl *cluster) awaitDistribution(what, database string, cond func(replicas, masters map[string]int) bool) {
	cl.T.Helper()
	programs.AwaitSeen(cl.T, what, func() (bool, string) {
		replicas, masters := cl.distribution(database)
		tasks := query(cl.T, cl.Client, "SHOW TRANSACTIONS").Data
		return len(tasks) == 0 && cond(replicas, masters), fmt.Sprint(replicas, masters, tasks, query(cl.T, cl.Client, "SHOW BALANCE PLAN").Data)
	})
}

// awaitPlan waits until the named column of SHOW BALANCE PLAN contains words.
func (cl *cluster) awaitPlan(name, words string) {
	cl.T.Helper()
	programs.AwaitSeen(cl.T, "the plan contains "+words, func() (bool, string) {
		plan := query(cl.T, cl.Client, "SHOW BALANCE PLAN")
		return strings.Contains(fmt.Sprint(column(cl.T, plan, name)), words), fmt.Sprint(plan.Data)
	})
}

// checkNoMoves checks that no replica of database d moves. It watches for longer than the balancer
// waits with balanceInterval 1.
func (cl *cluster) checkNoMoves() {
	cl.T.Helper()
	was, _ := cl.distribution("d")
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if is, _ := cl.distribution("d"); fmt.Sprint(is) != fmt.Sprint(was) {
			cl.T.Fatalf("with balance 0 the replicas were %v, and are %v", was, is)
		}
	}
}

// TestPairGrowsToFourHosts checks that new hosts automatically get replicas and leaders under load,
// that the plan shows the moves beforehand, and that nothing moves with balance 0.
// The replicas of a dropped host move to the remaining ones.
func TestPairGrowsToFourHosts(t *testing.T) {
	t.Parallel()
	cl := startCluster(t, 2, "balanceInterval 1", "balance 0")
	cl.Client = dialLongTimeout(t, cl.Hosts...)
	query(t, cl.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	writes := load.Start(t, cl.Client, cl.tableInVgroup(0, 2, "n BIGINT"), cl.tableInVgroup(1, 2, "n BIGINT"))
	cl.awaitPlan("reason", "fewer than three data hosts")
	checkRejected(t, cl.Client, "BALANCE VGROUP", 0x0334, "fewer than three data hosts")

	for range 2 {
		programs.Admit(t, cl.Hosts[0], cl.AddHost().Start())
	}
	await(t, "all hosts have joined", cl.Ready)
	cl.awaitPlan("reason", "dnode 4 is empty")
	cl.awaitPlan("status", "balance is 0 in the configuration")
	cl.checkNoMoves()

	query(t, cl.Client, "ALTER CLUSTER SET balance 1")
	cl.awaitDistribution("a replica on each host", "d", func(r, m map[string]int) bool { return len(r) == 4 && len(m) == 2 })
	cl.awaitPlan("kind", "none")

	query(t, cl.Client, "ALTER ALL DNODES 'balance' '0'")
	query(t, cl.Client, "DROP DNODE 4")
	cl.awaitDistribution("all replicas on three hosts", "d", func(r, _ map[string]int) bool { return len(r) == 3 && r["1"]+r["2"]+r["3"] == 4 })
	writes.Check()
	if groups := checkSameReplicas(t, cl.Client, cl.Hosts[:3]); groups != 2 {
		t.Errorf("%d groups, want 2", groups)
	}
}

// TestOneOfThreeHostsIsHot checks that replicas move off a host that has far more data than the
// others, but not with balance 0.
func TestOneOfThreeHostsIsHot(t *testing.T) {
	t.Parallel()
	cl := startCluster(t, 3, "balanceInterval 1")
	cl.Client = dialLongTimeout(t, cl.Hosts...)
	query(t, cl.Client, "ALTER CLUSTER SET balance 0")
	query(t, cl.Client, "CREATE DATABASE d REPLICA 1 VGROUPS 6")
	const statements, rows = 100, 40 // 62 MB in each of the two vgroups of dnode 1
	tables := []string{cl.tableInVgroup(0, 6, "s VARCHAR(16000)"), cl.tableInVgroup(3, 6, "s VARCHAR(16000)")}
	for i := range statements {
		var values []byte
		for r := range rows {
			values = fmt.Appendf(values, "(%d, '", 1_700_000_000_000+i*rows+r)
			for range 600 {
				values = append(values, rand.Text()...)
			}
			values = append(values, "')"...)
		}
		for _, table := range tables {
			query(t, cl.Client, "INSERT INTO "+table+" VALUES "+string(values))
		}
	}
	cl.checkNoMoves()
	cl.awaitPlan("reason", "dnode 1 ")
	if bytes, _ := query(t, cl.Client, "SHOW BALANCE PLAN").Int(0, 5); bytes < 20e6 || bytes > 130e6 {
		t.Errorf("the plan estimates a vgroup of 62 MB at %d bytes", bytes)
	}

	query(t, cl.Client, "ALTER CLUSTER SET balance DEFAULT")
	cl.awaitDistribution("the large vgroups are on different hosts", "d", func(_, _ map[string]int) bool {
		on := column(t, query(t, cl.Client, "SHOW d.VGROUPS"), "v1_dnode")
		return on[0] != on[3]
	})
	for _, table := range tables {
		if n, _ := query(t, cl.Client, "SELECT COUNT(*) FROM "+table).Int(0, 0); n != statements*rows {
			t.Errorf("%s has %d of %d rows", table, n, statements*rows)
		}
	}
}

// TestThreeHostsManualBalance checks the statements for manual balancing, with balance 0.
func TestThreeHostsManualBalance(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := &cluster{testhost.New(t, 3, "numOfMnodes 3", "balance 0").Start().Cluster}
		cl.Client = dialLongTimeout(t, cl.Hosts...)
		query(t, cl.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 2") // on dnodes 1 and 2, and on dnodes 3 and 1
		query(t, cl.Client, "CREATE DATABASE single REPLICA 1 VGROUPS 1")
		writes := load.Start(t, cl.Client, cl.tableInVgroup(0, 2, "n BIGINT"), cl.tableInVgroup(1, 2, "n BIGINT"))
		query(t, cl.Client, "BALANCE VGROUP LEADER DATABASE d")
		cl.awaitDistribution("two hosts lead", "d", func(_, m map[string]int) bool { return len(m) == 2 })

		// A vgroup with one replica temporarily has two while it moves, so this move waits for the
		// arbitrator.
		cl.Arbitrator.Stop()
		query(t, cl.Client, "REDISTRIBUTE VGROUP 4 DNODE 3")
		await(t, "the new replica is being created", func() bool { r, _ := cl.distribution("single"); return len(r) == 2 })
		cl.awaitPlan("status", "in progress")
		number := column(t, query(t, cl.Client, "SHOW TRANSACTIONS"), "id")[0]
		query(t, cl.Client, "KILL TRANSACTION "+number)
		checkRejected(t, cl.Client, "KILL TRANSACTION "+number, 0x03D1, "has finished")
		cl.Arbitrator.Start()
		cl.awaitDistribution("the move is rolled back", "single", func(r, _ map[string]int) bool { return len(r) == 1 && r["2"] == 1 })
		query(t, cl.Client, "REDISTRIBUTE VGROUP 4 DNODE 3")
		cl.awaitDistribution("the replica has moved", "single", func(r, _ map[string]int) bool { return len(r) == 1 && r["3"] == 1 })

		if causes := column(t, query(t, cl.Client, "SHOW FAILOVERS"), "cause"); slices.Contains(causes, "moved back") {
			t.Errorf("a master followed the mnode, but R44 applies only to two data hosts: %v", causes)
		}

		checkRejected(t, cl.Client, "ALTER DNODE 1 LABELS 'rak=7'", 0x0118, "want 'rack=7,dc=b'")
		query(t, cl.Client, "ALTER DNODE 1 LABELS 'dc=b,rack=7'")
		query(t, cl.Client, "ALTER DNODE 2 LABELS 'dc=b,rack=7'")
		if got := column(t, query(t, cl.Client, "SHOW DNODES"), "labels"); !slices.Equal(got, []string{"rack=7,dc=b", "rack=7,dc=b", "", ""}) {
			t.Errorf("the labels are %q", got)
		}
		cl.awaitPlan("reason", "shares its rack")
		query(t, cl.Client, "BALANCE VGROUP")
		cl.awaitDistribution("each vgroup has a replica outside the rack", "d", func(r, _ map[string]int) bool { return r["3"] == 2 })
		checkRejected(t, cl.Client, "REDISTRIBUTE VGROUP 2 DNODE 1 DNODE 2", 0x03D3, "would share a rack")
		writes.Check()
	})
}
