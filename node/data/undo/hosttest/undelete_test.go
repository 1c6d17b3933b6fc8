package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestUndelete(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		UNDELETE FROM st => 0x2603
		DELETE FROM st WHERE site = 'mill' AND ts < NOW - 1h => 1
		DELETE FROM st WHERE ts > NOW - 365d => 3
		UNDELETE FROM st ID 5 => 0x2603
		PURGE DELETE FROM st => 0x0118
		UNDELETE FROM st => 0x0118 2 DELETE statements`)
		newest := "UNDELETE FROM st ID " + l.newestDelete(t)
		l.script(t, `
		DROP TABLE w => 0
		`+newest+` => 0x0118 some child tables are in the trash
		UNDROP TABLE w => 0
		`+newest+` => 1
		SELECT SUM(v) FROM st => 13
		UNDELETE FROM st => 1
		UNDELETE FROM st => 0x2603
		DELETE FROM tank => 2
		PURGE DELETE FROM tank => 0
		UNDELETE FROM tank => 0x2603`)
	})
}

// A collector has recreated the dropped tables. The deleted rows are held by those in the trash.
func TestUndeleteAfterMergingUndrop(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, "GRANT WRITE ON d.* TO joe")
		for _, table := range []string{"t", "st"} {
			l.mustRun(t, "DELETE FROM st; DROP TABLE "+table)
			l.mustRun(t, "CREATE STABLE IF NOT EXISTS st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)")
			l.mustRun(t, "CREATE TABLE t USING st TAGS ('quay', 1); UNDROP TABLE "+table)
			l.user = "joe"
			l.script(t, "UNDELETE FROM st => 0x0118 no READ")
			l.user = "root"
			l.script(t, `
		UNDELETE FROM st
		SELECT v FROM st ORDER BY v => 3, 4, 5, 6
		UNDELETE FROM st => 0x2603`)
		}
	})
}

// Two hosts may read the same time, and so may one host that restarts with a wrong clock.
func TestDeletesAtTheSameTimeStayApart(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for table, rows := range map[string]int{"st": 4, "tank": 2} {
			l := newHost(t)
			now := hlc.At(time.Now())
			for range 2 {
				l.useGateway(query.Config{GraceClock: func() (time.Duration, hlc.Timestamp) { return 0, now }})
				l.mustRun(t, "DELETE FROM "+table)
			}
			l.engine = l.services.Engine // a gateway loses the number of rows
			l.script(t, fmt.Sprintf("UNDELETE FROM %s ID %s => 0\nUNDELETE FROM %[1]s => %[3]d", table, l.newestDelete(t), rows))
		}
	})
}

func TestUndeleteSurvivesLostResponses(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		l.mustRun(t, "DELETE FROM tank WHERE ts < NOW - 1h; DELETE FROM tank")
		l.mustRun(t, "UNDELETE FROM tank ID "+l.newestDelete(t))
		l.script(t, "SELECT v FROM tank => 2")
	})
}

// A DELETE has > instead of <. Writes continue and a host stops before it is undone.
func TestUndeleteAfterFailover(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		writePumps(c, "REPLICA 2")
		c.AwaitHealthy()
		c.Exec("DELETE FROM d.pumps WHERE ts > 1600000000000", "INSERT INTO d.p1 VALUES (1700000000001, 77)")
		a, b := c.Hosts[0], c.Hosts[1]
		a.Stop()
		c.Client = programs.Dial(t, b)
		c.CheckCells("UNDELETE FROM d.pumps", "23")
		c.CheckCells("SELECT COUNT(*) FROM d.p1 WHERE n = 77", "1")
		a.Start()
		c.AwaitHealthy()
		programs.CheckSameDigests(t, c.Client, a, b, 24)
	})
}

// writePumps creates the database d with further options, and writes three rows to each of eight child tables.
func writePumps(c *testhost.Cluster, options string) {
	c.Exec("CREATE DATABASE d VGROUPS 2 "+options, "CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
	for p := range 8 {
		c.Exec(fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS (%[1]d) VALUES (1700000000000, 1) (1700000000001, 1) (1700000000002, 1)", p))
	}
}

func TestDeleteIsPurgedAfterGrace(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "dropGrace 1s")
		writePumps(c, "")
		c.Exec("DELETE FROM d.pumps")
		c.Hosts[0].AwaitLog(`object="DELETE FROM d.pumps ID`)
		testhost.CheckRejected(t, c.Client, "UNDELETE FROM d.pumps", 0x2603, "")
	})
}

func FuzzDeletesRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	c := testhost.Start(f)
	writePumps(c, "")
	c.Exec("DELETE FROM d.pumps")
	f.Add([]byte(`{"Action":"restore","Table":"pumps","Progress":{"Table":1,"From":-1}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, group := range []id.Group{2, 3} {
			_, _ = c.Services(0).Undo.Handlers()[methodDeletes](t.Context(), id.UUID{}, group, body) // it must not panic
		}
	})
}

// Only the first of two statements holds the rows that both cover. The advice must bring back the newest values.
func TestUndeleteAmongSeveralNeedsID(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ first, second, undone string }{
		"repeated":                 {"t", "t", "t"},
		"repeated for all":         {"st", "st", "st"},
		"super table, then child":  {"st", "t", "t"},
		"child, then super table":  {"t", "st", "st"},
		"the older one is a child": {"t", "st", "t"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				h := newHost(t)
				h.mustRun(t, "INSERT INTO t VALUES (TODAY() - 1d, 10); DELETE FROM "+c.first+"; DELETE FROM tank")
				h.mustRun(t, "INSERT INTO t VALUES (TODAY() - 1d, 20); DELETE FROM "+c.second)

				_, err := h.run("UNDELETE FROM " + c.undone)
				_, advice, _ := strings.Cut(fmt.Sprint(err), "the newest first: ")
				if strings.Count(advice, "UNDELETE") != 2 {
					t.Fatalf("got %v, want the two statements", err)
				}
				h.script(t, "SELECT COUNT(*) FROM t => 0")
				h.mustRun(t, advice)
				h.script(t, `
					SELECT v FROM st ORDER BY v => 3, 4, 5, 6, 20
					UNDELETE FROM tank => 2`)
			})
		})
	}
}

// newestDelete returns the ID in the last row of SHOW DELETES.
func (h *testHost) newestDelete(t *testing.T) string {
	t.Helper()
	rows := h.mustRun(t, "SHOW DELETES")
	return strings.Fields(rows[len(rows)-1])[1]
}
