package e2e

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/test/load"
	"github.com/tarbitrator/tarbitrator/test/programs"
)

// tableInVgroup creates a table of d in the i-th of its n vgroups.
func (cl *cluster) tableInVgroup(i, n uint64, columns string) string {
	for k := 0; ; k++ {
		if name := fmt.Sprint("t", k); xxhash.Sum64String(name)%n == i {
			query(cl.t, cl.c, "CREATE TABLE d."+name+" (ts TIMESTAMP, "+columns+")")
			return "d." + name
		}
	}
}

// spread counts the replicas of a database on each dnode, and the masters among them.
func (cl *cluster) spread(database string) (replicas, masters map[string]int) {
	rows := query(cl.t, cl.c, "SHOW "+database+".VGROUPS")
	replicas, masters = map[string]int{}, map[string]int{}
	for _, c := range rows.Columns {
		if v, ok := strings.CutSuffix(c.Name, "_dnode"); ok {
			roles := column(cl.t, rows, v+"_status")
			for i, dnode := range column(cl.t, rows, c.Name) {
				if replicas[dnode]++; roles[i] == "master" {
					masters[dnode]++
				}
			}
		}
	}
	return replicas, masters
}

// awaitSpread waits until nothing is under way and the database is as wanted.
func (cl *cluster) awaitSpread(what, database string, so func(replicas, masters map[string]int) bool) {
	cl.t.Helper()
	programs.AwaitSeen(cl.t, what, func() (bool, string) {
		replicas, masters := cl.spread(database)
		tasks := query(cl.t, cl.c, "SHOW TRANSACTIONS").Data
		return len(tasks) == 0 && so(replicas, masters), fmt.Sprint(replicas, masters, tasks, query(cl.t, cl.c, "SHOW BALANCE PLAN").Data)
	})
}

// planSays waits for words in a column of the plan.
func (cl *cluster) planSays(name, words string) {
	cl.t.Helper()
	programs.AwaitSeen(cl.t, "the plan says "+words, func() (bool, string) {
		plan := query(cl.t, cl.c, "SHOW BALANCE PLAN")
		return strings.Contains(fmt.Sprint(column(cl.t, plan, name)), words), fmt.Sprint(plan.Data)
	})
}

// unmoved looks for longer than balancing waits with balanceInterval 1.
func (cl *cluster) unmoved() {
	cl.t.Helper()
	was, _ := cl.spread("d")
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if is, _ := cl.spread("d"); fmt.Sprint(is) != fmt.Sprint(was) {
			cl.t.Fatalf("with balance 0 the replicas were %v, and are %v", was, is)
		}
	}
}

// A21: new hosts get replicas and leaders unasked, under load. A24: the plan says so before.
// A25: not with balance 0. A22: a host that is dropped gives them back.
func TestPairBecomesFourHosts(t *testing.T) {
	takesLong(t)
	cl := gather(t, 2, "balanceInterval 1", "balance 0")
	cl.c = patient(t, cl.hosts...)
	query(t, cl.c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	writes := load.Start(t, cl.c, cl.tableInVgroup(0, 2, "n BIGINT"), cl.tableInVgroup(1, 2, "n BIGINT"))
	cl.planSays("reason", "fewer than three data hosts")
	refusedWith(t, cl.c, "BALANCE VGROUP", 0x0334, "fewer than three data hosts")

	for range 2 {
		query(t, cl.c, "CREATE DNODE '"+cl.add().Peer+"'")
	}
	await(t, "all hosts are in", cl.ready)
	cl.planSays("reason", "dnode 4 is empty")
	cl.planSays("status", "balance is 0 in the configuration")
	cl.unmoved()

	query(t, cl.c, "ALTER CLUSTER BALANCE 1")
	cl.awaitSpread("a replica on each host", "d", func(r, m map[string]int) bool { return len(r) == 4 && len(m) == 2 })
	cl.planSays("kind", "none")

	query(t, cl.c, "ALTER ALL DNODES 'balance' '0'")
	query(t, cl.c, "DROP DNODE 4")
	cl.awaitSpread("all replicas on three hosts", "d", func(r, _ map[string]int) bool { return len(r) == 3 && r["1"]+r["2"]+r["3"] == 4 })
	writes.Check()
	if groups := sameReplicas(t, cl.c, cl.hosts[:3]); groups != 2 {
		t.Errorf("%d groups, want 2", groups)
	}
}

// A23: a host that has far more data than the others loses some. A25: not with balance 0.
func TestOneOfThreeHostsIsHot(t *testing.T) {
	takesLong(t)
	cl := gather(t, 3, "balanceInterval 1")
	cl.c = patient(t, cl.hosts...)
	query(t, cl.c, "ALTER CLUSTER BALANCE 0")
	query(t, cl.c, "CREATE DATABASE d REPLICA 1 VGROUPS 6")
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
			query(t, cl.c, "INSERT INTO "+table+" VALUES "+string(values))
		}
	}
	cl.unmoved()
	cl.planSays("reason", "dnode 1 ")
	if bytes, _ := query(t, cl.c, "SHOW BALANCE PLAN").Int(0, 5); bytes < 20e6 || bytes > 130e6 {
		t.Errorf("the plan takes a vgroup of 62 MB for %d bytes", bytes)
	}

	query(t, cl.c, "ALTER CLUSTER BALANCE DEFAULT")
	cl.awaitSpread("the large vgroups are apart", "d", func(_, _ map[string]int) bool {
		on := column(t, query(t, cl.c, "SHOW d.VGROUPS"), "v1_dnode")
		return on[0] != on[3]
	})
	for _, table := range tables {
		if n, _ := query(t, cl.c, "SELECT COUNT(*) FROM "+table).Int(0, 0); n != statements*rows {
			t.Errorf("%s has %d of %d rows", table, n, statements*rows)
		}
	}
}

// What an operator types, with balance 0.
func TestThreeHostsByHand(t *testing.T) {
	takesLong(t)
	cl := gather(t, 3, "balance 0")
	cl.c = patient(t, cl.hosts...)
	query(t, cl.c, "CREATE DATABASE d REPLICA 2 VGROUPS 2") // on 1 and 2, and on 3 and 1
	query(t, cl.c, "CREATE DATABASE single REPLICA 1 VGROUPS 1")
	writes := load.Start(t, cl.c, cl.tableInVgroup(0, 2, "n BIGINT"), cl.tableInVgroup(1, 2, "n BIGINT"))
	query(t, cl.c, "BALANCE VGROUP LEADER DATABASE d")
	cl.awaitSpread("two hosts lead", "d", func(_, m map[string]int) bool { return len(m) == 2 })

	// A single replica moves by way of two, so this waits for the arbitrator.
	cl.arb.Stop()
	query(t, cl.c, "REDISTRIBUTE VGROUP 4 DNODE 3")
	await(t, "the new replica is being made", func() bool { r, _ := cl.spread("single"); return len(r) == 2 })
	cl.planSays("status", "in progress")
	number := column(t, query(t, cl.c, "SHOW TRANSACTIONS"), "id")[0]
	query(t, cl.c, "KILL TRANSACTION "+number)
	refusedWith(t, cl.c, "KILL TRANSACTION "+number, 0x03D1, "has finished")
	cl.arb.Start()
	cl.awaitSpread("it is taken back", "single", func(r, _ map[string]int) bool { return len(r) == 1 && r["2"] == 1 })
	query(t, cl.c, "REDISTRIBUTE VGROUP 4 DNODE 3")
	cl.awaitSpread("it has moved", "single", func(r, _ map[string]int) bool { return len(r) == 1 && r["3"] == 1 })

	if causes := column(t, query(t, cl.c, "SHOW FAILOVERS"), "cause"); slices.Contains(causes, "moved back") {
		t.Errorf("R44 is for two data hosts, and a master has followed the mnode: %v", causes)
	}

	refusedWith(t, cl.c, "ALTER DNODE 1 LABELS 'rak=7'", 0x0118, "want 'rack=7,dc=b'")
	query(t, cl.c, "ALTER DNODE 1 LABELS 'dc=b,rack=7'")
	query(t, cl.c, "ALTER DNODE 2 LABELS 'dc=b,rack=7'")
	if got := column(t, query(t, cl.c, "SHOW DNODES"), "labels"); !slices.Equal(got, []string{"rack=7,dc=b", "rack=7,dc=b", "", ""}) {
		t.Errorf("the labels are %q", got)
	}
	cl.planSays("reason", "shares its rack")
	query(t, cl.c, "BALANCE VGROUP")
	cl.awaitSpread("each vgroup has a replica outside the rack", "d", func(r, _ map[string]int) bool { return r["3"] == 2 })
	refusedWith(t, cl.c, "REDISTRIBUTE VGROUP 2 DNODE 1 DNODE 2", 0x03D3, "would share a rack")
	writes.Check()
}
