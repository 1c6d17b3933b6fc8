package hosttest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// create adds a database, and runs statements in which $ stands for its name.
func (h *host) create(t *testing.T, name string, vgroups int, precision string, statements ...string) {
	t.Helper()
	h.Exec(fmt.Sprintf("CREATE DATABASE `%s` VGROUPS %d PRECISION '%s'", name, vgroups, precision))
	for _, statement := range statements {
		run(t, h.engine, strings.ReplaceAll(statement, "$", "`"+name+"`"))
	}
}

// patternScript is like script, but double quotes stand for back quotes.
func (h *host) patternScript(t *testing.T, script string) {
	t.Helper()
	h.script(t, strings.ReplaceAll(script, `"`, "`"))
}

// newFleet creates databases whose tables have equal names, IDs and timestamps, but different schemas. It
// returns a subquery with the rows of a table in all of them.
func newFleet(t *testing.T, random *rand.Rand) (h *host, unionOf func(table string) string) {
	h = startHost(t)
	e := h.gateway
	sites := []struct {
		name, definition, alter string
		vgroups                 int
		lacks                   *strings.Replacer
	}{
		{"ship_a", "v INT, s VARCHAR(2), x DOUBLE) TAGS (hall INT, maker VARCHAR(4)", "", 1, strings.NewReplacer()},
		{"ship_b", "x DOUBLE, s VARCHAR(30), v INT) TAGS (maker VARCHAR(40), hall INT", "", 3, strings.NewReplacer()},
		{"ship_c", "old INT, s VARCHAR(9), v INT) TAGS (old2 INT, hall INT", "DROP COLUMN old;DROP TAG old2", 1,
			strings.NewReplacer(" x,", " CAST(NULL AS DOUBLE) x,", " maker,", " CAST(NULL AS VARCHAR(1)) maker,")},
	}
	for _, site := range sites {
		h.create(t, site.name, site.vgroups, "ms", "CREATE STABLE $.st (ts TIMESTAMP, "+site.definition+")")
		for change := range strings.SplitSeq(site.alter, ";") {
			if change != "" {
				run(t, e, "ALTER STABLE "+site.name+".st "+change)
			}
		}
		const tables = 4
		for table := range tables {
			tags, tagValues, columns := "hall, maker", fmt.Sprintf("%d, 'm%d'", table%2, table%3), "ts, v, s, x"
			if site.alter != "" {
				tags, tagValues, columns = "hall", fmt.Sprint(table%2), "ts, v, s"
			}
			statement := fmt.Sprintf("INSERT INTO %s.p%d USING %[1]s.st (%[3]s) TAGS (%s) (%s) VALUES ", site.name, table, tags, tagValues, columns)
			for step := int64(0); step < 60; step += 1 + random.Int64N(3) {
				v := []string{"NULL", fmt.Sprint(random.IntN(20))}[min(1, random.IntN(4))]
				statement += fmt.Sprintf("(%d, %s, 's%d'", start+step*tables+int64(table), v, random.IntN(4))
				if site.alter == "" {
					statement += fmt.Sprintf(", %d.5", random.IntN(9))
				}
				statement += ")"
			}
			run(t, e, statement)
		}
	}
	h.create(t, "ship_empty", 2, "ms")
	h.create(t, "shore", 1, "ms", "CREATE STABLE $.st (ts TIMESTAMP, v INT) TAGS (hall INT)", "INSERT INTO $.p1 USING $.st TAGS (1) VALUES (NOW, 1)")
	return h, func(table string) string {
		var branches []string
		for _, site := range sites {
			branches = append(branches, site.lacks.Replace(fmt.Sprintf("SELECT ts, v, s, x, hall, maker, tbname, '%s' dbname FROM %[1]s.%s", site.name, table)))
		}
		return "(" + strings.Join(branches, " UNION ALL ") + " LIMIT 1000000)" // nothing is pushed past a LIMIT
	}
}

// patternQueries have one result, in one order. # stands for the source.
var patternQueries = []string{
	"SELECT dbname, AVG(v), COUNT(x), SUM(x), MAX(s), MIN(maker), SPREAD(x) FROM # PARTITION BY dbname",
	"SELECT COUNT(*), COUNT(v), SUM(x), MAX(dbname), COUNT(maker) FROM #",
	"SELECT tbname, COUNT(*), SUM(v) FROM # GROUP BY tbname",
	"SELECT maker, COUNT(*) FROM # GROUP BY maker",
	"SELECT x, UPPER(dbname), COUNT(*) FROM # GROUP BY x, UPPER(dbname) HAVING COUNT(*) > 1",
	"SELECT dbname, tbname, FIRST(v), LAST(v), LAST(x), LAST_ROW(s) FROM # PARTITION BY dbname, tbname",
	"SELECT dbname, LAST(x) FROM # PARTITION BY dbname",
	"SELECT dbname, tbname, maker, LAST_ROW(x) FROM # PARTITION BY dbname",
	"SELECT dbname, MAX(LENGTH(s) + ASCII(SUBSTR(dbname, 6))) > 0 FROM # WHERE dbname = 'ship_b' GROUP BY dbname",
	"SELECT dbname, PERCENTILE(v, 50), TWA(v), IRATE(v), ELAPSED(ts) FROM # PARTITION BY dbname, tbname",
	"SELECT dbname, tbname, ts, DIFF(v), CSUM(x) FROM # PARTITION BY dbname, tbname",
	"SELECT dbname, tbname, ts, DIFF(v) FROM # PARTITION BY tbname, dbname SLIMIT 2 SOFFSET 1 LIMIT 3",
	"SELECT dbname, ts, DERIVATIVE(v, 1s, 0) FROM # PARTITION BY dbname LIMIT 5",
	"SELECT dbname, tbname, _irowts, INTERP(v) FROM # PARTITION BY dbname, tbname RANGE(@1, @2) EVERY(7a) FILL(LINEAR)",
	"SELECT _wstart, COUNT(*), SUM(v), SUM(x) FROM # INTERVAL(20a)",
	"SELECT _wstart, COUNT(*) FROM # INTERVAL(10a) ORDER BY _wstart DESC LIMIT 3",
	"SELECT dbname, _wstart, MAX(x) FROM # WHERE ts BETWEEN @1 AND @2 PARTITION BY dbname INTERVAL(3a) FILL(PREV) SLIMIT 2 SOFFSET 1",
	"SELECT tbname, _wstart, COUNT(*) FROM # PARTITION BY tbname SESSION(ts, 4a)",
	"SELECT dbname, _wstart, COUNT(*) FROM # PARTITION BY dbname STATE_WINDOW(s)",
	"SELECT ts FROM # ORDER BY ts",
	"SELECT ts, dbname FROM # ORDER BY ts, dbname DESC LIMIT 50",
	"SELECT dbname, tbname, ts, x FROM # ORDER BY dbname, tbname, ts DESC",
	"SELECT tbname, ts FROM # PARTITION BY tbname LIMIT 7",
	"SELECT dbname, ts, maker FROM # PARTITION BY dbname SLIMIT 2 SOFFSET 1 LIMIT 9 OFFSET 2",
	"SELECT dbname, ts, x FROM # ORDER BY x DESC NULLS FIRST, ts, dbname LIMIT 25",
	"SELECT DISTINCT ts FROM # ORDER BY ts LIMIT 30",
	"SELECT DISTINCT dbname, maker FROM # ORDER BY 1, 2",
	"SELECT dbname, ts FROM # WHERE dbname IN ('ship_a', 'ship_c', 'shore') AND v > 10 ORDER BY 1, 2",
	"SELECT dbname, ts FROM # WHERE dbname LIKE '%B' OR v = 3 ORDER BY 1, 2",
	"SELECT dbname, ts FROM # WHERE tbname = 'p1' AND dbname <> 'ship_a' ORDER BY 1, 2",
	"SELECT dbname, ts FROM # WHERE maker = 'm1' ORDER BY 1, 2",
	"SELECT dbname, ts FROM # WHERE maker IS NULL AND x IS NULL AND hall = 1 ORDER BY 1, 2",
	"SELECT dbname, ts, COALESCE(x, -1) FROM # WHERE x > 7 OR x IS NULL ORDER BY 1, 2",
	"SELECT COUNT(*), MAX(v) FROM # WHERE dbname = 'none'",
	"SELECT ts FROM # WHERE dbname = 'none' ORDER BY ts",
	"SELECT MAX(n) FROM (SELECT dbname d, COUNT(*) n FROM # GROUP BY dbname) WHERE d <> 'ship_b'",
	"SELECT a.dbname, b.dbname, COUNT(*) FROM # a JOIN # b ON a.ts = b.ts WHERE a.dbname < b.dbname GROUP BY 1, 2",
	"SELECT a.dbname, COUNT(*), SUM(b.v) FROM # a LEFT JOIN ship_b.p1 b ON a.ts = b.ts AND a.dbname = 'ship_c' GROUP BY 1",
	"SELECT dbname, v FROM # WHERE dbname = 'ship_a' UNION SELECT dbname, hall FROM # ORDER BY 1, 2",
}

func TestPatternEqualsUnionAll(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, unionOf := newFleet(t, rand.New(rand.NewPCG(seeds.For(t), 0)))
		gateways := map[string]*query.Engine{"small": h.newGateway(200), "whole": h.gateway}
		for _, table := range []string{"st", "p1"} {
			for _, text := range patternQueries {
				from := func(source string) string {
					return strings.NewReplacer("#", source, "@1", fmt.Sprint(start+40), "@2", fmt.Sprint(start+150)).Replace(text)
				}
				want := run(t, h.gateway, from(unionOf(table)))
				for pages, e := range gateways {
					if got := run(t, e, from("`ship_*`."+table)); !slices.Equal(got, want) {
						t.Errorf("table %s, %s pages: %s:\n got %q\nwant %q", table, pages, text, got, want)
					}
				}
			}
		}
	})
}

// newShips creates the databases ship_a, ship_b and ship_c, whose table p1 has one row with the flow 1, 2 or 3.
func newShips(t *testing.T) *host {
	h := startHost(t)
	for i, name := range []string{"ship_a", "ship_b", "ship_c"} {
		h.create(t, name, 1, "ms", "CREATE STABLE $.pumps (ts TIMESTAMP, flow INT) TAGS (hall INT)",
			fmt.Sprintf("INSERT INTO $.p1 USING $.pumps TAGS (7) VALUES (%d, %d)", start, i+1))
	}
	return h
}

func TestPatternColumns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		h.patternScript(t, `
		ALTER STABLE ship_c.pumps ADD COLUMN rpm INT
		ALTER STABLE ship_c.pumps ADD TAG dbname VARCHAR(9)
		ALTER TABLE ship_c.p1 SET TAG dbname = 'ship_a'
		CREATE TABLE ship_b.p2 USING ship_b.pumps TAGS (8)
		SELECT dbname FROM ship_c.pumps => ship_a
		SELECT dbname FROM ship_b.pumps => 0x2602 Invalid column name: dbname
		SELECT dbname, flow FROM "ship_*".pumps => ship_a 1, ship_b 2, ship_c 3
		SELECT "*_c".pumps.flow, pumps.dbname FROM "*_c".pumps => 3 ship_c
		SELECT TAGS * FROM "*".pumps => ship_a p1 7, ship_b p1 7, ship_b p2 8, ship_c p1 7
		SELECT dbname, tbname, hall, COUNT(*) FROM "*_b".pumps PARTITION BY dbname, tbname => ship_b p1 7 1, ship_b p2 8 0
		SELECT hall, COUNT(*) FROM "*".pumps PARTITION BY tbname => 0x260C Not a single-group
		SELECT hall, COUNT(*) FROM "*".p1 => 0x260C Not a single-group
		SELECT dbname, MAX(flow) FROM "*".pumps => ship_c 3
		SELECT rmp FROM "*".pumps => 0x2602 Invalid column name: rmp
		SELECT * FROM "*".nosuch => 0x2603 Table does not exist: "*".nosuch: no matching database
		SELECT * FROM "Ship*".pumps => 0x2603 Table does not exist
		CREATE TABLE ship_a.total (ts TIMESTAMP, flow INT)
		INSERT INTO ship_a.total SELECT LAST(ts), SUM(flow) FROM "*".pumps
		SELECT dbname, flow FROM "*".total => ship_a 6`)
		h.patternScript(t, fmt.Sprintf(`
		SELECT * FROM "ship_*".pumps => %[1]d 1 NULL 7, %[1]d 2 NULL 7, %[1]d 3 NULL 7
		SELECT * FROM "ship_*".p1 WHERE flow = 1 => %[1]d 1 NULL`, start))
	})
}

// Leaders read the last values of many columns in another way (see exec.sparseAggregation).
func TestPatternWithManyColumns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		const added = catalog.ManyColumns + 1
		for i := range added {
			run(t, h.gateway, fmt.Sprintf("ALTER STABLE ship_b.pumps ADD COLUMN c%d INT", i))
		}
		h.patternScript(t, fmt.Sprintf(`
		ALTER STABLE ship_c.pumps ADD COLUMN rpm INT
		INSERT INTO ship_b.p1 (ts, c0) VALUES (%[2]d, 5)
		SELECT dbname, LAST(*) FROM "*".pumps WHERE dbname < 'ship_c' PARTITION BY dbname => ship_a %[1]d 1 NULL%[3]s, ship_b %[2]d 2 5%[3]s
		SELECT LAST_ROW(*) FROM "*".pumps WHERE rpm IS NULL => %[2]d NULL 5%[3]s`, start, start+1, strings.Repeat(" NULL", added)))
	})
}

func TestPatternConflicts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		h.create(t, "ship_0", 1, "ms", "CREATE STABLE $.pumps (ts TIMESTAMP, flow DOUBLE, hall INT) TAGS (n INT)", "INSERT INTO $.p1 USING $.pumps TAGS (1) VALUES (NOW, 1.5, 1)")
		h.patternScript(t, `
		SELECT SUM(flow) FROM "*".pumps => 0x2605 Invalid value type: flow is a column of type DOUBLE in database ship_0, but a column of type INT in others: add WHERE dbname <> 'ship_0', and query ship_0.pumps separately
		SELECT COUNT(*) FROM "*".pumps WHERE hall = 7 => 0x2605 Invalid value type: hall is a column of type INT in database ship_0, but a tag of type INT in others
		SELECT SUM(flow) FROM "*".pumps WHERE dbname <> 'ship_0' => 6
		SELECT COUNT(*), MAX(n) FROM "*".pumps => 4 1
		SELECT SUM(flow) FROM (SELECT dbname, * FROM "*".pumps) WHERE dbname > 'ship_0' => 6`)
		h.Exec("DROP DATABASE ship_0")
		h.create(t, "ship_1", 1, "us", "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)")
		h.patternScript(t, `
		SELECT COUNT(*) FROM "*".pumps => 0x2605 Invalid value type: the timestamp is ts with precision us in database ship_1, but ts with precision ms in others
		SELECT COUNT(*) FROM "*".pumps WHERE dbname <> 'ship_1' AND ts > NOW - 1d => 3`)
		h.Exec("DROP DATABASE ship_1")
		h.create(t, "ship_plain", 1, "ms", "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)", "INSERT INTO $.pumps VALUES (NOW, 9)")
		h.patternScript(t, `SELECT tbname, hall, flow FROM "*".pumps WHERE flow > 2 ORDER BY ts DESC => pumps NULL 9, p1 7 3`)
	})
}

// An answer does not depend on the databases that the account may not read.
func TestPatternRights(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		h.create(t, "ship_secret", 1, "ns", "CREATE STABLE $.pumps (ts TIMESTAMP, flow DOUBLE, salary INT) TAGS (hall INT)")
		h.Exec("CREATE USER joe PASS 'something'", "CREATE USER nobody PASS 'something'",
			"GRANT READ ON ship_a.* TO joe", "GRANT READ ON ship_b.pumps TO joe", "GRANT READ ON ship_c.p1 TO joe", "GRANT WRITE ON ship_secret.* TO joe")
		h.patternScript(t, `
		joe: SELECT dbname, flow FROM "*".pumps => ship_a 1, ship_b 2
		joe: SELECT dbname, flow FROM "*".p1 => ship_a 1, ship_b 2, ship_c 3
		joe: SELECT flow FROM "*".pumps WHERE dbname = 'ship_secret' =>
		joe: SELECT salary FROM "*".pumps => 0x2602 Invalid column name: salary
		joe: SELECT flow FROM "*secret".pumps => 0x2603 Table does not exist: "*secret".pumps: no matching database has such a table that user joe may read
		joe: SELECT flow FROM "*nosuch".pumps => 0x2603 Table does not exist: "*nosuch".pumps: no matching database has such a table that user joe may read
		joe: EXPLAIN SELECT flow FROM "*".pumps => -> Scan [requests=2 tables=all] SELECT flow FROM "*".pumps
		joe: SELECT flow FROM "*".pumps UNION SELECT flow FROM ship_c.pumps => 0x2644 Permission denied
		joe: INSERT INTO ship_a.p1 SELECT ts, flow FROM "*".pumps => 0x2644 Permission denied`)
		h.patternScript(t, `nobody: SELECT flow FROM "*".pumps => 0x2603 Table does not exist`)
	})
}

func TestMisplacedPatterns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		const stream = " AS SELECT _wstart, MAX(flow) m FROM %s.pumps PARTITION BY tbname INTERVAL(1m)"
		for _, statement := range []string{
			"DELETE FROM $.pumps", "UNDELETE FROM $.pumps ID 1", "DROP TABLE IF EXISTS $.p1", "DROP DATABASE IF EXISTS $", "CREATE DATABASE $", "ALTER DATABASE $ KEEP 9",
			"INSERT INTO $.p1 VALUES (NOW, 1)", "INSERT INTO $.p1 SELECT * FROM $.p1", "CREATE TABLE $.t (ts TIMESTAMP, v INT)", "ALTER STABLE $.pumps ADD TAG n INT",
			"CREATE STREAM s INTO ship_a.t" + fmt.Sprintf(stream, "$"), "CREATE STREAM s INTO $.t" + fmt.Sprintf(stream, "ship_a"),
			"GRANT READ ON $.* TO root", "REVOKE READ ON $.pumps FROM root", "USE $", "DESCRIBE $.pumps", "SHOW $.STABLES", "UNDROP DATABASE old AS $",
		} {
			if _, err := answer(t.Context(), h.engine, root, strings.ReplaceAll(statement, "$", "`ship_*`")); !strings.Contains(fmt.Sprint(err), "only the FROM of a query takes a pattern") {
				t.Errorf("%s: got %v", statement, err)
			}
		}
	})
}

func TestPatternReadsOnlySelectedDatabases(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		for text, want := range map[string]string{
			"SELECT SUM(flow) FROM `*`.pumps":                                          "[requests=3 tables=all] SELECT sum(flow)",
			"SELECT SUM(flow) FROM `*`.pumps WHERE dbname IN ('ship_a', 'ship_b')":     "[requests=2 ",
			"SELECT * FROM (SELECT dbname d, flow FROM `*`.pumps) WHERE d LIKE '%c'":   "[requests=1 ",
			"SELECT flow FROM `*`.pumps WHERE dbname = 'ship_a' OR flow = 1":           "[requests=3 ",
			"SELECT flow FROM `*`.pumps WHERE dbname = 'ship_a' AND dbname = 'ship_b'": "[requests=0 ",
		} {
			if got := strings.Join(run(t, h.gateway, "EXPLAIN "+text), "\n"); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", text, got, want)
			}
		}
	})
}

// fillShips gives each ship enough rows that a result of all of them has several pages.
func fillShips(t *testing.T, h *host) (rowsEach int) {
	for _, name := range []string{"ship_a", "ship_b", "ship_c"} {
		for n := range 11 {
			run(t, h.gateway, fmt.Sprintf("INSERT INTO %s.p1 SELECT ts + %da, flow FROM %[1]s.p1", name, 1<<n))
		}
	}
	h.gateway = h.newGateway(64 << 10)
	return 1 << 11
}

const longRowsOfShips = "SELECT dbname, REPEAT('x', 1000) FROM `*`.pumps"

func TestChangeDuringPatternQuery(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]string{
		"DROP DATABASE ship_c":             "ship_c.pumps was dropped while the query read it",
		"DROP STABLE ship_c.pumps":         "ship_c.pumps was dropped while the query read it",
		"REVOKE READ ON ship_c.* FROM joe": "Permission denied",
	} {
		t.Run(change, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				h := newShips(t)
				rowsEach := fillShips(t, h)
				h.Exec("CREATE USER joe PASS 'something'", "GRANT READ ON ship_a.* TO joe", "GRANT READ ON ship_b.* TO joe", "GRANT READ ON ship_c.* TO joe")
				user := "root" // joe's grants would go with a dropped database
				if strings.HasPrefix(change, "REVOKE") {
					user = "joe"
				}
				r, err := h.gateway.Run(t.Context(), access.Session{User: user}, []byte(longRowsOfShips))
				if err != nil {
					t.Fatal(err)
				}
				defer r.Close()
				for rows := r.Rows; rows <= rowsEach; rows += r.Rows { // ship_c has then sent its first page
					if _, err := r.Next(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				h.Exec(change)
				for more := true; more && err == nil; {
					more, err = r.Next(t.Context())
				}
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q", err, want)
				}
				h.patternScript(t, `joe: SELECT DISTINCT dbname FROM "*".pumps => ship_a, ship_b`)
			})
		})
	}
}

func TestInsertSelectFromPatternWithItsTarget(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := newShips(t)
		rowsEach := fillShips(t, h)
		run(t, h.gateway, "ALTER STABLE ship_c.pumps ADD COLUMN note VARCHAR(1000)")
		run(t, h.gateway, "INSERT INTO ship_c.p1 SELECT ts + 10m + CASE dbname WHEN 'ship_a' THEN 0 WHEN 'ship_b' THEN 9000 ELSE 18000 END, "+
			"flow, REPEAT('x', 1000) FROM `*`.pumps WHERE ts < NOW")
		h.script(t, fmt.Sprintf("SELECT COUNT(*) FROM ship_c.p1 => %d", 4*rowsEach))
	})
}
