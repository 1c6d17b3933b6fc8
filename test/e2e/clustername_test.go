package e2e

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestClusterName(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2, `clusterName "Plant #1"`).Start()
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
	host, port, _ := strings.Cut(c.Hosts[1].HTTP, ":")
	programs.AwaitSeen(t, "tnode status shows the name", func() (bool, string) {
		_, out := programs.Run(t, "", "tnode", "status", "-h", host, "-P", port)
		return strings.Contains(out, "cluster   Köln 100% ("), out
	})
}
