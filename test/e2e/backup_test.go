package e2e

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// checkTnodeFails runs tnode and expects exit code 1 and output that contains words.
func checkTnodeFails(t *testing.T, words string, args ...string) {
	t.Helper()
	if code, out := runTnode(t, args...); code != 1 || !strings.Contains(out, words) {
		t.Errorf("tnode %s: exit code %d, want 1 and %q: %s", strings.Join(args, " "), code, words, out)
	}
}

// mustRunTnode runs tnode, expects it to succeed and returns its output.
func mustRunTnode(t *testing.T, args ...string) string {
	t.Helper()
	code, out := runTnode(t, args...)
	if code != 0 {
		t.Fatalf("tnode %s: exit code %d: %s", strings.Join(args, " "), code, out)
	}
	return out
}

// dumpRows returns the rows of every table in database, and those of the super table pumps with
// their tags.
func dumpRows(t *testing.T, c *client.Client, database string) map[string][][]any {
	t.Helper()
	all := map[string][][]any{}
	for _, table := range column(t, query(t, c, "SHOW "+database+".TABLES"), "table_name") {
		all[table] = query(t, c, "SELECT * FROM "+database+".`"+table+"`").Data
	}
	all["pumps with tags"] = query(t, c, "SELECT tbname, ts, v, s, site, n FROM "+database+".pumps ORDER BY tbname, ts").Data
	return all
}

// TestRestoreFailsOver kills the leading host while a restore is connected to it. The restore must
// continue through the other host.
func TestRestoreFailsOver(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	checkRestoreSurvives(t, c, dial(t, b), a.HTTP+","+b.HTTP, func() { a.StopWith(syscall.SIGKILL) })
}

// TestRestoreWaitsForItsHost restarts a single-host cluster during a restore.
func TestRestoreWaitsForItsHost(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	checkRestoreSurvives(t, c, c, h.HTTP, func() { h.StopWith(syscall.SIGKILL); h.Start() })
}

// checkRestoreSurvives calls fault during a restore through hosts, a comma-separated list. It then
// verifies the restored rows with the client after.
func checkRestoreSurvives(t *testing.T, c, after *client.Client, hosts string, fault func()) {
	t.Helper()
	query(t, c, fmt.Sprintf("CREATE DATABASE d REPLICA %d VGROUPS 2", 1+strings.Count(hosts, ",")))
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	const statements, each = 60, 10_000
	for s := range statements {
		var insert strings.Builder
		insert.WriteString("INSERT INTO d.t VALUES")
		for i := range each {
			fmt.Fprintf(&insert, "(%d,%d)", 1_700_000_000_000+s*each+i, i*7919%each)
		}
		query(t, c, insert.String())
	}
	const sums = "SELECT COUNT(*), SUM(n), FIRST(n), LAST(n) FROM "
	want := query(t, c, sums+"d.t").Data
	dir := filepath.Join(t.TempDir(), "b")
	mustRunTnode(t, "backup", "-h", hosts, dir)
	if strings.Contains(hosts, ",") {
		awaitInSync(t, c) // otherwise the other host may be unable to become leader
	}
	ended := make(chan string, 1)
	go func() {
		code, out := runTnode(t, "restore", "-h", hosts, "--as", "e", dir)
		ended <- fmt.Sprint(code, " ", out)
	}()
	await(t, "the first rows are restored", func() bool {
		rows, err := c.Query(t.Context(), "SELECT n FROM e.t LIMIT 1")
		return err == nil && len(rows.Data) > 0
	})
	fault()
	if out := <-ended; !strings.HasPrefix(out, "0 ") {
		t.Fatalf("exit code %s", out)
	}
	if got := query(t, after, sums+"e.t").Data; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
