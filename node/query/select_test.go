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
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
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
