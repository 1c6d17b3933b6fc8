package node_test

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestClusterName(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t, `clusterName "Plant #1"`)
		query(t, c.Client, "CREATE DATABASE d REPLICA 2")
		expectFleet := func(want string) {
			t.Helper()
			await(t, "the arbitrator shows the name "+want, func() bool {
				s, err := c.Arbitrator.ArbitratorStatus()
				return err == nil && len(s.Clusters) == 1 && s.Clusters[0].Name == want
			})
		}
		expectFleet("Plant #1")

		for _, name := range []string{strings.Repeat("n", 65), `a\nb`, "a\x1b[2J", "a\u202eb", " a"} {
			if _, err := c.Client.Exec(t.Context(), "ALTER CLUSTER NAME '"+name+"'"); err == nil || !strings.Contains(err.Error(), "the cluster name") {
				t.Errorf("the name %q: %v", name, err)
			}
		}
		query(t, c.Client, "ALTER CLUSTER NAME ''")
		expectFleet("")
		query(t, c.Client, "ALTER CLUSTER NAME 'Köln 100%'")
		expectFleet("Köln 100%")

		// The configuration does not undo the statement, and a restarted arbitrator learns the name again.
		c.Arbitrator.Stop()
		c.Arbitrator.Start()
		c.RestartHosts()
		expectFleet("Köln 100%")
		await(t, "the status has the name", func() bool {
			s, err := c.Client.Status(t.Context(), c.Hosts[1].HTTP)
			return err == nil && s.Name == "Köln 100%"
		})
	})
}
