package e2e

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/hostile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

var hostileFor = flag.Duration("hostile-for", 8*time.Second, "how long TestHostileStatements sends generated statements")

// startSmallPair starts two hosts with smallHostBytes each, and gives the account app the tables of package hostile.
func startSmallPair(t *testing.T, rows int) *programs.Cluster {
	c := programs.NewCluster(t, 2)
	for _, h := range c.Hosts {
		limitMemory(t, h, smallHostBytes)
	}
	c.Start()
	for _, s := range []string{
		"CREATE DATABASE d REPLICA 2 VGROUPS 2", "CREATE TABLE d.t (ts TIMESTAMP, n INT)", "CREATE USER app PASS 'something'", "GRANT ALL ON d.* TO app",
	} {
		query(t, c.Client, s)
	}
	config := client.DefaultConfig()
	config.Database = "d"
	config.TryTimeout = config.Timeout // one statement creates 5,000 tables
	inDatabase := programs.DialWith(t, config, c.Hosts...)
	for _, s := range hostile.Setup(rows) {
		query(t, inDatabase, s)
	}
	return c
}

// sendAsApp runs a statement until it ends or the timeout passes, and reports whether a result began.
func sendAsApp(ctx context.Context, h *process, statement string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://app:something@"+h.HTTP+"/rest/sql/d", strings.NewReader(statement))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	head, _ := io.ReadAll(io.LimitReader(response.Body, 10))
	io.Copy(io.Discard, response.Body)
	return string(head) == `{"code":0,`
}

// TestHostileStatements checks that two small hosts survive generated statements without the help
// of the backstop, and keep serving another account.
func TestHostileStatements(t *testing.T) {
	c, seed := startSmallPair(t, 50_000), seeds.For(t)
	ctx, cancel := context.WithTimeout(t.Context(), *hostileFor)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	var sent, answered atomic.Int64
	for i := range uint64(16) {
		clients.Go(func() {
			for r := rand.New(rand.NewPCG(seed, i)); ctx.Err() == nil; sent.Add(1) {
				if sendAsApp(ctx, c.Hosts[i%2], hostile.Random(r), 10*time.Second) {
					answered.Add(1)
				}
			}
		})
	}
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		query(t, c.Client, "INSERT INTO d.t VALUES (NOW, 1)")
		query(t, c.Client, "SELECT LAST(n) FROM d.t")
	}
	t.Logf("%d statements were sent, and %d of them answered", sent.Load(), answered.Load())
	checkPeakMemory(t, c)
}

func checkPeakMemory(t *testing.T, c *programs.Cluster) {
	t.Helper()
	for _, h := range c.Hosts {
		peak, err := rig.PeakMemory(h.Cmd.Process.Pid)
		t.Logf("peak: %d MiB", peak>>20)
		if err != nil || peak > smallHostBytes*7/8 || h.CountLog("memory is almost exhausted")+h.CountLog("panicked") > 0 {
			t.Errorf("the host has used %d MiB (%v), has panicked, or has needed the backstop", peak>>20, err)
		}
	}
}

var hostileRequests = flag.Int("hostile-requests", 20, "the least number of requests of each shape in TestHostileWrites")

// TestHostileWrites checks that two small hosts can flush, compare, back up and reload whatever they have accepted.
func TestHostileWrites(t *testing.T) {
	sample.SkipBulk(t)
	c := startSmallPair(t, 1)
	for _, shape := range hostile.Writes(time.Now()) {
		t.Run(shape.Name, func(t *testing.T) {
			var clients errgroup.Group
			clients.SetLimit(8)
			for i := range max(*hostileRequests, shape.MinRequests) {
				clients.Go(func() error { return writeAsApp(c.Hosts[i%2], shape.Request(i)) })
			}
			if err := clients.Wait(); err != nil {
				t.Error(err)
			}
			checkPeakMemory(t, c)
		})
	}
	query(t, c.Client, "DELETE FROM d.ships") // makes a flush due in each vgroup
	for _, h := range c.Hosts {
		programs.AwaitAfter(t, 3*time.Minute, "the rows are flushed", func() (bool, string) {
			files, _ := filepath.Glob(filepath.Join(h.Dir, "data", "vnode", "*", "*", "*.rows"))
			return len(files) > 0, ""
		})
	}
	// The rate-limited comparison would take minutes to end. The digests read the same rows at once.
	query(t, c.Client, "ALTER CLUSTER COMPARE REPLICAS")
	config := client.DefaultConfig()
	config.Timeout = 3 * time.Minute // the digests share two cores with the comparison and with other tests
	patient := programs.DialWith(t, config, c.Hosts...)
	vnodes, err := patient.Vnodes(t.Context(), c.Hosts[0].HTTP)
	if err != nil {
		t.Fatal(err)
	}
	mustRunTnode(t, "backup", "-h", c.Hosts[1].HTTP, filepath.Join(t.TempDir(), "backup"))
	checkPeakMemory(t, c)
	c.RestartHosts()
	// The client would not repeat an INSERT with NOW that waits too long for the election.
	query(t, c.Client, fmt.Sprintf("INSERT INTO d.t VALUES (%d, 1)", time.Now().UnixMilli()))
	checkSameDigests(t, patient, c.Hosts[0], c.Hosts[1], vnodes[0].Rows+vnodes[1].Rows+1)
	checkPeakMemory(t, c)
}

// writeAsApp sends an INSERT or line protocol, and repeats it while the host is busy.
func writeAsApp(h *process, body string) error {
	path := "/write?db=d&precision=ms"
	if strings.HasPrefix(body, "INSERT") {
		path = "/rest/sql/d"
	}
	for tries := 1; ; tries++ {
		response, err := http.Post("http://app:something@"+h.HTTP+path, "text/plain", strings.NewReader(body))
		if err != nil {
			return err
		}
		answer, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode == http.StatusNoContent || strings.HasPrefix(string(answer), `{"code":0,`) {
			return nil
		}
		if response.StatusCode != http.StatusServiceUnavailable || tries == 5 {
			return fmt.Errorf("%s: %.300s", response.Status, answer)
		}
	}
}

// TestQueryStorm checks that writes and short queries succeed beside more endless queries than a
// connection between the hosts can carry, and that these end with their clients.
func TestQueryStorm(t *testing.T) {
	const queriesPerHost = 300
	c := programs.NewCluster(t, 2, "statementMemory 8GiB").Start()
	for _, s := range []string{
		"CREATE DATABASE d REPLICA 2 VGROUPS 1", "CREATE TABLE d.t (ts TIMESTAMP, n INT)", "CREATE USER app PASS 'something'", "GRANT READ ON d.* TO app",
		"INSERT INTO d.t VALUES " + formatList(20_000, "(NOW - #s, #)"),
	} {
		query(t, c.Client, s)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for i := range 2 * queriesPerHost {
		clients.Go(func() {
			for ctx.Err() == nil {
				sendAsApp(ctx, c.Hosts[i%2], "SELECT MAX(MD5(REPEAT('x', 30000 + n))) FROM t", time.Hour)
			}
		})
	}
	running := func() int { return len(programs.Column(t, query(t, c.Client, "SHOW QUERIES"), "sql")) }
	await(t, "the queries run", func() bool { return running() > 2*queriesPerHost-10 })
	for i, h := range c.Hosts {
		direct := dial(t, h)
		for n := range 10 {
			query(t, direct, fmt.Sprintf("INSERT INTO d.t VALUES (NOW + %dh, %d)", 1+10*i+n, n))
			checkCells(t, direct, "SELECT LAST(n) FROM d.t", fmt.Sprint(n))
		}
	}
	cancel()
	await(t, "the queries have ended", func() bool { return running() == 0 })
}
