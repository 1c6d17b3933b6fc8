package e2e

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// TestPairSurvivesEachOfThree kills each of the three processes in turn. Statements must keep
// succeeding, and at the end both hosts must have identical data with all acknowledged rows.
func TestPairSurvivesEachOfThree(t *testing.T) {
	t.Parallel()
	arb, a, b, _ := startPair(t)
	config := client.DefaultConfig()
	config.Timeout = wait.Limit // "make test" runs this test, also on a busy machine
	c := programs.DialWith(t, config, a, b)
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
