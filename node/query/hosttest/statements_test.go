package hosttest

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// A DELETE on a super table reaches the vgroups as JSON, which must not change its literals.
func TestDeleteKeepsBytes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const latin1, replaced = "'Z\xfc'", "'Z\ufffd'"
		startHost(t).script(t, `
		include tanks
		INSERT INTO a USING st TAGS (`+latin1+`, 1) VALUES (NOW - 2h, 7) (NOW, 8) b USING st TAGS (`+replaced+`, 1) VALUES (NOW - 2h, 9) => 3
		DELETE FROM st WHERE site = `+latin1+` AND ts < NOW - 1h => 1
		SELECT v FROM st WHERE v > 6 ORDER BY v => 8, 9
		DELETE FROM st WHERE site <> `+latin1+` => 5
		SELECT v FROM st => 8`)
	})
}

// Text that is stored as JSON is refused unless it is UTF-8.
func TestInvalidUTF8IsRefused(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		h.script(t, "CREATE STABLE j (ts TIMESTAMP, v INT) TAGS (info JSON)")
		if _, err := answer(t.Context(), h.engine, root, "CREATE TABLE j1 USING j TAGS ('{\"a\":\"\xfc\"}')"); err == nil {
			t.Error("a JSON tag that is not UTF-8 was accepted")
		}
		for _, statement := range []string{
			"CREATE DATABASE `\xfc`",
			"CREATE DATABASE e COMMENT '\xfc'",
			"CREATE STABLE `\xfc` (ts TIMESTAMP, v INT) TAGS (k INT)",
			"ALTER STABLE st ADD COLUMN `\xfc` INT",
			"INSERT INTO `\xfc` USING st TAGS ('a', 1) VALUES (NOW, 1)",
			"CREATE PIPE p WITH SINK ('sink.node-urls'='b:6030', 'sink.password'='\xfc')",
		} {
			if _, err := answer(t.Context(), h.engine, root, statement); err == nil || !strings.Contains(err.Error(), "UTF-8") {
				t.Errorf("%q: got %v, want a refusal that names UTF-8", statement, err)
			}
		}
	})
}

// Statements that use only unchanged columns and tags succeed while other columns and tags
// are concurrently added and dropped.
func TestStatementsDuringAlters(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		rounds := 20
		if testing.Short() {
			rounds = 5
		}
		for round := range rounds {
			var all sync.WaitGroup
			all.Go(func() {
				h.script(t, "ALTER STABLE st DROP TAG site => 0\nALTER STABLE st ADD TAG site INT => 0\n"+
					"ALTER STABLE st ADD COLUMN more INT => 0\nALTER STABLE st DROP COLUMN more => 0")
			})
			for i := 10 + 3*round; i < 13+3*round; i++ {
				all.Go(func() {
					h.script(t, fmt.Sprintf(`INSERT INTO c%[1]d USING st (line) TAGS (%[1]d) (ts, v) VALUES (NOW, 5) => 1
					CREATE TABLE e%[1]d USING st (line) TAGS (%[1]d) => 0
					SELECT tbname, v FROM st WHERE line = %[1]d => c%[1]d 5`, i))
				})
			}
			all.Wait()
		}
	})
}

func TestConvertToDouble(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		var rows strings.Builder // enough for a block with aggregates
		for i := range 100 {
			fmt.Fprintf(&rows, " (NOW - %dm, %d, %d, %d)", 100-i, i-10, int64(1)<<62, uint64(i%2)<<63)
		}
		h.script(t, "CREATE TABLE n (ts TIMESTAMP, small TINYINT, big BIGINT, u BIGINT UNSIGNED)\nINSERT INTO n VALUES"+rows.String())
		h.script(t, `
		ALTER TABLE n MODIFY COLUMN small DOUBLE => 0
		ALTER TABLE n MODIFY COLUMN big DOUBLE => 0
		ALTER TABLE n MODIFY COLUMN u DOUBLE => 0
		ALTER TABLE n MODIFY COLUMN u DOUBLE => 0
		SELECT SUM(small) + MIN(small) + MAX(small) = 4029 FROM n => 1
		SELECT LAST(small) = 89 FROM n => 1
		SELECT COUNT(*) FROM n WHERE small > 87.5 => 2
		SELECT SUM(big) / POW(2, 62) = 100 FROM n => 1
		SELECT MAX(u) / POW(2, 63) = 1 FROM n => 1
		SELECT LAST_ROW(u) / POW(2, 63) = 1 FROM n => 1
		INSERT INTO n (ts, small) VALUES (NOW, 0.5) => 1
		SELECT SUM(small) = 3950.5 FROM n => 1
		ALTER TABLE n MODIFY COLUMN big BIGINT => 0x264B
		ALTER TABLE n MODIFY COLUMN ts DOUBLE => 0x264B
		ALTER TABLE tank MODIFY COLUMN note DOUBLE => 0x264B
		ALTER STABLE st MODIFY TAG line DOUBLE => 0x264B`)
	})
}

func TestShowCreateRoundTrip(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		h.script(t, `ALTER STABLE st ADD TAG raw VARBINARY(4)
		ALTER TABLE t SET TAG site = 'a"\\', raw = '\x00ff', line = NULL`)
		ask := func(statement string) string {
			rows, err := answer(t.Context(), h.engine, root, statement)
			if err != nil {
				t.Fatal(err)
			}
			return rows
		}
		all := func() string {
			return ask("DESCRIBE tank") + ask("DESCRIBE st") + ask("SELECT TAGS * FROM t")
		}
		want, again := all(), "DROP TABLE tank, st"
		for _, name := range []string{"tank", "st", "t"} {
			again += "\n" + strings.TrimPrefix(ask("SHOW CREATE TABLE "+name), name+" ")
		}
		if h.script(t, again); all() != want {
			t.Errorf("after %s: got %q, want %q", again, all(), want)
		}
	})
}

func TestCatalogPaging(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		h.script(t, "CREATE STABLE wide (ts TIMESTAMP, v INT) TAGS (note VARCHAR(16000))")
		const tables = 3 * exec.PageBytes / 16000
		for i := range tables {
			run(t, h.engine, fmt.Sprintf("CREATE TABLE c%d USING wide TAGS ('%s')", i, strings.Repeat("x", 16000)))
		}
		for _, statement := range []string{"SHOW TABLE TAGS FROM wide", "SELECT * FROM information_schema.ins_tags WHERE tag_name = 'note'"} {
			if rows := run(t, h.engine, statement); len(rows) != tables {
				t.Errorf("%s: got %d rows, want %d", statement, len(rows), tables)
			}
		}
	})
}

func TestErrorsPointAndSuggest(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.script(t, "include tanks")
		h.script(t, "CREATE TABLE `opc.ua` (ts TIMESTAMP, `zone.temp` INT, `Line.Zone.Temp` INT)")
		for statement, want := range map[string]string{
			"SELECT Zone.Temp FROM `opc.ua`":       "did you mean `zone.temp`?",
			"SELECT Line.Zone.Temp FROM `opc.ua`":  "did you mean `Line.Zone.Temp`?",
			"SELECT Hall.Line.Zone.Temp FROM tank": "needs backquotes",
			"SELECT * FROM d.opc.ua":               "needs backquotes",
			"ALTER DATABASE d MAX_BACKFILL 7":      "DEFAULT or a time with a unit",

			"SELECT v,\n  nite FROM tank": "did you mean note? (line 2, column 3)",
			"SELECT stdev(v) FROM tank":   "did you mean stddev",
			"SELECT v FROM tonk":          "did you mean tank?",
		} {
			if _, err := answer(t.Context(), h.engine, root, statement); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", statement, err, want)
			}
		}
	})
}

// Every example in docs/reference/functions.md returns rows.
func TestFunctionExamples(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		e := startGateway(t)
		for _, statement := range expr.ExampleSetup {
			run(t, e, statement)
		}
		for _, f := range expr.Functions() {
			if rows := run(t, e, f.Example); len(rows) == 0 {
				t.Errorf("%s returned no rows", f.Example)
			}
		}
	})
}

func TestNumbersAreStoredInTextAsWritten(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		for _, number := range []string{"0450", "2.10", "-007", "+4915", "1e3", "0x1F", "4200000.5", "123456789012345678901234"} {
			h.script(t, strings.ReplaceAll(`
			CREATE STABLE st (ts TIMESTAMP, a VARCHAR(30), b NCHAR(30)) TAGS (k VARCHAR(30)) => 0
			INSERT INTO t USING st TAGS (#) VALUES (NOW, #, #) u USING st TAGS (#) VALUES (NOW, #, #) => 2
			CREATE TABLE v USING st TAGS (#) w USING st TAGS ('') => 0
			ALTER TABLE w SET TAG k = # => 0
			SELECT a, b FROM st ORDER BY tbname => # #, # #
			SELECT TAGS k FROM st ORDER BY tbname => #, #, #, #
			DROP STABLE st`, "#", number))
		}
	})
}

func TestDescribeSystemTable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		e := startGateway(t)
		if got := run(t, e, "DESCRIBE information_schema.ins_tags"); len(got) != 6 || !strings.HasPrefix(got[0], "'table_name' 'VARCHAR'") {
			t.Errorf("got %q", got)
		}
	})
}

// One request of a collector creates and extends several super tables.
func TestExtensions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.Write("d", "a,x=1 u=1i 1", "b,x=1 u=2i 1", "c u=3i 1")
		h.Write("d", "a,x=1,y=2 u=4i,v=5i,w=6i 2", "b,x=1 v=7i 2")
		h.script(t, `
		SELECT x, y, u, v, w FROM a ORDER BY u => 1 NULL 1 NULL NULL, 1 2 4 5 6
		SELECT u, v FROM b => 2 NULL, NULL 7
		SELECT u FROM c => 3`)
	})
}

// Each statement is at a limit of the planner, and is refused with one more repetition.
func TestPlanLimits(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		e := startGateway(t)
		for _, c := range []struct {
			format, part string
			most         int
			want         string
		}{
			{"SELECT v FROM st WHERE false%s", " OR s MATCH 'a'", 64, "regular expressions"},
			{"SELECT 1%s FROM st", ", CAST(v AS VARCHAR(65000))", 32, "a row of the result may take"},
		} {
			check(t, e, root, fmt.Sprintf(c.format, strings.Repeat(c.part, c.most)), "")
			check(t, e, root, fmt.Sprintf(c.format, strings.Repeat(c.part, c.most+1)), "0x0118 "+c.want)
		}
	})
}

// A query of a table with many columns is planned with only those that it names, in any clause.
func TestQueryNamesFewOfManyColumns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		var columns strings.Builder
		for i := range 100 {
			fmt.Fprintf(&columns, ", c%d INT", i)
		}
		h := startHost(t)
		h.script(t, "include tanks")
		h.script(t, "CREATE TABLE many (ts TIMESTAMP"+columns.String()+")")
		h.script(t, `
		INSERT INTO many (ts, c1, c50, c99) VALUES (NOW - 3s, 1, 7, 30) (NOW - 2s, 2, 7, 20) (NOW - 1s, 3, 8, 10) => 3
		SELECT c1 FROM many WHERE c50 = 7 ORDER BY c99 => 2, 1
		SELECT COUNT(*) FROM many GROUP BY c50 HAVING MAX(c99) > 10 => 2
		SELECT COUNT(*) FROM many PARTITION BY c50 ORDER BY 1 => 1, 2
		SELECT COUNT(*) FROM many STATE_WINDOW(c50) => 2, 1
		SELECT COUNT(*) FROM many EVENT_WINDOW START WITH c1 = 1 END WITH c99 = 20 => 2
		SELECT COUNT(*) FROM many a JOIN many b ON a.ts = b.ts AND a.c50 > b.c1 + 5 => 1
		SELECT MAX(x) FROM (SELECT c1 AS x FROM many UNION ALL SELECT c99 FROM many) => 30
		SELECT SUM(c50) FROM (SELECT * FROM many) => 22
		SELECT COUNT(c2) FROM many => 0
		DELETE FROM many WHERE ts < NOW => 3`)
		if _, err := answer(t.Context(), h.engine, root, "SELECT c999 FROM many"); err == nil || !strings.Contains(err.Error(), "did you mean c99") {
			t.Errorf("got %v, want a suggestion", err)
		}
	})
}
