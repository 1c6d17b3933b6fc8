package requirements

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestMirror sets up two-way replication between two clusters using only SQL.
func TestMirror(t *testing.T) {
	t.Parallel()
	a, b := twoProcesses(t)
	a.Create(t, "plant", "VGROUPS 2")
	b.Create(t, "plant", "VGROUPS 3")
	step(t, "a statement for each direction, from the shell", func(t *testing.T) {
		shell := func(at *site, statement string, words ...string) {
			checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", at.HTTP, "-s", statement), 0, words...)
		}
		sink := func(s *site) string {
			return " with sink ('sink'='iotdb-thrift-sink', 'sink.ip'='localhost', 'sink.port'='" + strings.Split(s.HTTP, ":")[1] + "')"
		}
		shell(a, "create pipe AB with source ('source.forwarding-pipe-requests'='false')"+sink(b))
		// An initial sync requests a resync of the pipes into its cluster. One of ba would skip the echo that is counted below.
		b.Await(t, "SHOW REPLICATION SOURCES", "both streams of ab", func(l listing) bool { return len(l.Where("current="+positive)) == 2 })
		shell(b, "create pipe BA"+sink(a)) // omits source.forwarding-pipe-requests
		settle(t, a, b)
		for _, s := range []*site{a, b} {
			shell(s, "show cluster; show dnodes; show pipes", "ready", "RUNNING")
			s.Show(t, "SHOW REPLICATIONS").Want(t, 1, "state=ENABLED", "refusals=0/30")
		}
	})
	testMirroring(t, a, b)
	testOutages(t, a, b)
}

// TestConflictRows writes the same row on both clusters while one pipe is stopped.
func TestConflictRows(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "not-yet", "conflicts.sql")
	a, b := startSite(t), startSite(t, "conflictFile "+file)
	a.Create(t, "plant", "")
	a.Run(t, "CREATE PIPE ab WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
	b.Run(t, "CREATE PIPE ba WITH SINK ('sink.node-urls'='"+a.HTTP+"')")
	a.Run(t, "CREATE TABLE plant.t (ts TIMESTAMP, v INT, note VARCHAR(9))")
	for n := range 3 { // A resync counts rows differently. These rounds ensure that no resync is still pending.
		a.Write(t, "plant", 20*n, 20*n+10)
		b.AwaitCount(t, "plant", 20*n+10)
		b.Write(t, "plant", 20*n+10, 20*n+20)
		converge(t, a, b, "plant", 20*n+20)
		if settle(t, a, b); n == 0 {
			a.Run(t, "STOP PIPE ab", "START PIPE ab") // In the new handshake, ab learns that the initial sync of ba has requested a resync.
		}
	}
	a.Run(t, "STOP PIPE ab")
	a.AwaitRows(t, "SHOW PIPES", "state=DISABLED")
	a.Run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'it''s') (%d, 2, 'same')", yesterday, yesterday+1))
	b.Run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'later') (%d, 2, 'same')", yesterday, yesterday+1))
	a.Run(t, "START PIPE ab")
	a.Await(t, showStreams, "a refusal that names the key", func(l listing) bool { return strings.Contains(fmt.Sprint(l), "conflictFile") })
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	settle(t, a, b)
	a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "conflict_rows=1")
	b.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "conflict_rows=0")
	a.Show(t, "SELECT note FROM plant.t").Want(t, 1, "note=later")

	shell := command(t, programs.Path("tnode"), "sql", "-h", b.HTTP)
	shell.Stdin = strings.NewReader(readFile(t, file))
	checkCommand(t, shell, 0)
	settle(t, a, b)
	a.Show(t, "SELECT v, note FROM plant.t").Want(t, 1, "v=1", "note=it's")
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
		resp, err := http.Get("http://" + a.HTTP + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		metrics, err := io.ReadAll(resp.Body)
		shown := regexp.MustCompile(`tnode_pipe_\w+`).FindAllString(readFile(t, "../../packaging/grafana/dashboard.json"), -1)
		// A running pipe that keeps up has no sample of these two.
		shown = slices.DeleteFunc(shown, func(name string) bool {
			return name == "tnode_pipe_resync_percent" || name == "tnode_pipe_runway_seconds"
		})
		if err != nil || len(shown) == 0 || slices.ContainsFunc(shown, func(name string) bool { return !strings.Contains(string(metrics), name+" ") }) {
			t.Errorf("the dashboard has %q; got %v\n%s", shown, err, metrics)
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

func testOutages(t *testing.T, a, b *site) {
	step(t, "one hangs, and the other does not wait for it", func(t *testing.T) {
		b.Freeze()
		began := time.Now()
		for n := 1000; n < 1020; n++ {
			a.Write(t, "plant", n, n+1)
		}
		if each := time.Since(began) / 20; each > time.Second {
			t.Errorf("a write took %v", each)
		}
		b.kill()
	})
	step(t, "the backlog survives a crash of the source", func(t *testing.T) {
		a.Write(t, "plant", 1020, 2000)
		a.kill()
		b.Boot(t)
		b.Write(t, "plant", 2000, 3000)
		a.Boot(t)
		converge(t, a, b, "plant", 3000)
		a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "resynced_rows=0") // the rows came from the WAL
	})
	step(t, "stop the pipes, then the hosts", func(t *testing.T) {
		a.Run(t, "stop pipe AB")
		a.Stop()
		b.Run(t, "stop pipe BA")
		b.Write(t, "plant", 3000, 3100)
		b.Stop()
		a.Boot(t)
		b.Boot(t)
		b.AwaitRows(t, "SHOW PIPES", "state=DISABLED")
		a.Run(t, "start pipe AB")
		b.Run(t, "start pipe BA")
		converge(t, a, b, "plant", 3100)
	})
	step(t, "more vgroups while both write", func(t *testing.T) {
		a.Run(t, "ALTER DATABASE plant VGROUPS 4")
		rows := 3100
		a.Await(t, showStreams, "four streams", func(l listing) bool {
			a.Write(t, "plant", rows, rows+8)
			b.Write(t, "plant", rows+8, rows+16)
			rows += 16
			return len(l) == 4
		})
		b.Write(t, "plant", rows, 20_000)
		converge(t, a, b, "plant", 20_000)
	})
	step(t, "a host gets another address", func(t *testing.T) {
		b.Stop()
		moved := strings.NewReplacer("127.0.0.1", "127.0.0.2")
		b.Peer, b.HTTP = moved.Replace(b.Peer), moved.Replace(b.HTTP)
		b.Configure("bind 127.0.0.2", "fqdn 127.0.0.2", "firstEp "+b.Peer)
		b = siteOf(t, b.Start()).ready(t)
		a.Write(t, "plant", 20_000, 20_100)
		a.pipe(t, 0, "start --both -t "+b.Peer).Want(t, 2, "pipe=ab|ba")
		converge(t, a, b, "plant", 20_100)
	})
}
