package query

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// hub is two hosts with many databases. The first host leads the even groups, and the second the odd ones.
type hub struct {
	view    atomic.Pointer[meta.View]
	groups  map[id.Group]*replica.Single
	engines [2]*Engine
	defined uint64
}

type hubHost struct {
	Cluster
	*hub
	index id.Group
}

func (h hubHost) View() *meta.View                            { return h.view.Load() }
func (h hubHost) Refresh(context.Context) (*meta.View, error) { return h.View(), nil }
func (h hubHost) UpToDate(id.Group) bool                      { return true }

func (h hubHost) exists(g id.Group) bool {
	return slices.ContainsFunc(h.View().Databases, func(db meta.Database) bool { return slices.Contains(db.Groups, g) })
}

func (h hubHost) Vnode(g id.Group) (*vnode.Vnode, bool) {
	return h.groups[g].Vnode, g%2 == h.index && h.exists(g)
}

func (h hubHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	if !h.exists(g) {
		return nil, outcome.ErrDropped
	}
	return h.engines[g%2].Handlers()[method](ctx, id.UUID{}, g, body)
}

func (h hubHost) Define(ctx context.Context, d command.Define) error {
	h.defined++
	db, _ := h.View().Database(d.Database)
	for _, g := range db.Groups {
		if err := applyOrder(ctx, h.engines[g%2], g, h.defined, d); err != nil {
			return err
		}
	}
	return nil
}

func newHub() (*hub, *Engine) {
	h := &hub{groups: map[id.Group]*replica.Single{}}
	h.view.Store(&meta.View{Level: level.Newest, Users: []meta.User{{Name: "root", Super: true}}})
	for i := range h.engines {
		config := Config{Boot: uint64(1 + i), Zone: time.UTC, MaxWait: time.Minute}
		h.engines[i] = newEngine(config, hubHost{hub: h, index: id.Group(i)}, slog.New(slog.DiscardHandler))
	}
	return h, h.engines[0]
}

func (h *hub) change(edit func(v *meta.View)) {
	old := h.view.Load()
	v := &meta.View{Index: old.Index + 1, Level: old.Level, Users: slices.Clone(old.Users), Databases: slices.Clone(old.Databases)}
	edit(v)
	slices.SortFunc(v.Databases, func(a, b meta.Database) int { return strings.Compare(a.Name, b.Name) })
	h.view.Store(v)
}

// create adds a database, and runs statements in which $ stands for its name.
func (h *hub) create(t *testing.T, name string, vgroups int, precision string, statements ...string) {
	t.Helper()
	db := meta.Database{Name: name, Ready: true, Options: meta.DefaultOptions()}
	db.Options.Precision = precision
	for range vgroups {
		g := id.Group(2 + len(h.groups))
		h.groups[g] = replica.OpenWith(t, vnode.Config{Group: g, Precision: db.Options.TimeUnit()})
		db.Groups = append(db.Groups, g)
	}
	h.change(func(v *meta.View) { v.Databases = append(v.Databases, db) })
	for _, statement := range statements {
		run(t, h.engines[0], strings.ReplaceAll(statement, "$", "`"+name+"`"))
	}
}

func (h *hub) drop(name string) {
	h.change(func(v *meta.View) {
		v.Databases = slices.DeleteFunc(v.Databases, func(db meta.Database) bool { return db.Name == name })
	})
}

// grant replaces the grants of the account joe.
func (h *hub) grant(grants ...meta.Grant) {
	h.change(func(v *meta.View) { v.Users = []meta.User{{Name: "joe", Grants: grants}, {Name: "root", Super: true}} })
}

// answer returns the rows of a statement in one line, or its error.
func (h *hub) answer(t *testing.T, user, statement string) string {
	r, err := h.engines[0].Run(t.Context(), access.Session{User: user}, []byte(statement))
	if err != nil {
		return err.Error()
	}
	defer r.Close()
	var rows []string
	for i := range r.Rows {
		var values []string
		for c := range r.Columns {
			values = append(values, strings.Trim(r.Columns[c].Value(i).SQL(), "'"))
		}
		rows = append(rows, strings.Join(values, " "))
	}
	return strings.Join(rows, ", ")
}

// script runs lines of the form "statement => answer". An answer that ends in "..." is a prefix.
func (h *hub) script(t *testing.T, user, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		statement, want, _ := strings.Cut(strings.ReplaceAll(line, `"`, "`"), "=>")
		want, isPrefix := strings.CutSuffix(strings.TrimSpace(want), "...")
		got := h.answer(t, user, statement)
		if isPrefix {
			got = got[:min(len(got), len(want))]
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", strings.TrimSpace(statement), got, want)
		}
	}
}

// newFleet creates databases whose tables have equal names, IDs and timestamps, but different schemas. It
// returns a subquery with the rows of a table in all of them.
func newFleet(t *testing.T, random *rand.Rand) (e *Engine, unionOf func(table string) string) {
	h, e := newHub()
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
	return e, func(table string) string {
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
	seed := rand.Uint64()
	e, unionOf := newFleet(t, rand.New(rand.NewPCG(seed, 0)))
	wholePages := e.config.PageBytes
	for _, table := range []string{"st", "p1"} {
		for _, query := range patternQueries {
			from := func(source string) string {
				return strings.NewReplacer("#", source, "@1", fmt.Sprint(start+40), "@2", fmt.Sprint(start+150)).Replace(query)
			}
			want := run(t, e, from(unionOf(table)))
			for _, e.config.PageBytes = range []int{200, wholePages} {
				if got := run(t, e, from("`ship_*`."+table)); !slices.Equal(got, want) {
					t.Errorf("seed %d, table %s, pages of %d bytes: %s:\n got %q\nwant %q", seed, table, e.config.PageBytes, query, got, want)
				}
			}
		}
	}
}

// newShips creates the databases ship_a, ship_b and ship_c, whose table p1 has one row with the flow 1, 2 or 3.
func newShips(t *testing.T) *hub {
	h, _ := newHub()
	for i, name := range []string{"ship_a", "ship_b", "ship_c"} {
		h.create(t, name, 1, "ms", "CREATE STABLE $.pumps (ts TIMESTAMP, flow INT) TAGS (hall INT)",
			fmt.Sprintf("INSERT INTO $.p1 USING $.pumps TAGS (7) VALUES (%d, %d)", start, i+1))
	}
	return h
}

func TestPatternColumns(t *testing.T) {
	h := newShips(t)
	h.script(t, "root", `
		ALTER STABLE ship_c.pumps ADD COLUMN rpm INT =>
		ALTER STABLE ship_c.pumps ADD TAG dbname VARCHAR(9) =>
		ALTER TABLE ship_c.p1 SET TAG dbname = 'ship_a' =>
		CREATE TABLE ship_b.p2 USING ship_b.pumps TAGS (8) =>
		SELECT dbname FROM ship_c.pumps => ship_a
		SELECT dbname FROM ship_b.pumps => Invalid column name: dbname...
		SELECT dbname, flow FROM "ship_*".pumps => ship_a 1, ship_b 2, ship_c 3
		SELECT "*_c".pumps.flow, pumps.dbname FROM "*_c".pumps => 3 ship_c
		SELECT TAGS * FROM "*".pumps => ship_a p1 7, ship_b p1 7, ship_b p2 8, ship_c p1 7
		SELECT dbname, tbname, hall, COUNT(*) FROM "*_b".pumps PARTITION BY dbname, tbname => ship_b p1 7 1, ship_b p2 8 0
		SELECT hall, COUNT(*) FROM "*".pumps PARTITION BY tbname => Not a single-group...
		SELECT hall, COUNT(*) FROM "*".p1 => Not a single-group...
		SELECT dbname, MAX(flow) FROM "*".pumps => ship_c 3
		SELECT rmp FROM "*".pumps => Invalid column name: rmp...
		SELECT * FROM "*".nosuch => Table does not exist: "*".nosuch: no matching database...
		SELECT * FROM "Ship*".pumps => Table does not exist...
		CREATE TABLE ship_a.total (ts TIMESTAMP, flow INT) =>
		INSERT INTO ship_a.total SELECT LAST(ts), SUM(flow) FROM "*".pumps =>
		SELECT dbname, flow FROM "*".total => ship_a 6`)
	h.script(t, "root", fmt.Sprintf(`
		SELECT * FROM "ship_*".pumps => %[1]d 1 NULL 7, %[1]d 2 NULL 7, %[1]d 3 NULL 7
		SELECT * FROM "ship_*".p1 WHERE flow = 1 => %[1]d 1 NULL`, start))
}

// Leaders read the last values of many columns in another way (see exec.sparseAggregation).
func TestPatternWithManyColumns(t *testing.T) {
	h := newShips(t)
	const added = catalog.ManyColumns + 1
	for i := range added {
		run(t, h.engines[0], fmt.Sprintf("ALTER STABLE ship_b.pumps ADD COLUMN c%d INT", i))
	}
	h.script(t, "root", fmt.Sprintf(`
		ALTER STABLE ship_c.pumps ADD COLUMN rpm INT =>
		INSERT INTO ship_b.p1 (ts, c0) VALUES (%[2]d, 5) =>
		SELECT dbname, LAST(*) FROM "*".pumps WHERE dbname < 'ship_c' PARTITION BY dbname => ship_a %[1]d 1 NULL%[3]s, ship_b %[2]d 2 5%[3]s
		SELECT LAST_ROW(*) FROM "*".pumps WHERE rpm IS NULL => %[2]d NULL 5%[3]s`, start, start+1, strings.Repeat(" NULL", added)))
}

// Each site has its own sensors. The rows of one site must not cost the columns of the others.
func TestCostOfAbsentColumns(t *testing.T) {
	const tables = 40
	allocations := func(function string, ownColumns, absentColumns int) float64 {
		h, _ := newHub()
		for site, columns := range map[string]int{"a": ownColumns, "b": absentColumns} {
			var definition strings.Builder
			for i := range columns {
				fmt.Fprintf(&definition, ", %s%d BIGINT", site, i)
			}
			h.create(t, site, 1, "ms", "CREATE STABLE $.wide (ts TIMESTAMP"+definition.String()+") TAGS (line INT)")
		}
		run(t, h.engines[0], fmt.Sprintf("INSERT INTO b.w USING b.wide TAGS (1) (ts, b0) VALUES (%d, 1)", start-1))
		query := func() { h.answer(t, "root", "SELECT "+function+"(*) FROM `*`.wide") }
		withoutRows := testing.AllocsPerRun(1, query)
		for i := range tables {
			run(t, h.engines[0], fmt.Sprintf("INSERT INTO a.w%02d USING a.wide TAGS (1) (ts, a0) VALUES (%d, 1)", i, start+int64(i)))
		}
		return testing.AllocsPerRun(1, query) - withoutRows
	}
	const absentColumns = 500
	for _, function := range []string{"LAST", "LAST_ROW"} {
		for _, ownColumns := range []int{2, catalog.ManyColumns + 1} {
			if got := allocations(function, ownColumns, absentColumns); got > tables*absentColumns/2 {
				t.Errorf("%s of %d tables with %d columns makes %v allocations", function, tables, ownColumns, got)
			}
		}
	}
}

func TestPatternConflicts(t *testing.T) {
	h := newShips(t)
	h.create(t, "ship_0", 1, "ms", "CREATE STABLE $.pumps (ts TIMESTAMP, flow DOUBLE, hall INT) TAGS (n INT)", "INSERT INTO $.p1 USING $.pumps TAGS (1) VALUES (NOW, 1.5, 1)")
	h.script(t, "root", `
		SELECT SUM(flow) FROM "*".pumps => Invalid value type: flow is a column of type DOUBLE in database ship_0, but a column of type INT in others: add WHERE dbname <> 'ship_0', and query ship_0.pumps separately
		SELECT COUNT(*) FROM "*".pumps WHERE hall = 7 => Invalid value type: hall is a column of type INT in database ship_0, but a tag of type INT in others...
		SELECT SUM(flow) FROM "*".pumps WHERE dbname <> 'ship_0' => 6
		SELECT COUNT(*), MAX(n) FROM "*".pumps => 4 1
		SELECT SUM(flow) FROM (SELECT dbname, * FROM "*".pumps) WHERE dbname > 'ship_0' => 6`)
	h.drop("ship_0")
	h.create(t, "ship_1", 1, "us", "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)")
	h.script(t, "root", `
		SELECT COUNT(*) FROM "*".pumps => Invalid value type: the timestamp is ts with precision us in database ship_1, but ts with precision ms in others...
		SELECT COUNT(*) FROM "*".pumps WHERE dbname <> 'ship_1' AND ts > NOW - 1d => 3`)
	h.drop("ship_1")
	h.create(t, "ship_plain", 1, "ms", "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)", "INSERT INTO $.pumps VALUES (NOW, 9)")
	h.script(t, "root", `SELECT tbname, hall, flow FROM "*".pumps WHERE flow > 2 ORDER BY ts DESC => pumps NULL 9, p1 7 3`)
}

// An answer does not depend on the databases that the account may not read.
func TestPatternRights(t *testing.T) {
	h := newShips(t)
	h.create(t, "ship_secret", 1, "ns", "CREATE STABLE $.pumps (ts TIMESTAMP, flow DOUBLE, salary INT) TAGS (hall INT)")
	h.grant(
		meta.Grant{Database: "ship_a", Read: true}, meta.Grant{Database: "ship_b", Table: "pumps", Read: true},
		meta.Grant{Database: "ship_c", Table: "p1", Of: "pumps", Read: true}, meta.Grant{Database: "ship_secret", Write: true},
	)
	h.script(t, "joe", `
		SELECT dbname, flow FROM "*".pumps => ship_a 1, ship_b 2
		SELECT dbname, flow FROM "*".p1 => ship_a 1, ship_b 2, ship_c 3
		SELECT flow FROM "*".pumps WHERE dbname = 'ship_secret' =>
		SELECT salary FROM "*".pumps => Invalid column name: salary...
		SELECT flow FROM "*secret".pumps => Table does not exist: "*secret".pumps: no matching database has such a table that user joe may read
		SELECT flow FROM "*nosuch".pumps => Table does not exist: "*nosuch".pumps: no matching database has such a table that user joe may read
		EXPLAIN SELECT flow FROM "*".pumps => -> Scan [requests=2 tables=all] SELECT flow FROM "*".pumps
		SELECT flow FROM "*".pumps UNION SELECT flow FROM ship_c.pumps => Permission denied...
		INSERT INTO ship_a.p1 SELECT ts, flow FROM "*".pumps => Permission denied...`)
	h.script(t, "nobody", `SELECT flow FROM "*".pumps => Table does not exist...`)
}

func TestMisplacedPatterns(t *testing.T) {
	h := newShips(t)
	const stream = " AS SELECT _wstart, MAX(flow) m FROM %s.pumps PARTITION BY tbname INTERVAL(1m)"
	for _, statement := range []string{
		"DELETE FROM $.pumps", "UNDELETE FROM $.pumps ID 1", "DROP TABLE IF EXISTS $.p1", "DROP DATABASE IF EXISTS $", "CREATE DATABASE $", "ALTER DATABASE $ KEEP 9",
		"INSERT INTO $.p1 VALUES (NOW, 1)", "INSERT INTO $.p1 SELECT * FROM $.p1", "CREATE TABLE $.t (ts TIMESTAMP, v INT)", "ALTER STABLE $.pumps ADD TAG n INT",
		"CREATE STREAM s INTO ship_a.t" + fmt.Sprintf(stream, "$"), "CREATE STREAM s INTO $.t" + fmt.Sprintf(stream, "ship_a"),
		"GRANT READ ON $.* TO root", "REVOKE READ ON $.pumps FROM root", "USE $", "DESCRIBE $.pumps", "SHOW $.STABLES", "UNDROP DATABASE old AS $",
	} {
		if got := h.answer(t, "root", strings.ReplaceAll(statement, "$", "`ship_*`")); !strings.Contains(got, "only the FROM of a query takes a pattern") {
			t.Errorf("%s: got %q", statement, got)
		}
	}
	h.create(t, "ship_*", 1, "ms", "CREATE TABLE $.pumps (ts TIMESTAMP, flow INT)", "INSERT INTO $.pumps VALUES (NOW, 9)")
	h.script(t, "root", `SELECT flow FROM "ship_*".pumps => 9`)
	h.script(t, "nobody", `SELECT flow FROM "ship_*".pumps => Permission denied...`)
}

func TestPatternReadsOnlySelectedDatabases(t *testing.T) {
	h := newShips(t)
	for query, want := range map[string]string{
		"SELECT SUM(flow) FROM `*`.pumps":                                          "[requests=3 tables=all] SELECT sum(flow)",
		"SELECT SUM(flow) FROM `*`.pumps WHERE dbname IN ('ship_a', 'ship_b')":     "[requests=2 ",
		"SELECT * FROM (SELECT dbname d, flow FROM `*`.pumps) WHERE d LIKE '%c'":   "[requests=1 ",
		"SELECT flow FROM `*`.pumps WHERE dbname = 'ship_a' OR flow = 1":           "[requests=3 ",
		"SELECT flow FROM `*`.pumps WHERE dbname = 'ship_a' AND dbname = 'ship_b'": "[requests=0 ",
	} {
		if got := h.answer(t, "root", "EXPLAIN "+query); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}

// A goroutine that waits while it holds the only CPU slot would stall the others until it loses the slot.
func TestPatternWaitsWithoutCPUSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newShips(t)
		h.engines[0].cpu = cpu.NewScheduler(1)
		began := time.Now()
		h.script(t, "root", `SELECT SUM(flow) FROM "*".pumps => 6`)
		if took := time.Since(began); took > 0 {
			t.Errorf("the query took %v of fake time", took)
		}
	})
}

// fillShips gives each ship enough rows that a result of all of them has several pages.
func fillShips(t *testing.T, h *hub) (rowsEach int) {
	for _, name := range []string{"ship_a", "ship_b", "ship_c"} {
		for n := range 11 {
			run(t, h.engines[0], fmt.Sprintf("INSERT INTO %s.p1 SELECT ts + %da, flow FROM %[1]s.p1", name, 1<<n))
		}
	}
	h.engines[0].config.PageBytes = 64 << 10
	return 1 << 11
}

const longRowsOfShips = "SELECT dbname, REPEAT('x', 1000) FROM `*`.pumps"

func TestChangeDuringPatternQuery(t *testing.T) {
	readAll := []meta.Grant{{Database: "ship_a", Read: true}, {Database: "ship_b", Read: true}, {Database: "ship_c", Read: true}}
	for name, c := range map[string]struct {
		change func(*testing.T, *hub)
		want   string
	}{
		"DROP DATABASE": {func(_ *testing.T, h *hub) { h.drop("ship_c") }, "ship_c.pumps was dropped while the query read it"},
		"DROP STABLE":   {func(t *testing.T, h *hub) { run(t, h.engines[0], "DROP STABLE ship_c.pumps") }, "ship_c.pumps was dropped while the query read it"},
		"REVOKE":        {func(_ *testing.T, h *hub) { h.grant(readAll[:2]...) }, "Permission denied"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newShips(t)
			rowsEach := fillShips(t, h)
			h.grant(readAll...)
			r, err := h.engines[0].Run(t.Context(), access.Session{User: "joe"}, []byte(longRowsOfShips))
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			for rows := r.Rows; rows <= rowsEach; rows += r.Rows { // ship_c has then sent its first page
				if _, err := r.Next(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			c.change(t, h)
			for more := true; more && err == nil; {
				more, err = r.Next(t.Context())
			}
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			h.script(t, "joe", `SELECT DISTINCT dbname FROM "*".pumps => ship_a, ship_b`)
		})
	}
}

func TestInsertSelectFromPatternWithItsTarget(t *testing.T) {
	h := newShips(t)
	rowsEach := fillShips(t, h)
	h.script(t, "root", fmt.Sprintf(`
		ALTER STABLE ship_c.pumps ADD COLUMN note VARCHAR(1000) =>
		INSERT INTO ship_c.p1 SELECT ts + 10m, flow, REPEAT('x', 1000) FROM "*".pumps WHERE ts < NOW =>
		SELECT COUNT(*) FROM ship_c.p1 => %d`, 2*rowsEach))
}

// This is TestMemoryIsCharged for many databases, each of which has a column of its own.
func TestPatternMemoryIsCharged(t *testing.T) {
	sample.SkipBulk(t)
	const databases = 200
	h, e := newHub()
	e.cpu = cpu.NewScheduler(1)
	h.engines[1].cpu = e.cpu
	for i := range databases {
		h.create(t, fmt.Sprint("ship", i), 1, "ms", fmt.Sprintf("CREATE STABLE $.pumps (ts TIMESTAMP, flow INT, c%d INT) TAGS (hall INT)", i),
			"INSERT INTO $.p1 USING $.pumps TAGS (1) VALUES (NOW, 1, 2)")
	}
	const all = "SELECT * FROM `*`.pumps"
	for _, statement := range []string{
		"SELECT dbname, LAST(*) FROM `*`.pumps PARTITION BY dbname",
		"SELECT ts, flow FROM `*`.pumps ORDER BY ts",
		"EXPLAIN " + all + strings.Repeat(" UNION ALL "+all, 31),
	} {
		worst, err := measure(t, e, h.engines[1], statement)
		for try := 0; try < 3 && worst.excess() > 0; try++ { // a cache may have grown
			worst, err = measure(t, e, h.engines[1], statement)
		}
		if err != nil || worst.excess() > 0 || e.memory.Held() != 0 {
			t.Errorf("%.80s: %d KiB allocated, %d KiB charged, and %d bytes still held: %v", statement, worst.allocated>>10, worst.charged>>10, e.memory.Held(), err)
		}
	}
	statement := all
	for i := range maxPatternMatches / databases {
		statement += fmt.Sprintf(" UNION ALL SELECT * FROM `*`.t%d", i)
	}
	if _, _, err := queryAll(t, e, statement); code(err) != errcode.Invalid {
		t.Errorf("too many matches: got %v", err)
	}
}
