package hosttest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestPipeStatusAndMetrics connects a single host and a pair with pipes, and checks SHOW
// statements, status and metrics. In the pair it queries the host that leads no group.
func TestPipeStatusAndMetrics(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const secret = "known to the pipe alone"
		one, atOne := testhost.Single(t)
		_, a, b, _ := testhost.PairWithTable(t)
		atPair := programs.Dial(t, b)
		var shown strings.Builder
		shows := func(c *client.Client, statement, words string) {
			t.Helper()
			programs.AwaitSeen(t, statement+" has "+words, func() (bool, string) {
				seen := fmt.Sprintln(c.Query(t.Context(), statement))
				shown.WriteString(seen)
				return strings.Contains(seen, words), seen
			})
		}

		programs.Query(t, atPair, "CREATE USER piper PASS '"+secret+"'")
		programs.Query(t, atPair, "GRANT REPLICATE ON *.* TO piper")
		programs.Query(t, atPair, "CREATE PIPE ba WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='"+one.HTTP+"')")
		programs.Query(t, atOne, "CREATE PIPE ab WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='"+a.HTTP+"', 'sink.user'='piper', 'sink.password'='"+secret+"')")
		shows(atPair, "SHOW REPLICATION STREAMS", "RUNNING")
		shows(atPair, "SHOW REPLICATION SOURCES", one.Peer)
		shows(atOne, "SHOW PIPES", "users are not copied")
		shows(atOne, "SHOW GRANTS", "piper")
		shows(atOne, "DESCRIBE d.t", "BIGINT")
		piper := client.DefaultConfig()
		piper.User, piper.Password = "piper", secret
		programs.Query(t, programs.DialWith(t, piper, one), "INSERT INTO d.t VALUES (NOW, 4711)")
		shows(atPair, "SELECT n FROM d.t", "4711")

		programs.Query(t, atPair, "INSERT INTO d.t VALUES (NOW + 1m, 1)")
		programs.Await(t, "the row is counted", func() bool {
			return programs.ColumnHasOnly(t, atPair, "SHOW REPLICATION METRICS LAST 1h", "stored_rows", "1")
		})
		programs.AwaitSeen(t, "status and metrics show the pipe", func() (bool, string) {
			status, err := atOne.Status(t.Context(), one.HTTP)
			must(t, err)
			text, err := json.Marshal(status)
			must(t, err)
			seen := string(text) + testhost.Metrics(t, one)
			shown.WriteString(seen)
			return strings.Contains(seen, `tnode_pipe_rows_total{outcome="stored",pipe="ab"} 1`) && strings.Contains(seen, `"RUNNING"`), seen
		})

		programs.Await(t, "the pipe knows the other host", func() bool { return one.CountLog("http://"+b.HTTP) > 0 })
		programs.Query(t, atOne, "ALTER CLUSTER SECRET")
		one.Stop()
		noFileContains(t, one.Dir, secret)
		a.Stop()
		programs.AwaitServing(t, one.Start())
		programs.Query(t, atOne, "INSERT INTO d.t VALUES (NOW + 2m, 4712)")
		shows(atPair, "SELECT n FROM d.t", "4712")
		if one.CountLog(secret)+a.CountLog(secret)+b.CountLog(secret) > 0 || strings.Contains(shown.String(), secret) {
			t.Error("a log or a result contains the password")
		}
	})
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
