package e2e

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// These tests join two clusters in both directions, as the replication guide does.

// createHourly is the stream of the rollups guide.
const createHourly = "CREATE STREAM hourly INTO history.* AS " +
	"SELECT _wstart, HELD_AVG(*, 1h), MIN(*), MAX(*), LAST(*) FROM plant.* PARTITION BY tbname INTERVAL(1h)"

// startPlant starts a single host with the super table plant.pumps.
func startPlant(t *testing.T) *testhost.Cluster {
	c := testhost.Start(t)
	c.Exec("CREATE DATABASE plant VGROUPS 1 PRECISION 'ns'", "CREATE STABLE plant.pumps (ts TIMESTAMP, flow DOUBLE) TAGS (pump INT)")
	return c
}

func startTwinCommand(a, b *testhost.Cluster) []string {
	return []string{"pipe", "start", "-f", a.Hosts[0].HTTP, "-t", b.Hosts[0].HTTP, "--both", "-i", "twin"}
}

// awaitFed waits until a pipe has made contact with a database of c.
func awaitFed(c *testhost.Cluster, database string) {
	c.T.Helper()
	c.AwaitCells("SELECT state FROM information_schema.ins_replication_sites WHERE db_name = '"+database+"'", client.SourceConnected)
}

// checkSummarized writes a flow that exceeds all earlier ones, and waits for its summary on each of the readers.
func checkSummarized(writer *testhost.Cluster, flow string, readers ...*testhost.Cluster) {
	writer.T.Helper()
	writer.Exec("INSERT INTO plant.p1 USING plant.pumps TAGS (1) VALUES (NOW - 3h, " + flow + ")")
	for _, c := range readers {
		c.AwaitCells("SELECT MAX(flow__max) FROM history.pumps", flow)
	}
}

func TestTwinKeepsSummaries(t *testing.T) {
	t.Parallel()
	a, b := startPlant(t), testhost.Start(t)
	a.Exec(createHourly)
	checkSummarized(a, "11", a)

	mustRunTnode(t, startTwinCommand(a, b)...)
	awaitFed(a, "history")
	checkSummarized(a, "22", a, b)
	checkSummarized(b, "33", a, b)

	// The stream can still be changed, but the other cluster cannot compete with it.
	a.Exec("DROP STREAM hourly", createHourly)
	checkSummarized(a, "44", a, b)
	const takeOver = "ALTER DATABASE history SCHEMA OWNER LOCAL"
	checkRejected(t, b.Client, createHourly, int(errcode.Invalid), takeOver)

	a.Hosts[0].Stop()
	b.Exec(takeOver, createHourly)
	checkSummarized(b, "55", b)
}

func TestStreamAfterTwin(t *testing.T) {
	t.Parallel()
	a, b := startPlant(t), testhost.Start(t)
	mustRunTnode(t, startTwinCommand(a, b)...)

	a.Exec(createHourly)
	awaitFed(a, "history")
	checkSummarized(a, "11", a, b)
}

// During an outage, each stream would summarize only a part of the rows, and later overwrite the other's results.
func TestTwinRefusesTwoStreamsIntoOneDatabase(t *testing.T) {
	t.Parallel()
	a, b := startPlant(t), startPlant(t)
	a.Exec(createHourly)
	b.Exec(createHourly)

	const separate = "ALTER DATABASE history REPLICATE 0"
	if code, out := runTnode(t, startTwinCommand(a, b)...); code == 0 || !strings.Contains(out, separate) {
		t.Fatalf("exit code %d, want a failure that names %s:\n%s", code, separate, out)
	}
	checkSummarized(a, "11", a, b)

	a.Exec(separate)
	b.Exec(separate)
	mustRunTnode(t, startTwinCommand(a, b)...)
	checkSummarized(b, "22", a, b)
}

func TestRemovedPipeIsNoLongerListed(t *testing.T) {
	t.Parallel()
	a, b := startPlant(t), testhost.Start(t)
	mustRunTnode(t, append(startTwinCommand(a, b), "--interval", "1s")...)
	awaitFed(a, "plant")
	awaitFed(b, "plant")

	mustRunTnode(t, "pipe", "remove", "twin", "-f", a.Hosts[0].HTTP, "--both", "--force")
	b.RestartHosts()
	for _, c := range []*testhost.Cluster{a, b} {
		programs.AwaitSeen(t, "the status has no incoming pipe", func() (bool, string) {
			_, out := runTnode(t, "status", "-c", c.Hosts[0].Conf)
			return !strings.Contains(out, "incoming") && len(c.Query("SHOW REPLICATION SITES").Data) == 0, out
		})
	}

	mustRunTnode(t, startTwinCommand(a, b)...)
	awaitFed(a, "plant")
	awaitFed(b, "plant")
}
