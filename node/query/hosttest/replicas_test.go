package hosttest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func checkReplicas(c *testhost.Cluster, database, want string) {
	c.T.Helper()
	if got := c.Query("SHOW CREATE DATABASE "+database).Text(0, 1); !strings.Contains(got, "REPLICA "+want) {
		c.T.Errorf("got %s, want REPLICA %s", got, want)
	}
}

func TestDatabaseSurvivesOneHostByDefault(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d", "CREATE STABLE d.st (ts TIMESTAMP, v INT) TAGS (k INT)",
			"INSERT INTO d.c USING d.st TAGS (0) VALUES (NOW, 1) d.cc USING d.st TAGS (1) VALUES (NOW, 2)")
		c.Hosts[1].Stop()
		c.Client = programs.Dial(t, c.Hosts[0])
		c.AwaitCells("SELECT SUM(v) FROM d.st", "3")

		c.Exec("CREATE DATABASE during_outage VGROUPS 1")
		checkReplicas(c, "during_outage", "2")
	})
}

func TestKeyReplicaOverridesTheDefault(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t, "replica 1")
		c.Exec("CREATE DATABASE d VGROUPS 1")
		checkReplicas(c, "d", "1")
		c.Request(http.MethodPost, "/query?q=CREATE+DATABASE+collected", "")
		checkReplicas(c, "collected", "2")
	})
}
