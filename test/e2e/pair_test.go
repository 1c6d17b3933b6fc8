package e2e

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// TestPairSurvivesEachOfThree kills each of the three processes in turn. Statements must keep
// succeeding, and at the end both hosts must have identical data with all acknowledged rows.
func TestPairSurvivesEachOfThree(t *testing.T) {
	t.Parallel()
	arb, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	query(t, c, "CREATE STABLE d.st (ts TIMESTAMP, n BIGINT) TAGS (site VARCHAR(8))")
	written := 0
	write := func() {
		t.Helper()
		for range 20 {
			written++
			at := 1_700_000_000_000 + int64(written)
			query(t, c, fmt.Sprintf("INSERT INTO d.t VALUES (%[1]d, %[2]d)"+
				" d.r%[3]d USING d.st TAGS ('x') VALUES (%[1]d, %[2]d) d.s%[3]d USING d.st TAGS ('y') VALUES (%[1]d, %[2]d)", at, written, written%7))
		}
	}
	write()
	for _, victim := range []*process{a, arb, b} {
		victim.StopWith(syscall.SIGKILL)
		write()
		victim.Start()
		awaitInSync(t, c)
		write()
	}
	for table, of := range map[string]string{"d.t": "d.t", "d.r": "d.st WHERE tbname LIKE 'r%'", "d.s": "d.st WHERE tbname LIKE 's%'"} {
		rows := query(t, c, "SELECT COUNT(*), SUM(n) FROM "+of)
		if n, _ := rows.Int(0, 0); n != int64(written) {
			t.Errorf("%s: %d rows, %d were acknowledged", table, n, written)
		}
		if sum, _ := rows.Int(0, 1); sum != int64(written)*int64(written+1)/2 {
			t.Errorf("%s: the sum is %d", table, sum)
		}
	}
	checkSameDigests(t, c, a, b, uint64(3*written))
}

// TestAnyHostTakesAnyStatement checks that a change made through one host is visible on the other,
// and that a follower forwards statements to the leader.
func TestAnyHostTakesAnyStatement(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPair(t)
	onA, onB := dial(t, a), dial(t, b)
	query(t, onB, "CREATE DATABASE d REPLICA 2 PRECISION 'us'")
	query(t, onA, "CREATE STABLE d.st (ts TIMESTAMP, v DOUBLE) TAGS (k INT)")
	query(t, onB, "CREATE TABLE d.x USING d.st TAGS (1) d.y USING d.st TAGS (2)")
	query(t, onB, "INSERT INTO d.x VALUES (1700000000000000, 1.5) d.y VALUES (1700000000000000, 2.5)")
	for _, c := range []*client.Client{onA, onB} {
		rows := query(t, c, "SELECT ts, tbname, v FROM d.st WHERE k = 2")
		if len(rows.Data) != 1 || rows.Text(0, 0) != "2023-11-14T22:13:20.000000Z" || rows.Text(0, 1) != "y" || rows.Text(0, 2) != "2.5" {
			t.Errorf("got %v", rows.Data)
		}
	}
	query(t, onA, "ALTER USER root PASS 'another one'")
	await(t, "the old password is refused on the other host", func() bool {
		_, err := onB.Query(context.Background(), "SHOW DATABASES")
		return err != nil
	})
}

// TestStopTransfersLeadership checks that a host transfers the leadership of its groups before it
// exits on SIGTERM.
func TestStopTransfersLeadership(t *testing.T) {
	_, a, b, _ := startPairWithTable(t)
	if code := a.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	onB := dial(t, b)
	if got := column(t, query(t, onB, "SHOW d.VGROUPS"), "v2_status"); !slices.Equal(got, []string{"master", "master"}) {
		t.Errorf("the other host is %v of the groups, want master", got)
	}
	query(t, onB, "INSERT INTO d.t VALUES (NOW, 1)")
}

// TestNoQuorum checks that a host without its peer and the arbitrator rejects writes but still
// answers SHOW statements.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	arb, a, b, _ := startPairWithTable(t)
	arb.StopWith(syscall.SIGKILL)
	b.StopWith(syscall.SIGKILL)
	onA := dial(t, a)
	await(t, "the host reports that the cluster is unavailable", func() bool {
		return columnHasOnly(t, onA, "SHOW CLUSTER ALIVE", "status", "0")
	})
	ctx, cancel := context.WithTimeout(context.Background(), 1_000_000_000)
	defer cancel()
	if _, err := onA.Exec(ctx, "INSERT INTO d.t VALUES (1700000000000, 1)"); err == nil {
		t.Fatal("a host without a quorum accepted a row")
	}
	if got := column(t, query(t, onA, "SHOW DNODES"), "id"); !slices.Equal(got, []string{"1", "2", "0"}) {
		t.Errorf("SHOW DNODES lists %v", got)
	}
	// A statement whose client has disconnected must not be run later.
	arb.Start()
	b.Start()
	awaitInSync(t, dial(t, a, b))
	if n, _ := query(t, onA, "SELECT COUNT(*) FROM d.t").Int(0, 0); n != 0 {
		t.Errorf("the row of a disconnected client was stored")
	}
}
