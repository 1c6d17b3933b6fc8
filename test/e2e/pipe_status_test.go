package e2e

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestPipeStatusAndMetrics connects a single host and a pair with pipes, and checks SHOW
// statements, status and metrics. In the pair it queries the host that leads no group.
func TestPipeStatusAndMetrics(t *testing.T) {
	t.Parallel()
	const secret = "known to the pipe alone"
	one, atOne := startSingle(t)
	_, a, b, _ := startPairWithTable(t)
	atPair := dial(t, b)
	var shown strings.Builder
	shows := func(c *client.Client, statement, words string) {
		t.Helper()
		programs.AwaitSeen(t, statement+" has "+words, func() (bool, string) {
			seen := fmt.Sprintln(c.Query(t.Context(), statement))
			shown.WriteString(seen)
			return strings.Contains(seen, words), seen
		})
	}

	query(t, atPair, "CREATE USER piper PASS '"+secret+"'")
	query(t, atPair, "GRANT REPLICATE ON *.* TO piper")
	query(t, atPair, "CREATE PIPE ba WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='"+one.HTTP+"')")
	query(t, atOne, "CREATE PIPE ab WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='"+a.HTTP+"', 'sink.user'='piper', 'sink.password'='"+secret+"')")
	shows(atPair, "SHOW REPLICATION STREAMS", "RUNNING")
	shows(atPair, "SHOW REPLICATION SOURCES", one.Peer)
	shows(atOne, "SHOW PIPES", "users are not copied")
	shows(atOne, "SHOW GRANTS", "piper")
	shows(atOne, "DESCRIBE d.t", "BIGINT")
	piper := client.DefaultConfig()
	piper.User, piper.Password = "piper", secret
	query(t, programs.DialWith(t, piper, one), "INSERT INTO d.t VALUES (NOW, 4711)")
	shows(atPair, "SELECT n FROM d.t", "4711")

	query(t, atPair, "INSERT INTO d.t VALUES (NOW + 1m, 1)")
	await(t, "the row is counted", func() bool { return columnHasOnly(t, atPair, "SHOW REPLICATION METRICS LAST 1h", "stored_rows", "1") })
	programs.AwaitSeen(t, "status and metrics show the pipe", func() (bool, string) {
		seen := statusAndMetrics(t, one)
		shown.WriteString(seen)
		return strings.Contains(seen, `tnode_pipe_rows_total{outcome="stored",pipe="ab"} 1`) && strings.Contains(seen, `"RUNNING"`), seen
	})

	await(t, "the pipe knows the other host", func() bool { return one.CountLog("http://"+b.HTTP) > 0 })
	query(t, atOne, "ALTER CLUSTER SECRET")
	one.StopWith(syscall.SIGKILL)
	noFileContains(t, one.Dir, secret)
	a.StopWith(syscall.SIGKILL)
	awaitServing(t, one.Start())
	query(t, atOne, "INSERT INTO d.t VALUES (NOW + 2m, 4712)")
	shows(atPair, "SELECT n FROM d.t", "4712")
	if one.CountLog(secret)+a.CountLog(secret)+b.CountLog(secret) > 0 || strings.Contains(shown.String(), secret) {
		t.Error("a log or a result contains the password")
	}
}

// noFileContains fails if a file below dir contains text.
func noFileContains(t *testing.T, dir, text string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if bytes.Contains(content, []byte(text)) {
			t.Errorf("%s contains %q", path, text)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// statusAndMetrics returns the output of tnode status --json and of /metrics for a host.
func statusAndMetrics(t *testing.T, p *process) string {
	t.Helper()
	response, err := http.Get("http://" + p.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	metrics, _ := io.ReadAll(response.Body)
	_, status := runTnode(t, "status", "--json", "-h", p.HTTP)
	return status + string(metrics)
}
