package clients

import (
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// With the header Retry-After, InfluxData's JavaScript client would use up its retries in the first second of an outage.
func TestJavaScriptRetriesOutlastOutage(t *testing.T) {
	t.Parallel()
	p := startPair(t, "CREATE DATABASE plant REPLICA 2", "ALTER DATABASE plant READONLY 1",
		"CREATE USER app PASS 'something'", "GRANT ALL ON plant.* TO app")
	writer := p.command("node", "testdata/retries.js")
	writer.Env = append(writer.Env, "NODE_PATH="+installed("node/node_modules"))
	writer.Start().AwaitLog("Write to InfluxDB failed")

	const outage = 12 * time.Second
	time.Sleep(outage)
	programs.Query(t, p.Client, "ALTER DATABASE plant READONLY 0")

	count := p.rowCount("plant.pumps")
	programs.AwaitAfter(t, maxClientDelay, "the row is stored", func() (bool, string) { return count() == 1, writer.Output() })
	writer.StopWith(syscall.SIGTERM)
}
