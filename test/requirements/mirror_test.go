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
	a, b := twoSites(t)
	a.create(t, "plant", "VGROUPS 2")
	b.create(t, "plant", "VGROUPS 3")
	step(t, "a statement for each direction, from the shell", func(t *testing.T) {
		shell := func(at *site, statement string, words ...string) {
			checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", at.HTTP, "-s", statement), 0, words...)
		}
		sink := func(s *site) string {
			return " with sink ('sink'='iotdb-thrift-sink', 'sink.ip'='localhost', 'sink.port'='" + strings.Split(s.HTTP, ":")[1] + "')"
		}
		shell(a, "create pipe AB with source ('source.forwarding-pipe-requests'='false')"+sink(b))
		// An initial sync requests a resync of the pipes into its cluster. One of ba would skip the echo that is counted below.
		b.await(t, "SHOW REPLICATION SOURCES", "both streams of ab", func(l listing) bool { return len(l.where("current="+positive)) == 2 })
		shell(b, "create pipe BA"+sink(a)) // omits source.forwarding-pipe-requests
		settle(t, a, b)
		for _, s := range []*site{a, b} {
			shell(s, "show cluster; show dnodes; show pipes", "ready", "RUNNING")
			s.show(t, "SHOW REPLICATIONS").want(t, 1, "state=ENABLED", "refusals=0/30")
		}
	})
	testMirroring(t, a, b)
	testOutages(t, a, b)
}

// TestConflictRows writes the same row on both clusters while one pipe is stopped.
func TestConflictRows(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "not-yet", "conflicts.sql")
	a, b := siteOf(t, programs.NewHost(t, "", "").Start()).ready(t), siteOf(t, programs.NewHost(t, "", "", "conflictFile "+file).Start()).ready(t)
	a.create(t, "plant", "")
	a.run(t, "CREATE PIPE ab WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
	b.run(t, "CREATE PIPE ba WITH SINK ('sink.node-urls'='"+a.HTTP+"')")
	a.run(t, "CREATE TABLE plant.t (ts TIMESTAMP, v INT, note VARCHAR(9))")
	for n := range 3 { // A resync counts rows differently. These rounds ensure that no resync is still pending.
		a.write(t, "plant", 20*n, 20*n+10)
		b.awaitCount(t, "plant", 20*n+10)
		b.write(t, "plant", 20*n+10, 20*n+20)
		converge(t, a, b, "plant", 20*n+20)
		if settle(t, a, b); n == 0 {
			a.run(t, "STOP PIPE ab", "START PIPE ab") // In the new handshake, ab learns that the initial sync of ba has requested a resync.
		}
	}
	a.run(t, "STOP PIPE ab")
	a.awaitRows(t, "SHOW PIPES", "state=DISABLED")
	a.run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'it''s') (%d, 2, 'same')", yesterday, yesterday+1))
	b.run(t, fmt.Sprintf("INSERT INTO plant.t VALUES (%d, 1, 'later') (%d, 2, 'same')", yesterday, yesterday+1))
	a.run(t, "START PIPE ab")
	a.await(t, showStreams, "a refusal that names the key", func(l listing) bool { return strings.Contains(fmt.Sprint(l), "conflictFile") })
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	settle(t, a, b)
	a.show(t, "SHOW REPLICATION METRICS").want(t, 1, "conflict_rows=1")
	b.show(t, "SHOW REPLICATION METRICS").want(t, 1, "conflict_rows=0")
	a.show(t, "SELECT note FROM plant.t").want(t, 1, "note=later")

	shell := command(t, programs.Path("tnode"), "sql", "-h", b.HTTP)
	shell.Stdin = strings.NewReader(readFile(t, file))
	checkCommand(t, shell, 0)
	settle(t, a, b)
	a.show(t, "SELECT v, note FROM plant.t").want(t, 1, "v=1", "note=it's")
}

func testMirroring(t *testing.T, a, b *site) {
	step(t, "one copy, and no echo", func(t *testing.T) {
		a.write(t, "plant", 0, 1)
		settle(t, a, b)
		a.show(t, "SHOW REPLICATION METRICS").want(t, 1, "sent_rows=1", "stored_rows=1")
		b.awaitRows(t, "SHOW REPLICATION METRICS", "filtered_rows=1") // settle does not wait for the stream's counters
		b.show(t, "SHOW REPLICATION METRICS").want(t, 1, "sent_rows=0", "filtered_rows=1")
	})
	step(t, "tasks and stream positions", func(t *testing.T) {
		// The initial sync of ba requests a resync of ab. If that is still pending, it carries the row.
		task := a.show(t, "SHOW REPLICATION TASKS").want(t, 1, "kind=(ship|compare)", "rows=1", "state=FINISHED", "end_time=.+", "details=")
		group := "vgroup_id=" + task.cell("vgroup_id")
		a.show(t, showStreams).want(t, 1, group, "sink=http://localhost:.*", "current="+positive)
		b.show(t, "SHOW REPLICATION SOURCES").want(t, 1, group, "pipe=ab", "source="+a.Peer, "current="+positive)
	})
	step(t, "metrics of a window", func(t *testing.T) {
		a.show(t, "SHOW REPLICATION METRICS LAST 300s").want(t, 1, "sent_rows=1", "tasks="+positive, "mean_ms=.*[1-9].*")
		a.awaitRows(t, "SHOW REPLICATION METRICS LAST 1s", "tasks=0")
		a.show(t, "SHOW REPLICATION METRICS").want(t, 1, "sent_rows=1")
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
		a.write(t, "plant", 0, 600)
		b.write(t, "plant", 400, 1000)
		converge(t, a, b, "plant", 1000)
	})
	step(t, "schema changes and rows are replicated in order", func(t *testing.T) {
		a.run(t, "ALTER STABLE plant.meters ADD COLUMN w INT", "ALTER TABLE plant.m0 SET TAG k = 70", "DELETE FROM plant.m0", "DROP TABLE plant.m1")
		for n := range 20 {
			a.run(t, fmt.Sprintf("INSERT INTO plant.m0 (ts, w) VALUES (%d, %d)", yesterday, n))
		}
		converge(t, a, b, "plant", 751)
		b.show(t, "SELECT k, w FROM plant.m0").want(t, 1, "k=70", "w=19")
		b.show(t, "SHOW plant.TABLES").want(t, 7)
		b.write(t, "plant", 0, 1000)
		converge(t, a, b, "plant", 1000)
	})
}

func testOutages(t *testing.T, a, b *site) {
	step(t, "one hangs, and the other does not wait for it", func(t *testing.T) {
		b.Freeze()
		began := time.Now()
		for n := 1000; n < 1020; n++ {
			a.write(t, "plant", n, n+1)
		}
		if each := time.Since(began) / 20; each > time.Second {
			t.Errorf("a write took %v", each)
		}
		b.kill()
	})
	step(t, "the backlog survives a crash of the source", func(t *testing.T) {
		a.write(t, "plant", 1020, 2000)
		a.kill()
		b.boot(t)
		b.write(t, "plant", 2000, 3000)
		a.boot(t)
		converge(t, a, b, "plant", 3000)
		a.show(t, "SHOW REPLICATION METRICS").want(t, 1, "resynced_rows=0") // the rows came from the WAL
	})
	step(t, "stop the pipes, then the hosts", func(t *testing.T) {
		a.run(t, "stop pipe AB")
		a.Stop()
		b.run(t, "stop pipe BA")
		b.write(t, "plant", 3000, 3100)
		b.Stop()
		a.boot(t)
		b.boot(t)
		b.awaitRows(t, "SHOW PIPES", "state=DISABLED")
		a.run(t, "start pipe AB")
		b.run(t, "start pipe BA")
		converge(t, a, b, "plant", 3100)
	})
	step(t, "more vgroups while both write", func(t *testing.T) {
		a.run(t, "ALTER DATABASE plant VGROUPS 4")
		rows := 3100
		a.await(t, showStreams, "four streams", func(l listing) bool {
			a.write(t, "plant", rows, rows+8)
			b.write(t, "plant", rows+8, rows+16)
			rows += 16
			return len(l) == 4
		})
		b.write(t, "plant", rows, 20_000)
		converge(t, a, b, "plant", 20_000)
	})
	step(t, "a host gets another address", func(t *testing.T) {
		b.Stop()
		moved := strings.NewReplacer("127.0.0.1", "127.0.0.2")
		b.Peer, b.HTTP = moved.Replace(b.Peer), moved.Replace(b.HTTP)
		b.Configure("bind 127.0.0.2", "fqdn 127.0.0.2", "firstEp "+b.Peer)
		b = siteOf(t, b.Start()).ready(t)
		a.write(t, "plant", 20_000, 20_100)
		a.pipe(t, 0, "start --both -t "+b.Peer).want(t, 2, "pipe=ab|ba")
		converge(t, a, b, "plant", 20_100)
	})
}
