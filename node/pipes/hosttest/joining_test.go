package hosttest

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// A database is held back because the sink has its own. The source removes rows and a table before an operator merges it.
func TestMergeHoldsBackEarlierRemoval(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source, sink := twoSites(t)
		source.Run(t, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+sink.HTTP+"')")
		for v, s := range []*site{sink, source} {
			s.Run(t, "CREATE DATABASE pay VGROUPS 1")
			for _, table := range []string{"pay.emptied", "pay.gone", "pay.other"} {
				s.Run(t, "CREATE TABLE "+table+" (ts TIMESTAMP, v INT)", fmt.Sprintf("INSERT INTO %s VALUES (NOW - %dd, %d)", table, v, v+1))
			}
		}
		source.AwaitRows(t, "SHOW PIPES", "note=.*has its own database.*")
		source.Run(t, "DELETE FROM pay.emptied", "DROP TABLE pay.gone")
		time.Sleep(5 * time.Millisecond) // the time of a statement is exact to a millisecond

		source.Run(t, "ALTER PIPE p ADD DATABASE pay MODIFY SINK ('sink.merge'='true')")
		sink.AwaitRows(t, "SELECT SUM(v) AS total FROM pay.other", "total=3")
		for _, table := range []string{"pay.emptied", "pay.gone"} {
			sink.Show(t, "SELECT SUM(v) AS total FROM "+table).Want(t, 1, "total=1")
		}
		source.AwaitRows(t, "SHOW ALARMS", "code=PIPE_STOPPED", "description=.*before this pipe joined.*")
	})
}

// A source with a pipe removes something, and later gets a pipe to a cluster with its own table of that name.
func TestNewPipeHoldsBackEarlierRemoval(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const (
			table  = "CREATE TABLE DB.t (ts TIMESTAMP, v INT, w INT)"
			stable = "CREATE STABLE DB.s (ts TIMESTAMP, v INT, w INT) TAGS (k INT); CREATE TABLE DB.t USING DB.s TAGS (1)"
			again  = "; INSERT INTO DB.t (ts, v) VALUES (NOW, 8)"

			keepTable  = "DROP [A-Z]+ \\S+; UNDROP [A-Z]+ \\w+\\.\\w"
			dropTable  = "DROP [A-Z]+ \\w+\\.\\w"
			keepRows   = "INSERT INTO .*? < '[^']+'"
			deleteRows = "DELETE FROM .*? < '[^']+'"
		)
		cases := []struct {
			name, create, remove string
			advice, remedy       string // a pattern for the statements in the alarm, or else the statements
			want                 int    // the sum of v at the sink in the end
		}{
			{"keep a table", table, "DROP TABLE DB.t", keepTable, "", 3},
			{"keep a table beside a new one", table, "DROP TABLE DB.t;" + table + again, keepTable, "", 11},
			{"give up a table", table, "DROP TABLE DB.t;" + table + again, dropTable, "", 8},
			{"keep a child", stable, "DROP TABLE DB.t", keepTable, "", 3},
			{"keep a super table", stable, "DROP STABLE DB.s;" + stable + again, keepTable, "", 11},
			{"keep rows", stable, "DELETE FROM DB.s" + again, keepRows, "", 11},
			{"give up rows", table, "DELETE FROM DB.t" + again, deleteRows, "", 8},
			{"keep a column", table, "ALTER TABLE DB.t DROP COLUMN v; ALTER TABLE DB.t ADD COLUMN v INT" + again, "RENAME it there",
				"ALTER TABLE DB.t RENAME COLUMN v x; ALTER TABLE DB.t RENAME COLUMN x v", 11},
			{"give up a column", stable, "ALTER STABLE DB.s DROP COLUMN v; ALTER STABLE DB.s ADD COLUMN v INT" + again, "repeat the DROP",
				"ALTER STABLE DB.s DROP COLUMN v", 8},
		}

		source, sink := twoSites(t)
		source.Run(t, "CREATE PIPE first WITH SINK ('sink.node-urls'='127.0.0.1:1')")
		run := func(s *site, i int, statements string) {
			t.Helper()
			s.Run(t, strings.Split(strings.ReplaceAll(statements, "DB", fmt.Sprint("d", i)), ";")...)
		}
		awaitSum := func(i int, table string, want int) {
			t.Helper()
			sink.AwaitRows(t, fmt.Sprintf("SELECT SUM(v) AS total FROM d%d.%s", i, table), fmt.Sprint("total=", want))
		}

		// Each case has its own database and pipe. The cases take each step together, so that they wait together.
		for i, c := range cases {
			const create = "CREATE DATABASE DB VGROUPS 2; CREATE TABLE DB.other (ts TIMESTAMP, v INT);"
			run(sink, i, create+c.create+"; INSERT INTO DB.t (ts, v) VALUES (NOW - 100d, 1) (NOW - 1d, 2)")

			// Every second pipe is older than the removal, but gets the database only afterwards.
			pipe := "CREATE PIPE DB WITH SOURCE ('source.databases'='%s') WITH SINK ('sink.merge'='true', 'sink.node-urls'='" + sink.HTTP + "')"
			join := fmt.Sprintf(pipe, "DB")
			if i%2 == 1 {
				run(source, i, fmt.Sprintf(pipe, "none"))
				join = "ALTER PIPE DB ADD DATABASE DB MODIFY SINK ('sink.merge'='true')"
			}
			run(source, i, create+"INSERT INTO DB.other VALUES (NOW, 1);"+c.create+"; INSERT INTO DB.t (ts, v) VALUES (NOW, 4);"+c.remove)
			time.Sleep(5 * time.Millisecond) // the time of a statement is exact to a millisecond
			run(source, i, join)
		}

		for i, c := range cases {
			t.Logf("d%d: %s", i, c.name)
			alarm := source.AwaitRows(t, "SHOW ALARMS", "code=PIPE_STOPPED", fmt.Sprint("object=pipe d", i),
				"description=.*before this pipe joined.*").Cell("description")
			awaitSum(i, "other", 1)
			awaitSum(i, "t", 3)

			advice := regexp.MustCompile(c.advice).FindString(alarm)
			if advice == "" {
				t.Fatalf("the alarm lacks %s: %s", c.advice, alarm)
			}
			run(sink, i, cmp.Or(c.remedy, advice))
		}

		source.Await(t, "SHOW ALARMS", "no table that is held back", func(l listing) bool { return len(l.Where("code=PIPE_STOPPED")) == 0 })
		for i, c := range cases {
			awaitSum(i, "t", c.want)
		}
	})
}

// The sink of a pipe that is created again has copies of the source's tables, which follow the source.
func TestNewPipeRemovesFromCopies(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		source, sink := twoSites(t)
		pipe := "CREATE PIPE p WITH SINK ('sink.node-urls'='" + sink.HTTP + "')"
		source.Run(t, "CREATE PIPE first WITH SINK ('sink.node-urls'='127.0.0.1:1')", pipe, "CREATE DATABASE d VGROUPS 1",
			"CREATE STABLE d.gone (ts TIMESTAMP, v INT) TAGS (k INT)", "CREATE STABLE d.s (ts TIMESTAMP, v INT, w INT) TAGS (k INT)",
			"INSERT INTO d.a USING d.s TAGS (1) VALUES (NOW - 1d, 1, 0) (NOW, 2, 0) d.b USING d.s TAGS (2) VALUES (NOW, 4, 0)")
		sink.AwaitRows(t, "SELECT SUM(v) AS total FROM d.s", "total=7")

		source.Run(t, "DROP PIPE p", "DROP STABLE d.gone", "DROP TABLE d.b", "DELETE FROM d.a WHERE ts < NOW - 1h",
			"ALTER STABLE d.s DROP COLUMN w", pipe)
		sink.AwaitRows(t, "SELECT SUM(v) AS total FROM d.s", "total=2")
		sink.Await(t, "SHOW d.STABLES", "one super table", func(l listing) bool { return len(l) == 1 })
	})
}
