package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// insertPumps writes one row to each of eight child tables of d.pumps.
func insertPumps(c *testhost.Cluster, round int) {
	c.T.Helper()
	statement := "INSERT INTO"
	for p := range 8 {
		statement += fmt.Sprintf(" d.p%d USING d.pumps TAGS (%[1]d) VALUES (%d, 1)", p, 1_700_000_000_000+round)
	}
	c.Exec(statement)
}

func startPairWithPumps(t *testing.T) *testhost.Cluster {
	c := testhost.StartPair(t)
	c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 2", "CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
	insertPumps(c, 0)
	awaitInSync(t, c.Client)
	return c
}

func TestSplitKeepsRowsWrittenMeanwhile(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startPairWithPumps(t)
		c.Exec("ALTER DATABASE d VGROUPS 4")
		rounds := 1
		await(t, "four vgroups serve", func() bool {
			insertPumps(c, rounds)
			rounds++
			return c.Column("SHOW CLUSTER DATABASES", "vgroups")[0] == "4"
		})
		insertPumps(c, rounds)
		rounds++
		for p := range 8 {
			if n := c.Int(fmt.Sprint("SELECT COUNT(*) FROM d.p", p)); n != int64(rounds) {
				t.Errorf("table %d has %d rows, want %d", p, n, rounds)
			}
		}
	})
}

func TestEqualReplicasPassTheComparison(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startPairWithPumps(t)
		began := time.Now()
		c.Exec("ALTER CLUSTER COMPARE REPLICAS")
		await(t, "the comparison passes", func() bool {
			s, err := c.Client.Status(t.Context(), c.Hosts[1].HTTP)
			return err == nil && !s.Comparing && s.ComparisonPassed.After(began)
		})
	})
}
