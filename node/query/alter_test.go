package query

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// newSampleLeader returns a leader with the plain table tank and the super table st, whose
// children t and w are in different groups.
func newSampleLeader(t *testing.T) *testHost {
	l := newTestHost(t, nil)
	l.mustRun(t, "CREATE TABLE tank (ts TIMESTAMP, v INT, note VARCHAR(4)); CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT); "+
		"INSERT INTO tank VALUES (NOW - 2h, 1, 'a') (NOW, 2, 'b') t USING st TAGS ('quay', 1) VALUES (NOW - 2h, 3) (NOW, 4) "+
		"w USING st TAGS ('mill', 2) VALUES (NOW - 2h, 5) (NOW, 6)")
	return l
}

// script runs lines of the form "statement => result". The result is the rows, the number of
// affected rows, or an error code.
func (l *testHost) script(t *testing.T, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		statement, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
		var got string
		r, err := l.run(statement)
		switch {
		case err != nil:
			got = fmt.Sprintf("0x%04X", outcome.Coded(err).Code)
		case r.Columns != nil:
			got = strings.ReplaceAll(lines(r), "\n", ", ")
			r.Close()
		default:
			got = fmt.Sprint(r.Affected)
		}
		if got != want {
			t.Errorf("%s: got %s (%v), want %s", statement, got, err, want)
		}
	}
}

func TestDelete(t *testing.T) {
	newSampleLeader(t).script(t, `
		DELETE FROM tank WHERE v = 1 => 0x2655
		DELETE FROM st WHERE ts < NOW OR site = 'quay' => 0x2655
		DELETE FROM st WHERE ts NOT BETWEEN 1 AND 2 => 0x2655
		DELETE FROM st WHERE nosuch = 1 => 0x2602
		DELETE FROM st WHERE "ts" > '2026-12-01' => 0x2655
		DELETE FROM st WHERE site = 'none' OR NOT "site" IN ('quay') => 0x2655
		DELETE FROM st WHERE site != CURRENT_USER() => 0x2655
		SELECT v FROM st WHERE v = 'nan' => 0x2605
		DELETE FROM nosuch => 0x2603
		DELETE FROM tank WHERE ts >= 0 AND ts < 0 => 0
		DELETE FROM tank WHERE 1 = 2 => 0
		DELETE FROM t WHERE site = 'mill' => 0
		DELETE FROM st WHERE site = 'none' => 0
		DELETE FROM tank WHERE ts < NOW - 1h => 1
		SELECT v FROM tank => 2
		DELETE FROM st WHERE ts < NOW - 1h AND site = 'mill' => 1
		SELECT v FROM st ORDER BY v => 3, 4, 6
		DELETE FROM st => 3
		SELECT COUNT(*) FROM st => 0
		INSERT INTO t VALUES (NOW - 2h, 7) => 1
		SELECT v FROM st => 7`)
}

func TestDeleteConditionIsBoolean(t *testing.T) {
	newSampleLeader(t).script(t, `
		DELETE FROM st WHERE line = 3 OR 4 => 0x2655
		DELETE FROM st WHERE line => 0x2655
		DELETE FROM st WHERE 1 => 0x2655
		DELETE FROM st WHERE line - 3 => 0x2655
		DELETE FROM st WHERE NOT 0 => 0x2655
		DELETE FROM st WHERE ts < NOW AND NOW - 1h => 0x2655
		DELETE FROM st WHERE site = 'quay' AND (line = 3 OR NOT (line = 4 AND 0)) => 0x2655
		DELETE FROM st WHERE (line = 3 OR 4) = true => 0x2655
		DELETE FROM tank WHERE ts = 1 OR 2 => 0x2655
		SELECT COUNT(*) FROM st WHERE line = 3 OR 4 => 4
		DELETE FROM st WHERE false OR site IS NULL OR site LIKE 'x%' OR line NOT IN (1, 2) => 0
		DELETE FROM st WHERE ts BETWEEN NOW - 3h AND NOW - 1h AND (line = 2 OR line = 4) => 1
		CREATE STABLE flagged (ts TIMESTAMP, v INT) TAGS (retired BOOL) => 0
		INSERT INTO a USING flagged TAGS (true) VALUES (NOW, 1) b USING flagged TAGS (false) VALUES (NOW, 2) => 2
		DELETE FROM flagged WHERE retired => 1`)
}

// A DELETE on a super table reaches the vgroups as JSON, which must not change its literals.
func TestDeleteKeepsBytes(t *testing.T) {
	const latin1, replaced = "'Z\xfc'", "'Z\ufffd'"
	newSampleLeader(t).script(t, `
		INSERT INTO a USING st TAGS (`+latin1+`, 1) VALUES (NOW - 2h, 7) (NOW, 8) b USING st TAGS (`+replaced+`, 1) VALUES (NOW - 2h, 9) => 3
		DELETE FROM st WHERE site = `+latin1+` AND ts < NOW - 1h => 1
		SELECT v FROM st WHERE v > 6 ORDER BY v => 8, 9
		DELETE FROM st WHERE site <> `+latin1+` => 5
		SELECT v FROM st => 8`)
}

// Text that is stored as JSON is refused unless it is UTF-8.
func TestInvalidUTF8IsRefused(t *testing.T) {
	l := newSampleLeader(t)
	l.mustRun(t, "CREATE STABLE j (ts TIMESTAMP, v INT) TAGS (info JSON)")
	if _, err := l.run("CREATE TABLE j1 USING j TAGS ('{\"a\":\"\xfc\"}')"); err == nil {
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
		if _, err := l.run(statement); err == nil || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("%q: got %v, want a refusal that names UTF-8", statement, err)
		}
	}
}

// A request whose deadline passes while its condition is evaluated must leave the result to the
// retry. The retry here has a condition that matches nothing, which shows that it is not evaluated.
func TestSlowDeleteFinishesOnRetry(t *testing.T) {
	l := newSampleLeader(t)
	order := func(condition meta.SQL) command.Define {
		return command.Define{Text: "DELETE FROM st WHERE " + condition, Delete: meta.EvalTime{Now: 1, Zone: "UTC"}}
	}
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	for g := range l.groups {
		_ = applyOrder(expired, l.engine, g, 10, order("site LIKE '%i%l'")) // it may fail or succeed
		if err := applyOrder(t.Context(), l.engine, g, 10, order("site = 'none'")); err != nil {
			t.Fatal(err)
		}
	}
	l.script(t, "SELECT v FROM st ORDER BY v => 3, 4")
}

func TestAlter(t *testing.T) {
	newSampleLeader(t).script(t, `
		ALTER TABLE tank ADD COLUMN v INT => 0x263C
		ALTER TABLE st ADD COLUMN site INT => 0x263C
		ALTER TABLE st RENAME TAG site ts => 0x263C
		ALTER TABLE tank MODIFY COLUMN note VARCHAR(2) => 0x264B
		ALTER TABLE tank MODIFY COLUMN note NCHAR(9) => 0x264B
		ALTER TABLE tank MODIFY COLUMN v BIGINT => 0x264B
		ALTER TABLE tank DROP COLUMN ts => 0x264A
		ALTER TABLE st DROP COLUMN v => 0x264A
		ALTER TABLE st DROP COLUMN site => 0x2602
		ALTER TABLE st ADD TAG j JSON => 0x0118
		ALTER TABLE tank ADD COLUMN wide VARCHAR(65517) => 0x0118
		ALTER TABLE t ADD COLUMN x INT => 0x0118
		ALTER TABLE tank ADD TAG x INT => 0x0118
		ALTER TABLE st SET TAG line = 1 => 0x0118
		ALTER TABLE t SET TAG site = 'harbour' => 0x2653
		ALTER STABLE st MODIFY TAG site VARCHAR(9) => 0
		ALTER TABLE t SET TAG line = 7, site = 'harbour' => 0
		SELECT DISTINCT site, line FROM st ORDER BY line => mill 2, harbour 7
		ALTER STABLE st DROP TAG site => 0
		ALTER STABLE st DROP TAG line => 0x264A
		ALTER STABLE st ADD TAG site INT => 0
		ALTER STABLE st RENAME COLUMN v rpm => 0
		ALTER STABLE st RENAME COLUMN ts at => 0
		INSERT INTO u USING st TAGS (3, 9) VALUES (NOW, 8) => 1
		SELECT SUM(rpm) FROM st WHERE site IS NULL AND at > 0 => 18
		SELECT rpm, line, site FROM u => 8 3 9`)
}

// retryingHost sends every forwarded request twice, as if the first response was lost.
type retryingHost struct {
	replicalessHost
	between func()
}

func (r *retryingHost) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	_, _ = r.testHost.Forward(ctx, g, method, body)
	r.between()
	return r.testHost.Forward(ctx, g, method, body)
}

func TestRepeatedChangeRunsOnce(t *testing.T) {
	leader := newSampleLeader(t)
	r := &retryingHost{replicalessHost{testHost: newTestHost(t, leader)}, func() { leader.mustRun(t, "INSERT INTO tank (ts, v) VALUES (TODAY(), 9)") }}
	r.view, r.engine = leader.view, newEngine(Config{Boot: 77}, r, slog.New(slog.DiscardHandler))
	r.script(t, "ALTER TABLE tank DROP COLUMN note => 0\nDELETE FROM tank => 3")
	leader.script(t, "SELECT v FROM tank => 9")
}

// An INSERT names more than route.MaxAttempts tables, and its coordinator has a stale schema for all
// of them.
func TestInsertManyTablesWithStaleSchemas(t *testing.T) {
	leader := newSampleLeader(t)
	behind, b := newTestHost(t, leader), &replicalessHost{testHost: newTestHost(t, leader)}
	b.engine = newEngine(Config{Boot: 77}, b, slog.New(slog.DiscardHandler))
	insert := func(each string) string {
		s := "INSERT INTO"
		for i := range 3 * route.MaxAttempts {
			s += fmt.Sprintf(" c%d %s", i, each)
		}
		return s
	}
	b.mustRun(t, insert("USING st TAGS ('a', 1) VALUES (NOW, 1)")+"; "+insert("VALUES (NOW, 1)"))
	behind.catchUp(t)
	leader.mustRun(t, "ALTER STABLE st ADD COLUMN more INT; ALTER STABLE st DROP TAG site")
	for _, host := range []*testHost{behind, b.testHost} {
		host.mustRun(t, insert("VALUES (NOW, 1, 2)")+"; "+insert("USING st TAGS (1) VALUES (NOW, 1, 2)"))
	}
}

func TestSelectWaitsForAnAlter(t *testing.T) {
	leader := newSampleLeader(t)
	alter := func(g id.Group) {
		if err := applyOrder(t.Context(), leader.engine, g, 10, command.Define{Text: "ALTER STABLE st ADD COLUMN more INT"}); err != nil {
			t.Error(err)
		}
	}
	alter(2)
	var calls atomic.Int32 // the groups are asked concurrently
	r := &retryingHost{replicalessHost{testHost: newTestHost(t, leader)}, func() {
		if calls.Add(1) == 3 { // both groups have answered once
			alter(3)
		}
	}}
	r.engine = newEngine(Config{Boot: 77}, r, slog.New(slog.DiscardHandler))
	got, err := r.run("SELECT * FROM st")
	if err != nil {
		t.Fatal(err)
	}
	defer got.Close()
	if len(got.Columns) != 5 {
		t.Errorf("got %+v, want five columns", got)
	}
}

// Statements that use only unchanged columns and tags succeed while other columns and tags
// are concurrently added and dropped.
func TestStatementsDuringAlters(t *testing.T) {
	l := newSampleLeader(t)
	for round := range 20 {
		var all sync.WaitGroup
		all.Go(func() {
			l.script(t, "ALTER STABLE st DROP TAG site => 0\nALTER STABLE st ADD TAG site INT => 0\n"+
				"ALTER STABLE st ADD COLUMN more INT => 0\nALTER STABLE st DROP COLUMN more => 0")
		})
		for i := 10 + 3*round; i < 13+3*round; i++ {
			all.Go(func() {
				l.script(t, fmt.Sprintf(`INSERT INTO c%[1]d USING st (line) TAGS (%[1]d) (ts, v) VALUES (NOW, 5) => 1
					CREATE TABLE e%[1]d USING st (line) TAGS (%[1]d) => 0
					SELECT tbname, v FROM st WHERE line = %[1]d => c%[1]d 5`, i))
			})
		}
		all.Wait()
	}
}

func TestConvertToDouble(t *testing.T) {
	l := newSampleLeader(t)
	var rows strings.Builder // enough for a block with aggregates
	for i := range 100 {
		fmt.Fprintf(&rows, " (NOW - %dm, %d, %d, %d)", 100-i, i-10, int64(1)<<62, uint64(i%2)<<63)
	}
	l.mustRun(t, "CREATE TABLE n (ts TIMESTAMP, small TINYINT, big BIGINT, u BIGINT UNSIGNED); INSERT INTO n VALUES"+rows.String())
	l.script(t, `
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
}
