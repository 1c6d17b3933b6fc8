package hosttest

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/resultset"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

var (
	queryCount  = flag.Int("queries", 150, "number of random queries in each phase of TestDifferential; -short runs a quarter")
	maxFailures = flag.Int("failures", 5, "number of wrong results to print in each phase of TestDifferential")
)

// TestDifferential compares the results of random queries, and of variants that must not change them,
// with those of a naive evaluator. The evaluator follows TDengine's documented behaviour except for
// docs/reference/tdengine.md, and must not use the parser or the query engine.
func TestDifferential(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		g := &generator{Rand: rand.New(rand.NewPCG(seeds.For(t), 0))}
		pair := testhost.StartPair(t)
		pair.Exec("CREATE DATABASE plant REPLICA 2 VGROUPS 3 KEEP 36500")
		config := client.DefaultConfig()
		config.Database = "plant"
		clients := each(pair.Hosts, func(h *programs.Process) *client.Client { return programs.DialWith(t, config, h) })
		pair.Exec("CREATE DATABASE " + otherDatabase + " REPLICA 2 VGROUPS 1 KEEP 36500")
		config.Database = otherDatabase
		other := programs.DialWith(t, config, pair.Hosts[0])
		execute := func(statements []string) {
			for _, s := range statements {
				programs.Query(t, clients[0], s)
				programs.Query(t, other, s)
			}
		}

		execute(g.create())
		divisor := 1
		if testing.Short() {
			divisor = 10
		}
		execute(g.write(divisor))
		compareQueries(t, g, "heads", clients...)

		pair.RestartHosts() // a clean stop flushes the heads
		pair.AwaitHealthy()
		compareQueries(t, g, "files", clients...)

		execute(g.write(4 * divisor))
		compareQueries(t, g, "heads and files", clients...)

		if testing.Short() {
			return // the failover needs much data
		}
		for _, s := range bulkStatements() {
			programs.Query(t, clients[0], s)
		}
		pair.AwaitHealthy()
		master := pair.Master("plant")
		survivor := clients[1-master]
		var queries sync.WaitGroup
		defer queries.Wait()
		readBulk(t, survivor, func() {
			queries.Go(func() { compareQueries(t, g, "failover", survivor) })
			pair.Hosts[master].Stop()
		})
	})
}

// compareQueries sends random queries, each with one of its variants, to the clients in turn, and checks the results.
func compareQueries(t *testing.T, g *generator, phase string, clients ...*client.Client) {
	failures := 0
	count := *queryCount
	if testing.Short() {
		count = (count + 3) / 4
	}
	for i := range count {
		q, want := g.next()
		for _, statement := range []string{q.String(), pick(g, g.variants(q)...)} {
			got, err := resultset.Query(t.Context(), clients[i%len(clients)], statement)
			if err == nil {
				err = resultset.Diff(q.normalize(withoutUnused(got, statement)), want)
			}
			if err != nil {
				if failures++; failures <= *maxFailures {
					t.Logf("%s, query %d: %s\n%v", phase, i, statement, err)
				}
				break
			}
		}
	}
	if failures > 0 {
		t.Errorf("%s: %d of %d queries failed", phase, failures, count)
	}
}

// The super table bulk holds 32 MB, far more than the socket buffers and one page from each vgroup.
// All its tables have the same timestamps, so pages end between rows with equal sort keys.
const bulkTables, bulkTimes = 41, 800

var bulkPadding = strings.Repeat("x", 1000)

func bulkStatements() []string {
	statements := []string{"CREATE STABLE bulk (ts TIMESTAMP, n INT, padding VARCHAR(1000)) TAGS (id INT)"}
	var values []byte
	for n := range bulkTimes {
		values = fmt.Appendf(values, "(%d, %d, '%s')", int64(startTime)+int64(n), n, bulkPadding)
	}
	for id := range bulkTables {
		statements = append(statements, fmt.Sprintf("INSERT INTO bulk%d USING bulk TAGS (%d) VALUES %s", id, id, values))
	}
	return statements
}

// readBulk checks that every row of bulk arrives once and in time order. It calls interrupt after a
// tenth of the rows. The client does not retry a stream that has started, so the host must resume it.
func readBulk(t *testing.T, c *client.Client, interrupt func()) {
	stream, err := c.Stream(t.Context(), "SELECT n, id, padding FROM bulk ORDER BY ts")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	seen := map[[2]any]bool{}
	for i := 0; stream.Next(); i++ {
		r := stream.Row()
		if client.Text(r[0]) != fmt.Sprint(i/bulkTables) || seen[[2]any(r)] || r[2] != bulkPadding {
			t.Fatalf("row %d of the stream is out of order, repeated or damaged: %.20v", i, r)
		}
		seen[[2]any(r)] = true
		if i == bulkTables*bulkTimes/10 {
			interrupt()
		}
	}
	if err := stream.Err(); err != nil || len(seen) != bulkTables*bulkTimes {
		t.Fatalf("the stream ended after %d of %d rows: %v", len(seen), bulkTables*bulkTimes, err)
	}
}
