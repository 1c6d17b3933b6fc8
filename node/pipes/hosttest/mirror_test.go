package hosttest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestMirror sets up two-way replication between two clusters using only SQL.
// It has no bubble, because it checks that the duration of a delivery is measured.
func TestMirror(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 2")
	b.Create(t, "plant", "VGROUPS 3")
	step(t, "a statement for each direction", func(t *testing.T) {
		sink := func(s *site) string {
			return " with sink ('sink'='iotdb-thrift-sink', 'sink.merge'='true', 'sink.ip'='localhost', 'sink.port'='" + strings.Split(s.HTTP, ":")[1] + "')"
		}
		a.Run(t, "create pipe AB with source ('source.forwarding-pipe-requests'='false')"+sink(b))
		// An initial sync requests a resync of the pipes into its cluster. One of ba would skip the echo that is counted below.
		b.Await(t, "SHOW REPLICATION SOURCES", "both streams of ab", func(l listing) bool { return len(l.Where("current="+positive)) == 2 })
		b.Run(t, "create pipe BA"+sink(a)) // omits source.forwarding-pipe-requests
		settle(t, a, b)
		for _, s := range []*site{a, b} {
			s.Show(t, "show pipes").Want(t, 1, "status=RUNNING")
			s.Show(t, "SHOW REPLICATIONS").Want(t, 1, "state=ENABLED", "refusals=0/30")
		}
	})
	testMirroring(t, a, b)
}

func testMirroring(t *testing.T, a, b *site) {
	step(t, "one copy, and no echo", func(t *testing.T) {
		a.Write(t, "plant", 0, 1)
		settle(t, a, b)
		a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "sent_rows=1", "stored_rows=1")
		b.AwaitRows(t, "SHOW REPLICATION METRICS", "filtered_rows=1") // settle does not wait for the stream's counters
		b.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "sent_rows=0", "filtered_rows=1")
	})
	step(t, "tasks and stream positions", func(t *testing.T) {
		// The initial sync of ba requests a resync of ab. If that is still pending, it carries the row.
		task := a.Show(t, "SHOW REPLICATION TASKS").Want(t, 1, "kind=(ship|compare)", "rows=1", "state=FINISHED", "end_time=.+", "details=")
		group := "vgroup_id=" + task.Cell("vgroup_id")
		a.Show(t, showStreams).Want(t, 1, group, "sink=http://localhost:.*", "current="+positive)
		b.Show(t, "SHOW REPLICATION SOURCES").Want(t, 1, group, "pipe=ab", "source="+a.Peer, "current="+positive)
	})
	step(t, "metrics of a window", func(t *testing.T) {
		a.Show(t, "SHOW REPLICATION METRICS LAST 300s").Want(t, 1, "sent_rows=1", "tasks="+positive, "mean_ms=.*[1-9].*")
		a.AwaitRows(t, "SHOW REPLICATION METRICS LAST 1s", "tasks=0")
		a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "sent_rows=1")
	})
	step(t, "hosts export the metrics that the dashboard uses", func(t *testing.T) {
		dashboard, err := os.ReadFile("../../../packaging/grafana/dashboard.json")
		must(t, err)
		metrics := testhost.Metrics(t, a.Process)
		shown := regexp.MustCompile(`tnode_pipe_\w+`).FindAllString(string(dashboard), -1)
		// A running pipe that keeps up has no sample of these two.
		shown = slices.DeleteFunc(shown, func(name string) bool {
			return name == "tnode_pipe_resync_percent" || name == "tnode_pipe_runway_seconds"
		})
		if len(shown) == 0 || slices.ContainsFunc(shown, func(name string) bool { return !strings.Contains(metrics, name+" ") }) {
			t.Errorf("the dashboard has %q; got\n%s", shown, metrics)
		}
	})
	step(t, "both accept writes", func(t *testing.T) {
		a.Write(t, "plant", 0, 600)
		b.Write(t, "plant", 400, 1000)
		converge(t, a, b, "plant", 1000)
	})
	step(t, "schema changes and rows are replicated in order", func(t *testing.T) {
		a.Run(t, "ALTER STABLE plant.meters ADD COLUMN w INT", "ALTER TABLE plant.m0 SET TAG k = 70", "DELETE FROM plant.m0", "DROP TABLE plant.m1")
		for n := range 20 {
			a.Run(t, fmt.Sprintf("INSERT INTO plant.m0 (ts, w) VALUES (%d, %d)", yesterday, n))
		}
		converge(t, a, b, "plant", 751)
		b.Show(t, "SELECT k, w FROM plant.m0").Want(t, 1, "k=70", "w=19")
		b.Show(t, "SHOW plant.TABLES").Want(t, 7)
		b.Write(t, "plant", 0, 1000)
		converge(t, a, b, "plant", 1000)
	})
}
