package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestPipeShipsDropsAfterWALTruncation checks that drops and rows reach the sink although the WAL
// was truncated at a lowered WAL_RETENTION_SIZE, and that grants are removed with their tables.
func TestPipeShipsDropsAfterWALTruncation(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, source := testhost.Single(t)
		b, sink := testhost.Single(t)
		run := func(statements ...string) {
			t.Helper()
			for _, s := range statements {
				programs.Query(t, source, s)
			}
		}
		arrive := func(from, to int) {
			t.Helper()
			programs.InsertRows(t, source, from, to)
			programs.Await(t, "the rows arrive", func() bool {
				return programs.ColumnHasOnly(t, sink, "SELECT COUNT(*) AS n FROM d.t", "n", fmt.Sprint(to))
			})
		}
		const columns = " (ts TIMESTAMP, n BIGINT)"
		run("CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.gone"+columns, "CREATE TABLE d.recreated"+columns, "CREATE STABLE d.s"+columns+" TAGS (k INT)",
			"CREATE TABLE d.child USING d.s TAGS (1)", "CREATE TABLE d.t"+columns, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		arrive(0, 1)
		programs.Query(t, sink, "CREATE USER u PASS 'long-enough-1'")
		for _, table := range []string{"gone", "recreated", "child", "t"} {
			programs.Query(t, sink, "GRANT READ ON d."+table+" TO u")
		}

		run("STOP PIPE p", "DROP TABLE d.gone, d.recreated", "CREATE TABLE d.recreated"+columns, "DROP STABLE d.s", "ALTER DATABASE d WAL_RETENTION_SIZE 1")
		programs.Await(t, "the pipe has stopped", func() bool { return programs.ColumnHasOnly(t, source, "SHOW PIPES", "status", "PAUSED") })
		programs.InsertRows(t, source, 1, 50)
		programs.Await(t, "the WAL is truncated at its retention limit", func() bool { return a.CountLog("retained for pipes was truncated") > 0 })
		run("START PIPE p")
		arrive(50, 51)
		programs.Await(t, "the grants on dropped tables are removed", func() bool {
			return strings.Join(programs.Column(t, programs.Query(t, sink, "SHOW USER PRIVILEGES"), "table_name"), "") == "t"
		})
	})
}
