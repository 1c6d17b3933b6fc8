package node_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestAnyHostTakesAnyStatement checks that a change made through one host is visible on the other,
// and that a follower forwards statements to the leader.
func TestAnyHostTakesAnyStatement(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, _ := testhost.Pair(t)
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
	})
}

// TestNoQuorum checks that a host without its peer and the arbitrator rejects writes but still
// answers SHOW statements.
func TestNoQuorum(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, _ := testhost.PairWithTable(t)
		arb.Stop()
		b.Stop()
		onA := dial(t, a)
		await(t, "the host reports that the cluster is unavailable", func() bool {
			return columnHasOnly(t, onA, "SHOW CLUSTER ALIVE", "status", "0")
		})
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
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
	})
}
