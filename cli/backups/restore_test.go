package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A restore runs SQL and reads its results, so these tests use a real host.

type realHost struct {
	*testing.T
	client *client.Client
}

// startHost starts a host with the database d, whose vgroup is 2. For N from 1 to 3, the table pN of the
// super table s has the value N at noon on January N, 2026.
func startHost(t *testing.T) realHost {
	h := realHost{t, testhost.Start(t).Client}
	h.exec("CREATE DATABASE d VGROUPS 1 KEEP 36500 PRECISION 'us'", "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (site INT)")
	for n := 1; n <= 3; n++ {
		h.exec(fmt.Sprintf("INSERT INTO d.p%d USING d.s TAGS (7) VALUES ('2026-01-0%[1]dT12:00:00Z', %[1]d)", n))
	}
	return h
}

func (h realHost) exec(statements ...string) {
	h.Helper()
	for _, s := range statements {
		programs.Query(h.T, h.client, s)
	}
}

func (h realHost) wantRows(statement, want string) {
	h.Helper()
	if got := fmt.Sprint(programs.Query(h.T, h.client, statement).Data); got != want {
		h.Errorf("%s: got %s, want %s", statement, got, want)
	}
}

func (h realHost) tool() *Tool { return New(h.client, tempFile(h.T)) }

// save returns the directory of a new backup. base may be empty.
func (h realHost) save(base string, databases ...string) string {
	h.Helper()
	dir := h.TempDir()
	if err := saveWithBase(h.T, h.tool(), databases, dir, base); err != nil {
		h.Fatal(err)
	}
	return dir
}

// restore returns the output of a restore that must succeed.
func (h realHost) restore(dir string, sel Selection) string {
	h.Helper()
	tool := h.tool()
	if err := tool.Restore(h.Context(), dir, sel); err != nil {
		h.Fatalf("restore %+v: %v", sel, err)
	}
	output, err := os.ReadFile(tool.progressOut.Name())
	if err != nil {
		h.Fatal(err)
	}
	return string(output)
}

func (h realHost) wantError(err error, words string) {
	h.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		h.Errorf("got %v, want an error with %q", err, words)
	}
}

func (h realHost) restoreFails(dir string, sel Selection, words string) {
	h.Helper()
	h.wantError(h.tool().Restore(h.Context(), dir, sel), words)
}

func (h realHost) flipBit(file string) {
	h.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		h.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(file, b, 0o600); err != nil {
		h.Fatal(err)
	}
}

func fileOfDay(dir string, n int) string {
	return filepath.Join(dir, fmt.Sprint("vgroup-2.2026-01-0", n))
}

func TestRestoreWritesOnlyToTheSelectedDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("CREATE DATABASE `D` VGROUPS 1", "CREATE TABLE `D`.t (ts TIMESTAMP, v INT)", "INSERT INTO `D`.t VALUES (NOW, 9)")
		dir := h.save("", "d", "D")
		h.exec("DROP DATABASE `D`")
		h.restore(dir, Selection{Databases: []string{"D"}})
		h.wantRows("SELECT v FROM `D`.t", "[[9]]")
		h.wantRows("SHOW d.TABLES LIKE 't'", "[]")

		h.exec("DROP DATABASE d")
		h.restoreFails(dir, Selection{}, "database D exists")
		h.restoreFails(dir, Selection{As: "either"}, "select one with --database")
		h.restoreFails(dir, Selection{Databases: []string{"d", "typo"}}, "no database typo")
		h.wantRows("SELECT name FROM information_schema.ins_databases WHERE name IN ('d', 'D', 'either')", "[[D]]")

		h.flipBit(filepath.Join(dir, "vgroup-2"))
		h.wantError(h.tool().Verify(dir), "damaged")
		h.restore(dir, Selection{Databases: []string{"D"}, As: "saved"})
	})
}

func TestRestoreIntoExistingDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		dir := h.save("")
		h.exec("DELETE FROM d.p1", "INSERT INTO d.p2 VALUES ('2026-01-02T12:00:00Z', 20) (NOW, 4)")
		h.restore(dir, Selection{Merge: true})
		h.wantRows("SELECT v FROM d.s ORDER BY ts", "[[1] [20] [3] [4]]")
		h.restore(dir, Selection{Overwrite: true})
		h.wantRows("SELECT v FROM d.s ORDER BY ts", "[[1] [2] [3] [4]]")

		// The advice must repeat the flag, because --merge would keep the live values.
		h.exec("ALTER DATABASE d READONLY 1")
		h.restoreFails(dir, Selection{Overwrite: true}, "run it again with --overwrite")
		h.restoreFails(dir, Selection{Merge: true}, "run it again with --merge")
	})
}

func TestRestoreFollowsPrecisionAndKeep(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("INSERT INTO d.p1 VALUES (NOW - 1h, 4)", "CREATE DATABASE brief VGROUPS 1 KEEP 10 PRECISION 'ns'")
		output := h.restore(h.save("", "d"), Selection{As: "brief", Merge: true})
		h.wantRows("SELECT v FROM brief.s WHERE ts > NOW - 2h AND ts < NOW", "[[4]]")
		if !strings.Contains(output, "Restored: 1 row of 3 tables.") || !strings.Contains(output, "Skipped 3 rows older than KEEP") {
			t.Errorf("want one of four rows reported as restored: %s", output)
		}
	})
}

// This test has no bubble, because a backup compares the clock with the times that the file system gives its files.
func TestRestoreContinuesPastDamage(t *testing.T) {
	t.Parallel()
	h := startHost(t)
	for i, c := range []struct {
		spoil      func(dir string)
		lost, want string
	}{
		{func(dir string) { h.flipBit(fileOfDay(dir, 1)) }, "1 of 1 row of 2026-01-01", "[[2] [3]]"},
		{func(dir string) { os.Remove(fileOfDay(dir, 2)) }, "1 of 1 row of 2026-01-02", "[[1] [3]]"},
		{func(dir string) { os.Rename(fileOfDay(dir, 1), fileOfDay(dir, 2)) }, "belongs to another backup", "[[3]]"},
		{func(dir string) { h.flipBit(filepath.Join(dir, "vgroup-2")) }, "tables without rows", "[[1] [2] [3]]"},
		{func(dir string) { h.flipBit(filepath.Join(dir, "whole")) }, "list of vgroups", "[[1] [2] [3]]"},
	} {
		dir, as := h.save("", "d"), fmt.Sprint("e", i)
		c.spoil(dir)
		h.wantError(h.tool().Verify(dir), c.lost)
		h.restoreFails(dir, Selection{As: as}, c.lost)
		h.wantRows("SELECT v FROM "+as+".s ORDER BY ts", c.want)

		// An incremental backup does not inherit the damage, and fills the gaps.
		h.restore(h.save(dir, "d"), Selection{As: as, Merge: true})
		h.wantRows("SELECT tbname, v, site FROM "+as+".s ORDER BY ts", "[[p1 1 7] [p2 2 7] [p3 3 7]]")
	}
}

// Pipes take a restored database only if it has its original name and was replicated before.
func TestRestoreAsIsNotReplicated(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("CREATE DATABASE private VGROUPS 1 REPLICATE 0")
		dir := h.save("")
		h.exec("DROP DATABASE d", "DROP DATABASE private")
		h.restore(dir, Selection{})
		h.restore(dir, Selection{Databases: []string{"d"}, As: "e"})
		var got []string
		for _, row := range programs.Query(t, h.client, "SHOW REPLICATION DATABASES").Data {
			got = append(got, fmt.Sprintf("%v=%v", row[0], row[3]))
		}
		if want := "[d=1 e=0 private=0]"; fmt.Sprint(got) != want {
			t.Errorf("REPLICATE is %v, want %s", got, want)
		}
	})
}

// No collector writes to a copy, so it must not raise NO_DATA.
func TestRestoreAsExpectsNoRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("ALTER DATABASE d MAX_SILENCE 15m")
		dir := h.save("")
		h.exec("DROP DATABASE d")
		for name, want := range map[string]bool{"d": true, "e": false} {
			h.restore(dir, Selection{As: name})
			definition := fmt.Sprint(programs.Query(t, h.client, "SHOW CREATE DATABASE "+name).Data)
			if got := strings.Contains(definition, "MAX_SILENCE"); got != want {
				t.Errorf("%s has MAX_SILENCE: %t, want %t", definition, got, want)
			}
		}
	})
}

func TestRestoreSelectsTablesAndTimes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("INSERT INTO d.p1 VALUES ('2026-01-02T11:59:59.999999Z', 20) ('2026-01-03T11:59:59.999999Z', 30)")
		dir := h.save("")
		h.restore(dir, Selection{As: "one", Tables: []string{"p2"}})
		h.wantRows("SELECT v FROM one.s", "[[2]]")
		h.restoreFails(dir, Selection{As: "one", Merge: true, Tables: []string{"typo"}}, `table "typo" is not in the backup`)

		h.flipBit(fileOfDay(dir, 1)) // outside the range, so it is not read
		noon := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
		h.restore(dir, Selection{As: "e", From: noon, To: noon.AddDate(0, 0, 1)})
		h.wantRows("SELECT v FROM e.s ORDER BY ts", "[[2] [30]]")
	})
}

// A site's own backup would replace newer values at the hub, so the advice leads to the hub's copy.
func TestRestoreRefusesTheDatabaseOfASite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		dir := h.save("")
		h.exec("CREATE PIPE hub WITH SOURCE ('source.removals'='false') "+
			"WITH SINK ('sink.node-urls'='http://127.0.0.1:1', 'sink.user'='ship7', 'sink.password'='secret', 'sink.suffix'='_ship7')", "DROP DATABASE d")
		h.restoreFails(dir, Selection{}, "tnode restore --database d_ship7 --as d DIR")
	})
}

// addBlocks adds the table wide with 200,000 rows on January 5, in many frames with blocks.
func (h realHost) addBlocks() {
	h.exec("CREATE TABLE d.wide (ts TIMESTAMP, v BIGINT, s VARCHAR(8), n INT)")
	var values strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&values, "(%d,%d,'s%d',NULL)", time.Date(2026, 1, 5, 0, 0, 0, i*1000, time.UTC).UnixMicro(), i*i*i, i%3)
	}
	h.exec("INSERT INTO d.wide VALUES " + values.String())
	for i := 1; i < 20; i++ {
		h.exec(fmt.Sprintf("INSERT INTO d.wide SELECT ts + %ds, v + %[1]d, s, n FROM d.wide WHERE ts < '2026-01-05T00:00:01Z'", i))
	}
}

func TestRestoreOfBlocks(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.addBlocks()
		dir := h.save("")
		const summary = "SELECT COUNT(*), SUM(v), COUNT(n), LAST(s), LAST(ts) FROM %s.wide"
		want := fmt.Sprint(programs.Query(t, h.client, fmt.Sprintf(summary, "d")).Data)
		h.restore(dir, Selection{As: "e"})
		h.wantRows(fmt.Sprintf(summary, "e"), want)

		h.exec("ALTER TABLE e.wide DROP COLUMN s", "INSERT INTO e.wide VALUES ('2026-01-05T00:00:19Z', 5, 5)")
		h.restore(dir, Selection{As: "e", Overwrite: true})
		h.wantRows(fmt.Sprintf(summary, "e"), want)

		to := newFakeHost(t)
		err := to.tool(t).Restore(t.Context(), dir, Selection{})
		if n := to.restored[backup.KindBlocks].Load(); err != nil || n == 0 {
			t.Errorf("%d frames with blocks were sent: %v", n, err)
		}
	})
}

// The shared days have the old tag, and no kind of restore may use it.
func TestSetTagChangesNoDay(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.addBlocks()
		base := h.save("")
		h.exec("ALTER TABLE d.p1 SET TAG site = 8")
		dir := h.save(base)
		if !isShared("vgroup-2.2026-01-01", at(t, dir), at(t, base)) {
			t.Error("the day was stored again")
		}
		h.exec("ALTER TABLE d.p1 SET TAG site = 9")
		for name, sel := range map[string]Selection{
			"d": {Overwrite: true},
			"e": {As: "e"},
			"f": {As: "f", Tables: []string{"p1"}, To: time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)},
		} {
			h.restore(dir, sel)
			h.wantRows("SELECT site, v FROM "+name+".p1", "[[8 1]]")
		}
	})
}

func TestRowsWaitForDefinitions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.addBlocks()
		to := newFakeHost(t)
		var defining atomic.Bool
		to.onRestore = func(tables, rows uint64) {
			if defining.Load() && rows > 0 {
				t.Error("rows were sent while definitions were in flight")
			}
			if tables > 0 {
				defining.Store(true)
				<-time.After(100 * time.Millisecond) // a slow host
				defining.Store(false)
			}
		}
		if err := to.tool(t).Restore(t.Context(), h.save(""), Selection{}); err != nil {
			t.Fatal(err)
		}
	})
}

// Apart from the values of tags, each day has the current definitions of its tables.
func TestSharedDaysHaveCurrentDefinitions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.exec("CREATE TABLE d.notes (ts TIMESTAMP, note VARCHAR(4))", "INSERT INTO d.notes VALUES ('2026-01-01T12:00:00Z', 'a')", "ALTER TABLE d.p2 TTL 30000")
		base := h.save("")
		h.exec("ALTER TABLE d.notes MODIFY COLUMN note VARCHAR(100)", "ALTER TABLE d.p2 TTL 0")
		in, err := h.tool().open(h.save(base), Selection{})
		if err != nil {
			t.Fatal(err)
		}
		err = in.walk(func(f backup.Frame, _ backup.PartSummary) error {
			if f.Kind != backup.KindTables {
				return nil
			}
			tables, err := f.Tables(nil)
			for _, table := range tables {
				if table.TTLDays != 0 || table.Name == "notes" && table.Columns()[1].Length != 100 {
					t.Errorf("%s has the TTL %d and the columns %v", table.Name, table.TTLDays, table.Columns())
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}
