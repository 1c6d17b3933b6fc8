package churn

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var (
	series   = flag.Int("series", 0, "total number of series; 0 skips the benchmark")
	active   = flag.Int("active", 20_000, "number of series in a generation")
	interval = flag.Duration("interval", 5*time.Second, "least time between two generations")
	padding  = flag.Int("padding", 0, "bytes of text in each row; they make a short run flush and reuse its WAL")
	profiles = flag.String("profiles", "", "directory that receives a heap profile for each measurement")
)

const (
	// A row is written with an old timestamp, so that it expires rowLifetime later.
	createDatabase = "CREATE DATABASE d VGROUPS 2 DURATION 20m KEEP 60m REPLICA %d"
	keep           = time.Hour
	rowLifetime    = 15 * time.Second

	rowsPerSeries = 2
	batchLines    = 5000
	reportLines   = 20
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *series == 0 {
		os.Exit(m.Run())
	}
	os.Exit(programs.Main(m, "../../.."))
}

func TestChurn(t *testing.T) {
	if *series == 0 {
		t.Skip("make bench runs it")
	}
	source := programs.NewCluster(t, 2).Start()
	sink := programs.NewCluster(t, 1).Start()
	clusters := []*programs.Cluster{source, sink}
	for _, c := range clusters {
		programs.Query(t, c.Client, fmt.Sprintf(createDatabase, len(c.Hosts)))
		c.AwaitHealthy()
	}
	programs.Query(t, source.Client, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.Hosts[0].HTTP+"')")
	hosts := []*host{
		{name: "source-1", cluster: source, process: source.Hosts[0]},
		{name: "source-2", cluster: source, process: source.Hosts[1]},
		{name: "sink", cluster: sink, process: sink.Hosts[0]},
	}

	began := time.Now()
	generations := *series / *active
	pace := time.NewTicker(*interval)
	defer pace.Stop()
	for generation := range generations {
		for range rowsPerSeries {
			send(t, source.Hosts[0], generation)
		}
		for _, c := range clusters {
			awaitGeneration(c, generation)
		}
		for _, h := range hosts {
			h.measure(time.Since(began), (generation+1)**active)
		}
		<-pace.C
	}
	for _, h := range hosts {
		h.report()
	}
	for _, c := range clusters {
		programs.AwaitAfter(t, rowLifetime, "all series expire", func() (bool, string) {
			tables := countTables(c)
			return tables == 0, fmt.Sprint(tables, " tables")
		})
	}
}

// send writes one row to each series of a generation.
func send(t *testing.T, to *programs.Process, generation int) {
	for first := 0; first < *active; first += batchLines {
		ts := time.Now().Add(rowLifetime - keep).UnixNano()
		var lines strings.Builder
		for i := first; i < min(first+batchLines, *active); i++ {
			fmt.Fprintf(&lines, "container,generation=%d,id=%016x,node=n%d cpu=%d.5,memory=%di,note=\"%0*d\" %d\n",
				generation, generation**active+i, i%100, i%97, i, *padding, i, ts)
		}
		status, answer, err := load.Post(t.Context(), to.HTTP, "/write?db=d", lines.String())
		if status != http.StatusNoContent {
			t.Fatalf("write generation %d: status %d, %s, %v", generation, status, answer, err)
		}
	}
}

// awaitGeneration waits until a cluster has all rows of a generation. The query keeps the tag index in use.
func awaitGeneration(c *programs.Cluster, generation int) {
	query := fmt.Sprintf("SELECT COUNT(*) FROM d.container WHERE generation = '%d'", generation)
	programs.AwaitSeen(c.T, query, func() (bool, string) {
		rows, err := c.Client.Query(c.T.Context(), query)
		if err != nil {
			return false, err.Error()
		}
		return rows.Text(0, 0) == fmt.Sprint(rowsPerSeries**active), rows.Text(0, 0)
	})
}

func countTables(c *programs.Cluster) int64 {
	n, _ := programs.Query(c.T, c.Client, "SELECT ntables FROM information_schema.ins_databases WHERE name = 'd'").Int(0, 0)
	return n
}
