package query

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

func encodedPageRequest(t *testing.T, fragment string, after *route.Position) []byte {
	t.Helper()
	q, err := sql.ParseFragment(fragment)
	if err != nil {
		t.Fatal(err)
	}
	return (&route.PageRequest{Fragment: q, Time: sql.TimeContext{Zone: time.UTC}, After: after, Bytes: route.MaxPageBytes, Duration: time.Hour}).Encode()
}

// fillRandomly adds tables to st whose timestamps collide and have long gaps.
func fillRandomly(t testing.TB, e *Engine, random *rand.Rand, tables, maxRows int) {
	for table := range tables {
		statement, ts := fmt.Sprintf("INSERT INTO r%d USING st TAGS (%d) VALUES ", table, table%3), start
		for range 1 + random.IntN(maxRows) {
			if ts += 1 + random.Int64N(3); random.IntN(50) == 0 {
				ts += 10_000
			}
			v := []string{"NULL", fmt.Sprint(random.IntN(20))}[min(1, random.IntN(4))]
			statement += fmt.Sprintf("(%d, %s, 's%d')", ts, v, random.IntN(4))
		}
		run(t, e, statement)
	}
}

// pagedQueries use each way in which a leaf can read tables.
var pagedQueries = []string{
	"SELECT tbname, * FROM st",
	"SELECT tbname, ts FROM st WHERE v > 15 LIMIT 50 OFFSET 20",
	"SELECT tbname, ts, v FROM st ORDER BY ts",
	"SELECT tbname, ts, v FROM st WHERE v = 3 ORDER BY ts DESC",
	"SELECT tbname, ts FROM st ORDER BY ts DESC LIMIT 70",
	"SELECT DISTINCT ts FROM st ORDER BY ts LIMIT 40",
	"SELECT tbname, ts FROM st ORDER BY site, ts DESC",
	"SELECT tbname, ts FROM st ORDER BY tbname, ts DESC LIMIT 300",
	"SELECT tbname, ts FROM st PARTITION BY site SLIMIT 2 SOFFSET 1 LIMIT 30 OFFSET 2",
	"SELECT tbname, ts FROM st PARTITION BY tbname LIMIT 9",
	"SELECT tbname, ts FROM st ORDER BY v DESC NULLS FIRST, ts, tbname LIMIT 25",
	"SELECT DISTINCT s, v FROM st ORDER BY 1, 2",
	"SELECT TAGS * FROM st ORDER BY tbname DESC LIMIT 4",
	"SELECT tbname, ts, DIFF(v), CSUM(v) FROM st PARTITION BY tbname",
	"SELECT s, COUNT(*), SUM(v), MAX(v) FROM st GROUP BY s",
	"SELECT site, PERCENTILE(v, 10, 95) FROM st PARTITION BY site INTERVAL(50a) SLIDING(20a)",
	"SELECT tbname, LAST(v), LAST(s), LAST_ROW(v) FROM st GROUP BY tbname",
	"SELECT tbname, ts, FIRST(v) FROM st WHERE s = 's1' GROUP BY tbname",
	"SELECT _wstart, COUNT(*), SUM(v) FROM st INTERVAL(20a) LIMIT 6",
	"SELECT _wstart, site, COUNT(*) FROM st PARTITION BY site INTERVAL(20a) ORDER BY _wstart DESC, site LIMIT 6",
	"SELECT _wstart, COUNT(v) FROM st PARTITION BY site INTERVAL(50a) SLIDING(20a)",
	"SELECT _wstart, _wend, COUNT(*) FROM st PARTITION BY site SESSION(ts, 2a)",
	"SELECT COUNT(*), COUNT(b.v) FROM st a FULL JOIN st b ON a.ts = b.ts AND a.site = b.site AND a.v < b.v",
	"SELECT table_name, tag_value FROM information_schema.ins_tags",
}

// A page may end after any row, because of its size or its duration, without changing the result.
func TestResultDoesNotDependOnPages(t *testing.T) {
	seed := rand.Uint64()
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(seed, 0)), 14, 300)
	whole := e.config
	for _, statement := range sample.From(t, pagedQueries) {
		e.config.PageBytes, e.config.PageDuration = whole.PageBytes, whole.PageDuration
		want := run(t, e, statement)
		for _, c := range []Config{{PageBytes: 100, PageDuration: time.Hour}, {PageBytes: 3000, PageDuration: time.Hour}, {PageBytes: whole.PageBytes, PageDuration: 1}} {
			e.config.PageBytes, e.config.PageDuration = c.PageBytes, c.PageDuration
			if got := run(t, e, statement); !slices.Equal(got, want) {
				t.Errorf("seed %d, pages of %d bytes or %s: %s: got %d rows, which differ from the %d of whole pages", seed, c.PageBytes, c.PageDuration, statement, len(got), len(want))
			}
		}
	}
}

// The number of rows that a query reads follows its answer.
func TestRowsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // with fake time, no page ends early
		_, e := newHostPair(t, 0, 40_000)
		for statement, most := range map[string]int{
			"SELECT tbname, LAST_ROW(*) FROM st GROUP BY tbname":                          2,
			"SELECT FIRST(v) FROM st":                                                     2,
			"SELECT COUNT(*), AVG(v), MAX(v) FROM st":                                     0,
			"SELECT v FROM st WHERE v < 0":                                                0,
			"SELECT v FROM st WHERE site = 7":                                             0,
			"SELECT * FROM st ORDER BY ts DESC LIMIT 10":                                  20,
			"SELECT MAX(v) FROM st INTERVAL(10a) LIMIT 5":                                 200,
			"SELECT MAX(v) FROM st INTERVAL(10a) ORDER BY _wstart DESC LIMIT 5":           200,
			fmt.Sprint("SELECT b.v FROM st a, st b WHERE a.ts = b.ts AND a.ts = ", start): 2,

			"SELECT DIFF(v) FROM cc ORDER BY ts LIMIT 5":                                                   6,
			"SELECT DERIVATIVE(v, 1s, 0) FROM st PARTITION BY tbname LIMIT 5":                              12,
			fmt.Sprintf("SELECT INTERP(v) FROM st PARTITION BY site RANGE(%d) FILL(LINEAR)", start+20_000): 4,
		} {
			explained := strings.Join(run(t, e, "EXPLAIN ANALYZE "+statement), "\n")
			scans := regexp.MustCompile(`rows_read=(\d+)`).FindAllStringSubmatch(explained, -1)
			if len(scans) == 0 || slices.ContainsFunc(scans, func(m []string) bool { n, _ := strconv.Atoi(m[1]); return n > most }) {
				t.Errorf("%s: want at most %d rows read:\n%s", statement, most, explained)
			}
		}
	})
}

// The leaders send the values of PERCENTILE by group, and not as rows that each have the group's keys.
func TestPercentileIsGroupedAtLeaders(t *testing.T) {
	_, e := newHostPair(t, 0, 1000)
	const statement = "SELECT tbname, PERCENTILE(v, 95) FROM st PARTITION BY tbname"
	if explained := strings.Join(run(t, e, "EXPLAIN "+statement), "\n"); !strings.Contains(explained, "Merge aggregates") {
		t.Errorf("got\n%s", explained)
	}
	atCoordinator := strings.Replace(statement, "FROM st", "FROM (SELECT *, tbname FROM st LIMIT 1000000)", 1)
	if got, want := run(t, e, statement), run(t, e, atCoordinator); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Nothing is pushed into a subquery with LIMIT, so it gives the result of reading all rows.
func TestSeriesPushdownKeepsResult(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 8, 100)
	e.config.PageBytes = 200
	check := func(items, clauses string) {
		for _, from := range []string{"%s WHERE tbname = 'r1'", "%s PARTITION BY tbname", "%s WHERE s > 's0' PARTITION BY site, tbname"} {
			format := "SELECT " + items + " FROM " + from + " " + clauses
			got, want := run(t, e, fmt.Sprintf(format, "st")), run(t, e, fmt.Sprintf(format, "(SELECT *, tbname FROM st LIMIT 1000000)"))
			if !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", format, got, want)
			}
		}
	}
	for _, items := range []string{
		"DIFF(v)", "DIFF(v, 1)", "DIFF(v, 2)", "DIFF(v, 3)", "DERIVATIVE(v, 1s, 0)", "DERIVATIVE(v, 1s, 1)", "CSUM(v)", "MAVG(v, 4)",
		"STATECOUNT(v, 'GT', 5)", "CSUM(v), DIFF(v)", "DIFF(v), MAVG(v, 3)", "DISTINCT DIFF(v)",
	} {
		for _, clauses := range []string{"LIMIT 7 OFFSET 2", "ORDER BY ts LIMIT 5", "ORDER BY ts DESC LIMIT 5", "ORDER BY 1 LIMIT 5"} {
			check(items, clauses)
		}
	}
	for _, fill := range sample.From(t, []string{"NONE", "NULL", "PREV", "NEXT", "NEAR", "LINEAR"}) {
		for _, from := range []int64{start - 50, start, start + 31, start + 5000, start + 900_000} {
			clauses := fmt.Sprintf("RANGE(%d, %d) EVERY(4a) FILL(%s)", from, from+20, fill)
			check("_irowts, _isfilled, INTERP(v)", clauses)
			check("_irowts, INTERP(v, 1)", clauses)
		}
	}
}

func TestKillDuringPlanning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newHostPair(t, 0, 0)
		e := newEngine(Config{Boot: 9}, slowCluster{s}, slog.New(slog.DiscardHandler))
		remote := strings.Trim(run(t, e, "SELECT TAGS tbname FROM st WHERE site = 1")[0], "'")
		failed := make(chan error)
		go func() { _, _, err := queryAll(t, e, "EXPLAIN SELECT v FROM "+remote); failed <- err }()
		synctest.Wait() // the planner waits for the schema
		killID, _, _ := strings.Cut(run(t, e, "SHOW QUERIES")[0], " ")
		run(t, e, "KILL QUERY "+killID)
		if err := <-failed; err == nil || outcome.Coded(err).Code != errcode.Killed {
			t.Errorf("got %v", err)
		}
	})
}

func TestQueryErrorsAndEdges(t *testing.T) {
	newSampleLeader(t).script(t, `
		SELECT v, COUNT(*) FROM st GROUP BY site => 0x260A
		SELECT v, MAX(line), MIN(line) FROM st => 0x260C
		SELECT _wstart, MAX(v) FROM st GROUP BY site => 0x2658
		SELECT foo(site), MAX(v) FROM st GROUP BY site => 0x0374
		SELECT DIFF(v), MAX(v) FROM t => 0x264F
		SELECT TOP(v, 2), MAX(v) FROM t => 0x264F
		SELECT DIFF(v) FROM st => 0x2805
		SELECT INTERP(v) FROM st RANGE(NOW - 1h) FILL(PREV) => 0x2805
		SELECT v FROM t, w WHERE t.ts = w.ts => 0x2604
		SELECT 1 FROM t, t => 0x2604
		SELECT 1 FROM t, w => 0x0100
		SELECT v FROM t ORDER BY 2 => 0x2609
		SELECT COUNT(*) FROM t INTERVAL(1h) SLIDING(1s) => 0x2632
		SELECT COUNT(*) FROM t INTERVAL(1h, 1h) => 0x262F
		SELECT SUM(SUM(v)) FROM t => 0x2627
		SELECT v FROM t WHERE _qstart IS NULL => 0x2658
		DELETE FROM t WHERE ts > 0 AND _qstart IS NULL => 0x2658
		SELECT a = b FROM (SELECT RAND() a, RAND() b) => 0
		SELECT v FROM st SLIMIT 1 => 0x2638
		SELECT tbname, COUNT(*) FROM st WHERE v > 4 GROUP BY tbname => t 0, w 2
		SELECT tbname, COUNT(*) FROM st WHERE ts > 1 AND ts < 0 AND line = 1 GROUP BY tbname => t 0
		SELECT tbname, MAX(v) FROM st WHERE v > 4 GROUP BY tbname => w 6
		SELECT COUNT(*) FROM t WHERE ts > 0 AND ts < NOW INTERVAL(1s) FILL(NULL) => 0x263B
		SELECT COUNT(*) FROM (SELECT CAST(9223372036854775807 AS TIMESTAMP) AS ts) INTERVAL(1s) => 0x0224
		SELECT SUM(CAST(9223372036854775807 AS BIGINT)) FROM st WHERE v IN (3, 5) => 0x0224
		SELECT CURRENT_USER(), COUNT(NULL) FROM t WHERE USER() = 'root' => root 0
		SELECT v, COUNT(*) FROM t GROUP BY v, line + 1 => 3 1, 4 1
		SELECT site, MAX(v) FROM st GROUP BY tbname => quay 4, mill 6
		SELECT * FROM (SELECT v, line v FROM t) => 3 1, 4 1
		SELECT DIFF(x) FROM (SELECT v x FROM w) => 1
		SELECT t.v, w.v IS NULL FROM t LEFT JOIN w ON t.ts = w.ts AND t.v = 4 => 3 1, 4 0
		SELECT w.v FROM t RIGHT JOIN w ON t.ts = w.ts AND t.v = 4 WHERE t.v IS NULL => 5
		SELECT 1 UNION SELECT 1 UNION ALL SELECT 1 => 1, 1`)
}

func TestErrorsPointAndSuggest(t *testing.T) {
	l := newSampleLeader(t)
	l.mustRun(t, "CREATE TABLE `opc.ua` (ts TIMESTAMP, `zone.temp` INT, `Line.Zone.Temp` INT)")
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
		if _, err := l.run(statement); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", statement, err, want)
		}
	}
}

func TestCountWithTagsOfOneTable(t *testing.T) {
	newSampleLeader(t).script(t, `
		SELECT COUNT(*), tbname, site FROM t => 2 t quay
		SELECT COUNT(*), tbname, site FROM t PARTITION BY tbname => 2 t quay`)
}

func TestEmptyGroupsOnOtherHost(t *testing.T) {
	_, e := newHostPair(t, 0, 1)
	if got := run(t, e, "SELECT COUNT(*) FROM st WHERE v < 0 GROUP BY tbname"); !slices.Equal(got, []string{"0", "0"}) {
		t.Errorf("got %q", got)
	}
	if got := run(t, e, "SELECT tbname FROM st WHERE v < 0 GROUP BY tbname"); len(got) > 0 {
		t.Errorf("got %q, which have no matching rows", got)
	}
}

// A short query must not do much work between two checks of its memory and its cancellation.
func TestWorkBetweenChecksIsBounded(t *testing.T) {
	const rows = "(SELECT _irowts ts, INTERP(v) v FROM (SELECT CAST(0 AS TIMESTAMP) ts, 1 v) RANGE(0, 4000) EVERY(1a) FILL(PREV))"
	s, _ := newHostPair(t, 0, 0)
	e := newEngine(Config{MaxWait: time.Minute, Memory: 64 << 20}, s, slog.New(slog.DiscardHandler))
	for _, statement := range []string{
		`SELECT HISTOGRAM(1, 'linear_bin', '{"start":0,"width":1,"count":1000}', 0) FROM (SELECT 1) PARTITION BY REPEAT('a', 65000), REPEAT('b', 65000)`,
		"SELECT MODE(ts) FROM " + rows + " INTERVAL(1000d) SLIDING(1d)",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, _, err := queryAll(t, e, statement)
		runtime.ReadMemStats(&after)
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 256 || err != nil && !strings.Contains(err.Error(), "statementMemory") {
			t.Errorf("%.30s: allocated %d MiB, and returned %v", statement, allocated, err)
		}
	}
}

// spyCluster shows each request for the other host to a function.
type spyCluster struct {
	*pairHost
	see func(body []byte)
}

func (c spyCluster) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	c.see(body)
	return c.pairHost.Forward(ctx, g, method, body)
}

// The time that a condition takes would reveal the rows that it is evaluated on.
func TestConditionsSeeOnlyPermittedRows(t *testing.T) {
	s, _ := newHostPair(t, 0, 1)
	s.view.Users = append(s.view.Users, meta.User{Name: "user", Grants: []meta.Grant{{Database: "d", Table: "cc", Read: true}}})
	for user, want := range map[string]bool{"root": true, "user": false} {
		sent := false
		e := newEngine(Config{MaxWait: time.Minute}, spyCluster{s, func(body []byte) { sent = sent || strings.Contains(string(body), "guess") }}, slog.New(slog.DiscardHandler))
		r, err := e.Run(t.Context(), access.Session{User: user}, []byte("SELECT * FROM information_schema.ins_tags WHERE tag_value LIKE 'guess%'"))
		if err != nil {
			t.Fatal(err)
		}
		if r.Close(); sent != want || r.Rows != 0 {
			t.Errorf("%s: got %d rows; condition sent to the leader: %t, want %t", user, r.Rows, sent, want)
		}
	}
}

func TestPanicEndsOnlyItsQuery(t *testing.T) {
	s, _ := newHostPair(t, 0, 1)
	var log strings.Builder
	e := newEngine(Config{MaxWait: time.Minute}, spyCluster{s, func([]byte) { panic("planted") }}, slog.New(slog.NewTextHandler(&log, nil)))
	if _, _, err := queryAll(t, e, "SELECT * FROM st"); !errors.Is(err, errInternal) || !strings.Contains(log.String(), "planted") {
		t.Errorf("got %v, and the log %q", err, &log)
	}
	if left := e.queries.serve(queriesRequest{}); left.Rows > 0 {
		t.Error("the query is still running")
	}
}

func TestInsertSelect(t *testing.T) {
	newSampleLeader(t).script(t, `
		CREATE TABLE copy (ts TIMESTAMP, v TINYINT, note VARCHAR(2)) => 0
		INSERT INTO copy SELECT * FROM tank => 2
		INSERT INTO copy (ts, v, note) SELECT ts + 1s, v * 2, v FROM t => 2
		SELECT v, note FROM copy => 1 a, 6 3, 2 b, 8 4
		INSERT INTO copy SELECT * FROM tank WHERE v > 5 => 0
		INSERT INTO copy SELECT * FROM t => 0x263F
		INSERT INTO copy (ts, x) SELECT * FROM t => 0x2602
		INSERT INTO copy (ts, v) SELECT ts, v * 1000 FROM t => 0x0216
		INSERT INTO copy (ts, note) SELECT ts, site FROM t => 0x2653
		INSERT INTO st SELECT * FROM t => 0x0100
		SELECT SUM(v) FROM copy => 17`)
}

func TestInsertSelectNowHasPrecisionOfTarget(t *testing.T) {
	options := meta.DefaultOptions()
	options.Precision = "ns"
	newTestHostWith(t, nil, options).script(t, `
		CREATE TABLE t (ts TIMESTAMP, v INT) => 0
		INSERT INTO t SELECT NOW, 7 => 1
		SELECT v FROM t WHERE ts BETWEEN NOW - 1d AND NOW + 1d => 7`)
}

// A statement must not read the rows that it has written.
func TestInsertSelectFromItsTarget(t *testing.T) {
	const rows = 150_000
	_, e := newHostPair(t, 0, rows)
	run(t, e, "INSERT INTO cc SELECT ts + 10m, v, s FROM st WHERE tbname = 'cc' AND ts < NOW")
	if got := run(t, e, "SELECT COUNT(*) FROM cc"); got[0] != fmt.Sprint(2*rows) {
		t.Errorf("got %s rows, want %d", got, 2*rows)
	}
}

func (*testHost) UpToDate(id.Group) bool { return true }

func TestEveryTableOfAQueryNeedsARight(t *testing.T) {
	l := newSampleLeader(t)
	l.view.Users = append(l.view.Users, meta.User{Name: "user", Grants: []meta.Grant{{Database: "d", Table: "tank", Read: true, Write: true}}})
	for _, statement := range []string{
		"SELECT * FROM (SELECT * FROM t)", "SELECT v FROM tank UNION SELECT v FROM t", "SELECT 1 FROM tank JOIN t ON tank.ts = t.ts",
		"EXPLAIN SELECT * FROM t", "INSERT INTO tank (ts, v) SELECT * FROM t", "INSERT INTO t SELECT ts, v FROM tank",
		"SELECT * FROM (SELECT * FROM information_schema.ins_dnodes)",
	} {
		if _, err := l.engine.Run(t.Context(), access.Session{User: "user", Database: "d"}, []byte(statement)); err == nil || !strings.Contains(err.Error(), "ermission") {
			t.Errorf("%s: got %v, want a refusal", statement, err)
		}
	}
}

// slowCluster takes a second for each request to the other host.
type slowCluster struct{ *pairHost }

func (c slowCluster) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(time.Second):
		return c.pairHost.Forward(ctx, g, method, body)
	}
}

func TestLongQueryControl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const statement = "SELECT PERCENTILE(v, 50) FROM st" // ten or more pages from the other host
		s, _ := newHostPair(t, 0, 40_000)
		s.view.Users = append([]meta.User{{Name: "nobody"}}, s.view.Users...)
		var log strings.Builder
		e := newEngine(Config{Boot: 9, MaxWait: 3 * time.Second, SlowQuery: 5 * time.Second, PageBytes: 1}, slowCluster{s}, slog.New(slog.NewTextHandler(&log, nil)))
		if run(t, e, statement); !strings.Contains(log.String(), `msg="slow query" user=root`) {
			t.Errorf("a query that outlasted MaxWait was not logged: %s", &log)
		}

		failed := make(chan error)
		runInBackground := func() { _, _, err := queryAll(t, e, statement); failed <- err }
		go runInBackground()
		synctest.Wait()
		killID, _, _ := strings.Cut(run(t, e, "SHOW QUERIES")[0], " ")
		other := access.Session{User: "nobody"}
		if r, err := e.Run(t.Context(), other, []byte("SHOW QUERIES")); err != nil || r.Rows != 0 {
			t.Errorf("another account sees %+v, %v", r, err)
		}
		if _, err := e.Run(t.Context(), other, []byte("KILL QUERY "+killID)); err == nil {
			t.Error("another account killed the query")
		}
		run(t, e, "KILL QUERY "+killID)
		if err := <-failed; err == nil || outcome.Coded(err).Code != errcode.Killed {
			t.Errorf("after KILL QUERY: got %v", err)
		}

		e.config.Timeout = 4 * time.Second
		go runInBackground()
		if err := <-failed; err == nil || outcome.Coded(err).Code != errcode.QueryTimeout {
			t.Errorf("after the timeout: got %v", err)
		}
		if left := run(t, e, "SHOW QUERIES"); len(left) > 0 {
			t.Errorf("still running: %s", left)
		}
	})
}

func TestDeleteCanBeStoppedWhileItSelects(t *testing.T) {
	for _, want := range []string{"KILL QUERY", "queryTimeout", "denied"} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newHostPair(t, 0, 10)
			revoked := *s.view
			revoked.Users = append([]meta.User{{Name: "joe", Enabled: true}}, s.view.Users...)
			granted := revoked
			granted.Users = slices.Clone(revoked.Users)
			granted.Users[0].Grants = []meta.Grant{{Database: "d", Write: true}}
			c := &changingCluster{slowCluster: slowCluster{s}}
			c.current.Store(&granted)
			e := newEngine(Config{Boot: 9, Zone: time.UTC, Timeout: 400 * time.Millisecond}, c, slog.New(slog.DiscardHandler))
			defined, failed := s.defined.Load(), make(chan error)
			go func() {
				_, err := e.Run(t.Context(), access.Session{User: "joe"}, []byte("DELETE FROM d.st"))
				failed <- err
			}()
			synctest.Wait()
			switch want {
			case "KILL QUERY":
				killID, _, _ := strings.Cut(run(t, e, "SHOW QUERIES")[0], " ")
				run(t, e, "KILL QUERY "+killID)
			case "denied":
				c.current.Store(&revoked)
			}
			if err := <-failed; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
			if s.defined.Load() != defined || len(run(t, e, "SHOW QUERIES")) > 0 {
				t.Errorf("%s: the DELETE was stored, or is still listed", want)
			}
		})
	}
}

// changingCluster is a slowCluster whose View can be replaced while statements run.
type changingCluster struct {
	slowCluster
	current atomic.Pointer[meta.View]
}

func (c *changingCluster) View() *meta.View                            { return c.current.Load() }
func (c *changingCluster) Refresh(context.Context) (*meta.View, error) { return c.View(), nil }

// FuzzQuery plans and runs any query on two hosts.
func FuzzQuery(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, statement := range pagedQueries {
		f.Add(statement)
	}
	f.Add("SELECT _irowts, INTERP(v, 1) FROM st PARTITION BY tbname RANGE(NOW - 1h, NOW) EVERY(20m) FILL(LINEAR)")
	f.Add("SELECT _wstart, MAX(v) + 1, s FROM st WHERE ts BETWEEN NOW - 2h AND NOW INTERVAL(1h, AUTO) FILL(VALUE, 0) HAVING MAX(v) > 0")
	f.Add("SELECT TOP(v, 2), s FROM (SELECT * FROM r0 UNION ALL SELECT * FROM r1) STATE_WINDOW(CASE WHEN v > 3 THEN 1 END)")
	f.Add("SELECT TWA(v), MODE(s) FROM r0 EVENT_WINDOW START WITH v END WITH s MATCH '1$'")
	for _, function := range []string{"APERCENTILE(v, 50)", "HYPERLOGLOG(s)", "HISTOGRAM(v, 'user_input', '[1,3]', 0)"} {
		f.Add("SELECT " + function + " FROM st WHERE site = '1'")
	}
	f.Add("EXPLAIN ANALYZE SELECT STDDEV(ABS(v)), CONCAT(LAST(s), 'x') FROM r1 COUNT_WINDOW(3, 2)")
	_, e := newHostPair(f, 0, 0)
	fillRandomly(f, e, rand.New(rand.NewPCG(1, 2)), 4, 20)
	e.config.Timeout = time.Second
	f.Fuzz(func(t *testing.T, statement string) {
		parsed, err := sql.Parse(statement)
		if _, writes := parsed.(*sql.InsertSelect); err != nil || writes || selectOf(parsed) == nil {
			return
		}
		if slices.ContainsFunc(selectOf(parsed).Tables(), func(n sql.TableName) bool { return clusterTables[n.Name] != 0 }) {
			return // these hosts have no mnode
		}
		checkRunsSafely(t, e, statement)
	})
}

// checkRunsSafely runs a query, and reports whether it is valid. It must not panic, its fragments must
// compile on the other host, and every column must have a value for each row.
func checkRunsSafely(t *testing.T, e *Engine, statement string) (valid bool) {
	t.Helper()
	r, err := e.Run(t.Context(), access.Session{User: "root", Database: "d"}, []byte(statement))
	if err != nil {
		if errors.Is(err, errInternal) || errors.Is(err, exec.ErrAltered) || outcome.Coded(err).Code == uint16(errcode.Syntax) {
			t.Errorf("%s: %v", statement, err)
		}
		return false
	}
	defer r.Close()
	for i := range r.Columns {
		if r.Columns[i].Len() != r.Rows {
			t.Errorf("%s: column %d has %d values for %d rows", statement, i, r.Columns[i].Len(), r.Rows)
		}
	}
	return true
}

// queryParts lists alternatives for each part of a query, separated by |.
var queryParts = []string{
	"SELECT|SELECT|SELECT|SELECT|SELECT DISTINCT|SELECT TAGS|EXPLAIN ANALYZE SELECT",
	"*|v|site|1|NULL|RAND()|COUNT(*)|COUNT(site)|SUM(NULL)|AVG(v) + 1|MAX(v)|MIN(site)|LAST(*)|FIRST(s)|LAST_ROW(v)|LAST(tbname)|TOP(v, 2)|UNIQUE(s)|" +
		"TAIL(v, 2)|SAMPLE(v, 2)|MODE(s)|PERCENTILE(v, 50)|APERCENTILE(v, 50)|HYPERLOGLOG(s)|HISTOGRAM(v, 'user_input', '[1,9]', 0)|TWA(v)|" +
		"IRATE(v)|ELAPSED(ts)|PREV_TS(v)|LEASTSQUARES(v, 1, 1)|DIFF(v)|CSUM(v)|MAVG(v, 2)|STATECOUNT(v, 'GT', 3)|INTERP(v)",
	"|||, tbname|, site|, ts|, s|, 'x'|, _wstart|, _rowts|, _qstart|, COUNT(*)|, LAST(v)|, site + 1",
	"FROM st|FROM st|FROM r0|FROM cc|FROM (SELECT tbname, * FROM st)|FROM (SELECT v, s, site FROM r0 ORDER BY v)|" +
		"FROM (SELECT a.* FROM r1 b LEFT JOIN st a ON a.ts = b.ts AND a.v > 15)",
	fmt.Sprintf("||WHERE v < 0|WHERE site = 1|WHERE tbname = 'none'|WHERE FALSE|WHERE ts > 1 AND ts < 0|WHERE ts BETWEEN %d AND %d", start, start+50),
	"|||PARTITION BY tbname|PARTITION BY site|PARTITION BY s, site|PARTITION BY 'x'",
	"|||GROUP BY tbname|GROUP BY site|GROUP BY s, tbname|GROUP BY site HAVING COUNT(*) > 1|HAVING MAX(v) > 1|INTERVAL(10a)|INTERVAL(10a) SLIDING(4a)|" +
		"INTERVAL(10a) FILL(LINEAR)|INTERVAL(10a) FILL(NULL_F)|SESSION(ts, 2a)|STATE_WINDOW(s)|COUNT_WINDOW(3, 2)|" +
		fmt.Sprintf("EVENT_WINDOW START WITH v > 3 END WITH v < 9|RANGE(%d, %d) EVERY(7a) FILL(PREV)", start, start+50),
	"||||ORDER BY 1|ORDER BY ts DESC|ORDER BY tbname|ORDER BY COUNT(*)",
	"|||LIMIT 0|LIMIT 2 OFFSET 1|SLIMIT 1 LIMIT 1",
}

// TestClauseCombinations runs random combinations of functions, sources and clauses.
func TestClauseCombinations(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	fillRandomly(t, e, rand.New(rand.NewPCG(1, 2)), 4, 20)
	queries := len(sample.Of(t, 0, 10_000))
	valid := 0
	for range queries {
		var words []string
		for _, part := range queryParts {
			choices := strings.Split(part, "|")
			words = append(words, choices[rand.IntN(len(choices))])
		}
		if checkRunsSafely(t, e, strings.Join(words, " ")) {
			valid++
		}
	}
	if valid < queries/10 {
		t.Errorf("only %d of %d queries are valid", valid, queries)
	}
}

// Every example in docs/reference/functions.md returns rows.
func TestFunctionExamples(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	for _, statement := range expr.ExampleSetup {
		run(t, e, statement)
	}
	for _, f := range expr.Functions() {
		if rows := run(t, e, f.Example); len(rows) == 0 {
			t.Errorf("%s returned no rows", f.Example)
		}
	}
}

func TestDescribeSystemTable(t *testing.T) {
	_, e := newHostPair(t, 0, 0)
	if got := run(t, e, "DESCRIBE information_schema.ins_tags"); len(got) != 6 || !strings.HasPrefix(got[0], "'table_name' 'VARCHAR'") {
		t.Errorf("got %q", got)
	}
}

func TestDoubleQuotedNames(t *testing.T) {
	newSampleLeader(t).script(t, `
		SELECT COUNT(*) FROM st WHERE "site" = 'quay' => 0x2602
		SELECT AVG(v) FROM st WHERE v > 0 AND "site" != 'quay' => 0x2602
		SELECT v FROM st WHERE NOT "host" IN ('a') => 0x2602
		SELECT v FROM st WHERE "site" != tbname => 0x2602
		SELECT v FROM st WHERE v > "line" => 0x2605
		SELECT COUNT(*) FROM st GROUP BY "site" => 0x2602
		SELECT COUNT(*) FROM st PARTITION BY "host" => 0x2602
		SELECT COUNT(*) n FROM st GROUP BY site HAVING "n" > '1' => 0x2602
		SELECT v FROM st ORDER BY "time" DESC => 0x2602
		SELECT * FROM (SELECT COUNT("v") FROM st) => 0x2602
		SELECT COUNT("V") FROM st => 0x2602
		SELECT LAST("value") FROM st => 0x2602
		SELECT COUNT(CASE WHEN site = "quay" THEN "yes" END) FROM st => 2
		SELECT CASE WHEN 'quay' = "site" THEN v END FROM st => 0x2602
		SELECT t.v FROM t JOIN w ON t.ts = w.ts AND "site" != 'a' => 0x2602
		SELECT CASE WHEN "Site" = 'quay' THEN v END FROM st => 0x2602
		SELECT CASE "Site" WHEN 'quay' THEN v END FROM st => 0x2602
		SELECT COUNT(*) FROM t STATE_WINDOW("mode") => 0x2602
		SELECT COUNT(*) FROM t EVENT_WINDOW START WITH "mode" != 'a' END WITH v > 0 => 0x2602
		SELECT name FROM information_schema.ins_databases WHERE "name" != 'd' => 0x2602
		INSERT INTO tank SELECT ts, v, "site" FROM st => 0x2602
		DELETE FROM st WHERE 'site' != 'quay' => 0x2655
		SELECT COUNT(*) FROM st WHERE site = "quay" OR site = "site" OR site IN ("v") => 2
		SELECT COUNT(*) FROM st WHERE 'All' = 'All' OR site = 'All' => 4
		SELECT "label" FROM t LIMIT 1 => label`)
}

func TestCountOfOneSideOfAJoin(t *testing.T) {
	newSampleLeader(t).script(t, `
		SELECT COUNT(w.*) FROM t LEFT JOIN w ON t.ts = w.ts AND w.v = 5 => 1
		SELECT COUNT(t.*) FROM t LEFT JOIN w ON t.ts = w.ts AND w.v = 5 => 2
		SELECT COUNT(t.*) FROM t RIGHT JOIN w ON t.ts = w.ts AND w.v = 5 => 1
		SELECT COUNT(t.*) FROM t FULL JOIN w ON t.ts = w.ts AND w.v = 5 => 2
		SELECT COUNT(x.*) FROM t LEFT JOIN (SELECT ts FROM w WHERE v = 5) x ON t.ts = x.ts => 1
		SELECT COUNT(nosuch.*) FROM t => 0x2602`)
}
