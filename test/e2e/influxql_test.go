package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/influxdb"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestInfluxQLEqualsInfluxDB alternates between the hosts of a pair, so that fragments also travel as text.
// It also checks the digests of InfluxDB's answers, with which the tests of package influxql compare theirs.
func TestInfluxQLEqualsInfluxDB(t *testing.T) {
	t.Parallel()
	const testdata = "../../node/api/influxql/hosttest/testdata/"
	reference := influxdb.Start(t, "root", "taosdata")
	reference.Exec(`CREATE DATABASE d; CREATE RETENTION POLICY "one-year" ON d DURATION INF REPLICATION 1`)
	reference.Write("d", "", influxdb.Lines())
	reference.Write("d", "one-year", influxdb.PolicyLines())
	pair := testhost.StartPair(t)
	influxdb.Load(pair.Cluster)
	query(t, dial(t, pair.Hosts[1]), "USE d_one_year")

	var digests []string
	for i, q := range influxdb.Queries(t, testdata+"equal.txt") {
		_, want := post(t, reference.Process, q.Path(), "")
		_, got := post(t, pair.Hosts[i%2], q.Path(), "")
		if err := influxdb.Diff(got, want); err != nil || strings.Contains(want, `"error"`) {
			t.Errorf("%+v\n%v", q, err)
		}
		digests = append(digests, influxdb.Digest(want))
	}
	var recording []byte
	for line := range slices.Chunk(digests, 16) {
		recording = fmt.Appendln(recording, strings.Join(line, " "))
	}
	golden.Check(t, "../"+testdata+"equal.digests", recording)
}

// The match takes two billion steps.
func TestInfluxQLStopsAtTimeout(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t, "statementMemory 1GiB", "queryTimeout 1s")
	query(t, root, "CREATE DATABASE d")
	query(t, root, "CREATE STABLE d.m (ts TIMESTAMP, v INT) TAGS (k VARCHAR(16000))")
	query(t, root, "INSERT INTO d.t USING d.m TAGS ('"+strings.Repeat("0", 16_000)+"') VALUES (NOW, 1)")
	began := time.Now()
	_, got := post(t, h, "/query?db=d", influxdb.Form("SELECT v FROM m WHERE k =~ /(?:"+strings.Repeat("0*", 60)+"){1000}x/"))
	if took := time.Since(began); !strings.Contains(got, "timed out") || took > 8*time.Second { // allows for a busy machine
		t.Errorf("got %.200s after %s", got, took)
	}
}
