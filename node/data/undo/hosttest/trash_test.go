package hosttest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// Grants that outlived a dropped table would apply to the next table of that name.
func TestDropRemovesGrantsFirst(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		l.mustRun(t, "GRANT READ ON d.tank TO joe")
		l.execErr = errors.New("no mnode")
		if _, err := l.run("DROP TABLE tank"); err == nil {
			t.Error("DROP succeeded without the mnode")
		}
		l.script(t, "SELECT COUNT(*) FROM tank => 2")
	})
}

func TestRetriedUndropRestoresGrants(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		l.mustRun(t, "GRANT READ ON d.tank TO joe; DROP TABLE tank; UNDROP TABLE tank")
		l.wantGrants(t, "d.tank")
	})
}

func TestUndropAs(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		DELETE FROM tank WHERE ts < NOW - 1h => 1
		CREATE TABLE empty (ts TIMESTAMP, v INT) => 0
		DROP TABLE tank, t, empty => 0
		INSERT INTO t USING st TAGS ('new', 9) VALUES (NOW, 7) => 1
		ALTER STABLE st ADD COLUMN extra INT => 0
		ALTER STABLE st DROP TAG line => 0
		UNDROP TABLE t AS t => 0x0603
		UNDROP TABLE t AS w => 0x0603
		UNDROP TABLE t AS st => 0x0603
		UNDROP TABLE d.t AS other.t2 => 0x0118
		UNDROP TABLE t ID 5 AS t2 => 0x2603
		UNDROP TABLE d.t AS d.t2 => 2
		SELECT tbname, site, v FROM st WHERE site <> 'mill' AND extra IS NULL ORDER BY v => t2 quay 3, t2 quay 4, t new 7
		UNDROP TABLE tank AS tank2 => 1
		SELECT v, note FROM tank2 => 2 b
		UNDROP TABLE empty AS empty2 => 0
		SELECT COUNT(*) FROM empty2 => 0
		UNDROP TABLE tank => 0
		SELECT v, note FROM tank => 2 b`)
	})
}

// dropLarge drops a table "large" whose rows fill three batches.
func dropLarge(t *testing.T, l *testHost) {
	var values strings.Builder
	for i := range 2*scan.BatchRows + 1 {
		fmt.Fprintf(&values, "(%d, %d)", time.Now().Truncate(time.Hour).UnixMilli()+int64(i), i%2)
	}
	l.mustRun(t, "CREATE TABLE large (ts TIMESTAMP, v INT); INSERT INTO large VALUES "+values.String()+"; DROP TABLE large")
}

// The wait for a leader limits each page, and not the statement.
func TestUndropAsHasNoTimeLimit(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		dropLarge(t, l)
		var previous time.Time
		l.onForward = func(ctx context.Context, method string) error {
			if method == rpc.MethodReadTrash {
				deadline, _ := ctx.Deadline()
				if !deadline.After(previous) {
					t.Errorf("a page has the deadline %v, and the previous one had %v", deadline, previous)
				}
				previous = deadline
				time.Sleep(time.Second)
			}
			return nil
		}
		l.script(t, `
		UNDROP TABLE large AS back => 8193
		SELECT COUNT(*), SUM(v) FROM back => 8193 4096`)
	})
}

func TestUndropAsContinuesOnlyItsOwnCopy(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		dropLarge(t, l)
		l.atPage(3, func() error { return outcome.ErrNotRun })
		l.script(t, `
		UNDROP TABLE large AS back => 0x03D3 repeat the UNDROP
		CREATE TABLE other (ts TIMESTAMP, v INT)
		UNDROP TABLE large AS other => 0x0603
		INSERT INTO other SELECT ts, 1 FROM back => 8192
		UNDROP TABLE large AS other => 0x0603
		UNDROP TABLE large AS back => 8193
		SELECT COUNT(*), SUM(v) FROM back => 8193 4096`)
	})
}

func TestUndropAsNeedsReadAndWrite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		GRANT READ ON d.t TO joe
		DROP TABLE t
		GRANT WRITE ON d.* TO joe`)
		l.user = "joe"
		l.script(t, "UNDROP TABLE t AS old => 0x2644 no READ")
		l.user = "root"
		l.script(t, "GRANT READ ON d.* TO joe")
		l.user = "joe"
		l.script(t, "UNDROP TABLE t AS old => 2")
		l.wantGrants(t, "d.", "d.old")
		l.script(t, `
		DROP STABLE st
		UNDROP STABLE st AS again => 0x0100 tnode help repair/restore
		UNDROP TABLE t AS again => 0x0362 UNDROP the super table first`)
	})
}

func TestUndropRestoresGrants(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, "CREATE TABLE revoked USING st TAGS ('quay', 3)")
		for _, table := range []string{"tank", "st", "t", "w", "revoked"} {
			l.mustRun(t, "GRANT READ ON d."+table+" TO joe")
		}
		l.script(t, `
		DROP TABLE tank, t
		DROP STABLE st
		CREATE TABLE w (ts TIMESTAMP, other INT)
		REVOKE READ ON d.revoked FROM joe`)
		l.wantGrants(t)
		l.script(t, "UNDROP STABLE st => 0x0118 the super table is restored")
		l.wantGrants(t, "d.st") // t was dropped earlier, and the name w is in use
		l.mustRun(t, "UNDROP TABLE t; DROP TABLE st; UNDROP TABLE st")
		l.wantGrants(t, "d.st", "d.t")
		l.mustRun(t, "DROP DATABASE d; UNDROP DATABASE d AS e; UNDROP TABLE e.tank")
		l.wantGrants(t, "e.st", "e.t", "e.tank")
	})
}

func TestIDSelectsOneOfTwoDrops(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		DROP TABLE tank, st
		CREATE TABLE tank (ts TIMESTAMP, v INT)
		DROP TABLE tank
		PURGE TABLE tank => 0x0118 2 dropped objects have that name`)
		list := l.mustRun(t, "SHOW DROPPED TABLES")
		if len(list) != 3 {
			t.Fatalf("got %q, want st once and tank twice", list)
		}
		l.mustRun(t, "UNDROP TABLE tank ID "+strings.Fields(list[1])[2])
		l.script(t, `
		SELECT v FROM tank => 1, 2
		PURGE TABLE tank
		UNDROP TABLE tank => 0x2603
		PURGE STABLE st
		UNDROP STABLE st => 0x2603`)
	})
}

// atPage calls do before the nth page of the trash is read.
func (h *testHost) atPage(n int, do func() error) {
	h.onForward = func(_ context.Context, method string) error {
		if method != rpc.MethodReadTrash {
			return nil
		}
		if n--; n != 0 {
			return nil
		}
		return do()
	}
}

func TestUndropAsStopsIfTheCopyIsDropped(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		dropLarge(t, l)
		var written bool
		l.onForward = func(_ context.Context, method string) error {
			written = written || method == backup.MethodRestore
			if written && method == route.MethodSuperTable {
				l.onForward = nil
				l.mustRun(t, "DROP TABLE back")
			}
			return nil
		}
		l.script(t, "UNDROP TABLE large AS back => 0x03D3 not exist")
	})
}

func TestInterruptedUndropAsWarns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for want, interrupt := range map[string]func(*testHost){
			"not in the trash": func(g *testHost) { g.mustRun(t, "PURGE TABLE large") },
			"nearly full":      func(g *testHost) { g.diskFull = true },
		} {
			l := newHost(t)
			dropLarge(t, l)
			l.atPage(2, func() error {
				interrupt(l)
				return nil
			})
			_, err := l.run("UNDROP TABLE large AS back")
			if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "repeat the UNDROP") {
				t.Errorf("got %s, want %q and a warning about the copy", got, want)
			}
		}
	})
}

func TestUndropAsAtCatalogLimit(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		l.onForward = func(_ context.Context, method string) error {
			if method == backup.MethodRestore {
				return fault.ErrCatalogFull
			}
			return nil
		}
		l.script(t, `
		DROP TABLE tank => 0
		UNDROP TABLE tank AS back => 0x03B1`)
	})
}

func TestUndropStableRefusesManyNamesInUse(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		children := func(stable string) string {
			var text strings.Builder
			for i := range 5 * maxDisplaced {
				fmt.Fprintf(&text, " c%d USING %s TAGS (1)", i, stable)
			}
			return fmt.Sprintf("CREATE STABLE %s (ts TIMESTAMP, v INT) TAGS (n INT); CREATE TABLE%s", stable, text.String())
		}
		l.mustRun(t, children("first")+"; DROP STABLE first; "+children("second"))
		l.script(t, `
		UNDROP STABLE first => 0x0603
		DROP STABLE second => 0
		UNDROP STABLE first => 0
		UNDROP STABLE first => 0x2603`)
	})
}

func TestDropGraceEnds(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "dropGrace 1s")
		c.Exec("CREATE DATABASE d")
		c.Exec("CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
		c.Exec("CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
		c.Exec("DROP TABLE d.t, d.pumps")
		programs.Await(t, "the tables are purged", func() bool { return c.Hosts[0].CountLog("dropGrace expired") == 2 })
		testhost.CheckRejected(t, c.Client, "UNDROP TABLE d.pumps", 0x2603, "")
		c.Exec("DROP DATABASE d")
		programs.Await(t, "the database is deleted from disk", func() bool {
			left, err := os.ReadDir(filepath.Join(c.Hosts[0].Dir, "data", "vnode"))
			return err == nil && len(left) == 0
		})
	})
}

// TestDropInTwoDatabases checks that an unqualified name in DROP TABLE refers to the session's
// database, even if another name in the statement is qualified.
func TestDropInTwoDatabases(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		for _, db := range []string{"a", "b"} {
			c.Exec("CREATE DATABASE " + db + " VGROUPS 1")
			c.Exec("CREATE TABLE " + db + ".x (ts TIMESTAMP, n INT)")
			c.Exec("CREATE TABLE " + db + ".y (ts TIMESTAMP, n INT)")
		}
		config := client.DefaultConfig()
		config.Database = "b"
		testhost.CheckRejected(t, programs.DialWith(t, config, c.Hosts...), "DROP TABLE a.x, y, b.nosuch", 0x2603, "nosuch")
		for db, want := range map[string]string{"a": "y", "b": "x"} {
			if got := c.Column("SHOW "+db+".TABLES", "table_name"); !slices.Equal(got, []string{want}) {
				t.Errorf("database %s has %q left, want %s", db, got, want)
			}
		}
		if c.Hosts[0].AwaitLog("DROP TABLE a.x") != 1 {
			t.Error("the log lacks a statement that has dropped two of its three tables")
		}
	})
}

func TestDropPurgesNoOtherDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		const shortLived = 8 // the limit of the trash
		for i := range shortLived + 1 {
			c.Exec(fmt.Sprintf("CREATE DATABASE line%d VGROUPS 1", i))
			c.Exec(fmt.Sprintf("CREATE TABLE line%d.t (ts TIMESTAMP, v INT)", i))
			c.Exec(fmt.Sprintf("INSERT INTO line%d.t VALUES (NOW, %[1]d)", i))
		}
		for i := range shortLived {
			c.Exec(fmt.Sprint("DROP DATABASE line", i))
		}

		const remedy = "DROP DATABASE line8 PURGE"
		if _, err := c.Client.Query(t.Context(), "DROP DATABASE IF EXISTS line8"); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Fatalf("got %v, want a refusal with %s", err, remedy)
		}
		c.CheckCells("SELECT v FROM line8.t", "8")
		c.Exec(remedy)
		if _, err := c.Client.Query(t.Context(), "UNDROP DATABASE line8"); err == nil {
			t.Error("the purged database was in the trash")
		}

		for i := range shortLived {
			c.Exec(fmt.Sprint("UNDROP DATABASE line", i))
			c.CheckCells(fmt.Sprintf("SELECT v FROM line%d.t", i), fmt.Sprint(i))
		}
	})
}

func TestUndropStableNamesTheChildrenThatItLeaves(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newHost(t)
		h.mustRun(t, "DROP TABLE st, tank; CREATE TABLE t (ts TIMESTAMP, v INT); CREATE STABLE w (ts TIMESTAMP, v INT) TAGS (k INT)")

		_, err := h.run("UNDROP STABLE st")
		_, advice, _ := strings.Cut(fmt.Sprint(err), "under a free name: ")
		if !strings.Contains(fmt.Sprint(err), "2 of its child tables") {
			t.Fatalf("got %v, want an error for t and w", err)
		}
		h.mustRun(t, advice)
		h.script(t, "SELECT tbname, SUM(v) FROM st PARTITION BY tbname ORDER BY tbname => t_old 7, w_old 11")
	})
}
