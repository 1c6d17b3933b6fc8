package query

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// These tests cover ingest.Writer.Write. They need an Engine to define tables and to read them.

const meters = "CREATE STABLE m (ts TIMESTAMP, v INT, s VARCHAR(3), f FLOAT) TAGS (k INT, site NCHAR(3))"

func intValue(n int64) col.Value { return col.Value{Type: col.TypeInt, Int: n} }

// meterRow returns one row for a child of m, with n as both its value v and its tag k.
func meterRow(table string, n int64) ingest.TableRows {
	return ingest.TableRows{
		Table: table, SuperTable: "m", TagNames: []string{"k"}, TagValues: []col.Value{intValue(n)},
		Columns: []string{"ts", "v"}, Values: []col.Value{timestampValue(start), intValue(n)},
	}
}

func (l *testHost) write(user string, tables ...ingest.TableRows) (int64, error) {
	return l.engine.writer.Write(context.Background(), access.Session{User: user}, "d", tables)
}

func TestWriteCreatesChildTables(t *testing.T) {
	for _, forwarded := range []bool{false, true} {
		leader := newTestHost(t, nil)
		leader.mustRun(t, meters+"; CREATE TABLE p (ts TIMESTAMP, s VARCHAR(4))")
		coordinator := leader
		if forwarded {
			coordinator = newTestHost(t, leader)
		}
		plain := ingest.TableRows{Table: "p", Values: []col.Value{timestampValue(start + 1), text(`'\x`), timestampValue(start), {}}}
		if n, err := coordinator.write("root", meterRow("t", 1), plain, meterRow("w", 2)); n != 4 || err != nil {
			t.Fatalf("forwarded=%v: got %d rows, %v, want 4", forwarded, n, err)
		}
		if _, err := coordinator.write("root", meterRow("w", 3)); err != nil {
			t.Fatal(err)
		}
		leader.script(t, `
			SELECT tbname, k, v FROM m WHERE site IS NULL AND s IS NULL ORDER BY k => t 1 1, w 2 3
			SELECT s IS NULL, s FROM p => 1 0, 0 '\x`)
	}
}

func TestWriteChecksRights(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, meters+"; CREATE TABLE t USING m TAGS (1, 'a')")
	l := newTestHost(t, leader)
	var log bytes.Buffer
	l.engine = newEngine(l.engine.config, l, slog.New(slog.NewTextHandler(&log, nil)))
	l.view.Users = append(l.view.Users,
		meta.User{Name: "u1"},
		meta.User{Name: "u2", Grants: []meta.Grant{{Database: "d", Read: true}}},
		meta.User{Name: "u3", Grants: []meta.Grant{{Database: "d", Table: "t", Of: "m", Write: true}}},
		meta.User{Name: "u4", Grants: []meta.Grant{{Database: "d", Table: "m", Write: true}}})
	for _, user := range []string{"unknown", "u1", "u2", "u3"} {
		_, err := l.write(user, meterRow("t", 1), meterRow("w", 2))
		if code(err) != errcode.Denied || !strings.Contains(log.String(), `"permission denied" user=`+user) {
			t.Errorf("%s: got %v, want a denial that is logged in:\n%s", user, err, &log)
		}
	}
	leader.script(t, "SHOW TABLES => t\nSELECT COUNT(*) FROM m => 0")
	for user, table := range map[string]string{"u3": "t", "u4": "w"} {
		if _, err := l.write(user, meterRow(table, 1)); err != nil {
			t.Errorf("%s: %v", user, err)
		}
	}
	l.view.Databases[0].ReadOnly = true
	if _, err := l.write("root", meterRow("t", 1)); code(err) != errcode.Denied {
		t.Errorf("read-only database: got %v, want a denial", err)
	}
}

// Bad input gets the code of the equivalent INSERT, and valid rows for another vgroup are not stored.
func TestWriteRejectsBadInput(t *testing.T) {
	type rows = ingest.TableRows
	cell := func(name string, v col.Value) func(*rows) {
		return func(r *rows) { r.Columns[1], r.Values[1] = name, v }
	}
	tag := func(name string, v col.Value) func(*rows) {
		return func(r *rows) { r.TagNames, r.TagValues = append(r.TagNames, name), append(r.TagValues, v) }
	}
	leader := newTestHost(t, nil)
	leader.mustRun(t, meters)
	hosts := []*testHost{leader, newTestHost(t, leader)}
	const using, values = "w USING m (k) TAGS (1) ", " (ts, v) VALUES (NOW, 1)"
	for _, c := range []struct {
		insert string
		spoil  func(*rows)
	}{
		{using + "(ts, v) VALUES (NOW, 4294967296)", cell("v", intValue(1<<32))},
		{using + "(ts, v) VALUES (NOW, 'x')", cell("v", text("x"))},
		{using + "(ts, v) VALUES (NOW, TRUE)", cell("v", col.Value{Type: 200})},
		{using + "(ts, s) VALUES (NOW, 'long')", cell("s", text("long"))},
		{using + "(ts, f) VALUES (NOW, 'NaN')", cell("f", col.Value{Type: col.TypeFloat, Float: math.NaN()})},
		{using + "(ts, f) VALUES (NOW, 1e300)", cell("f", col.Value{Type: col.TypeFloat, Float: 1e300})},
		{using + "(ts, x) VALUES (NOW, 1)", cell("x", intValue(1))},
		{using + "(ts, ts) VALUES (NOW, 1)", cell("ts", timestampValue(1))},
		{using + "(ts, s) VALUES (NOW, '" + strings.Repeat("x", 1<<20) + "')", cell("s", text(strings.Repeat("x", 1<<20)))},
		{using + "(ts, v) VALUES (NULL, 1)", func(r *rows) { r.Values[0] = col.Value{} }},
		{using + "(ts, v) VALUES (NOW)", func(r *rows) { r.Values = r.Values[:1] }},
		{using + "(ts, v) VALUES (NOW)", func(r *rows) { r.Values = nil }},
		{using + "(v) VALUES (1)", func(r *rows) { r.Columns, r.Values = r.Columns[1:], r.Values[1:] }},
		{"w USING m (site) TAGS ('\xff')" + values, tag("site", col.Value{Type: col.TypeNChar, Text: "\xff"})},
		{"w USING m (x) TAGS (1)" + values, tag("x", intValue(1))},
		{"w USING m (k, k) TAGS (1, 1)" + values, tag("k", intValue(1))},
		{"w USING m TAGS (1)" + values, func(r *rows) { r.TagValues = nil }},
		{"w USING nosuch TAGS (1)" + values, func(r *rows) { r.SuperTable = "nosuch" }},
		{"w USING `a\tb` TAGS (1)" + values, func(r *rows) { r.SuperTable = "a\tb" }},
		{"`a\tb`" + values, func(r *rows) { r.Table = "a\tb" }},
		{"w" + values, func(r *rows) { r.SuperTable, r.TagNames, r.TagValues = "", nil, nil }},
	} {
		bad := meterRow("w", 1)
		c.spoil(&bad)
		for _, l := range hosts {
			_, want := l.run("INSERT INTO " + c.insert)
			_, got := l.write("root", meterRow("t", 1), bad)
			if got == nil || want == nil || outcome.Coded(got).Code != outcome.Coded(want).Code {
				t.Errorf("%.60s: got %v, want the code of %v", c.insert, got, want)
			}
		}
	}
	leader.script(t, "SELECT COUNT(*) FROM information_schema.ins_tables => 0")
}

func TestWriteReportsStoredTables(t *testing.T) {
	l := newTestHost(t, nil)
	l.mustRun(t, meters)
	expired := meterRow("w", 1)
	expired.Values[0] = timestampValue(1)
	_, err := l.write("root", meterRow("t", 1), expired)
	if p, ok := errors.AsType[*ingest.PartialError](err); !ok || p.Rows != 1 || !slices.Equal(p.Tables, []string{"t"}) {
		t.Errorf("got %v, want a partial error with the row of t stored", err)
	}
}

// With the column v, the leader finds the schema stale. With the new column, the coordinator does.
func TestWriteRefreshesStaleSchema(t *testing.T) {
	leader := newTestHost(t, nil)
	behind := newTestHost(t, leader)
	leader.mustRun(t, meters)
	behind.catchUp(t)
	leader.mustRun(t, "ALTER STABLE m ADD COLUMN added INT")
	for _, name := range []string{"v", "added"} {
		row := meterRow("t", 7)
		row.Columns[1] = name
		if n, err := behind.write("root", row); n != 1 || err != nil {
			t.Errorf("%s: got %d rows, %v, want 1", name, n, err)
		}
	}
	leader.script(t, "SELECT v, added FROM t => 7 7")
}

// A Write that is resent after its response was lost must not undo a later one.
func TestResentWriteIsAppliedOnce(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, meters)
	l := newTestHost(t, leader)
	l.catchUp(t)
	l.engine = withCluster(l.engine, &lostResponseHost{testHost: l, beforeRetry: func() {
		leader.mustRun(t, fmt.Sprintf("INSERT INTO t (ts, v) VALUES (%d, 2)", start))
	}})
	if n, err := l.write("root", meterRow("t", 1)); n != 1 || err != nil {
		t.Errorf("got %d rows, %v, want 1", n, err)
	}
	leader.script(t, "SELECT v FROM t => 2")
}

// Each statement needs about a hundred times its length.
func TestInsertIsCharged(t *testing.T) {
	l := newTestHost(t, nil)
	l.mustRun(t, "CREATE TABLE a (ts TIMESTAMP"+numbered(1000, ", c%d INT")+")")
	l.mustRun(t, "CREATE STABLE s (ts TIMESTAMP, v INT) TAGS (k INT"+numbered(127, ", k%d INT")+")")
	l.engine = newEngine(Config{Boot: 9, Memory: 4 << 20}, l, l.engine.log)
	for name, tables := range map[string]string{
		"column lists": numbered(100, " a (ts,c9%02d"+numbered(300, ",c%d")+") VALUES (NOW"+strings.Repeat(",1", 301)+")"),
		"runs":         strings.Repeat(" a (ts,c0) VALUES (NOW,1) a VALUES (NOW"+strings.Repeat(",1", 1000)+")", 50),
		"omitted tags": numbered(2000, " t%d USING s (k) TAGS (1) VALUES (NOW,1)"),
	} {
		if _, err := l.run("INSERT INTO" + tables); !isNoMemory(err) || l.engine.memory.Held() != 0 {
			t.Errorf("%s: got %v with %d bytes held, want an out-of-memory error and none", name, err, l.engine.memory.Held())
		}
	}
}

// numbered concatenates format for the numbers below n.
func numbered(n int, format string) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

func TestChildTablesShareFetchedSchema(t *testing.T) {
	leader := newTestHost(t, nil)
	leader.mustRun(t, meters+"; INSERT INTO"+numbered(100, " t%d USING m (k) TAGS (1) (ts, v) VALUES (TODAY, 1)"))
	h := &replicalessHost{testHost: newTestHost(t, leader)}
	h.engine = withCluster(h.engine, h)
	for _, change := range []string{"ALTER STABLE m ADD COLUMN a INT", "ALTER STABLE m ADD COLUMN b INT", "DROP TABLE t7; CREATE TABLE t7 (ts TIMESTAMP, v BIGINT)"} {
		leader.mustRun(t, change)
		for _, limit := range []int{60, 6, 0} {
			h.fetches.Store(0)
			h.mustRun(t, "INSERT INTO"+numbered(100, " t%d (ts, v) VALUES (NOW, 2)"))
			if n := int(h.fetches.Load()); n > limit {
				t.Errorf("after %s: %d schemas were fetched, want at most %d", change, n, limit)
			}
		}
	}
}

func TestWriteSharesStatementMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestHost(t, nil)
		l.mustRun(t, meters)
		l.engine = newEngine(Config{Boot: 9, Memory: 4 << 20}, l, l.engine.log)
		leave, err := l.engine.statements.Enter(t.Context(), "root", math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.write("root", meterRow("t", 1)); code(err) != errcode.Busy {
			t.Errorf("behind other statements: got %v, want a stall", err)
		}
		leave()
		many := slices.Repeat([]ingest.TableRows{meterRow("t", 1)}, 20_000)
		if _, err := l.write("root", many...); !isNoMemory(err) {
			t.Errorf("20,000 tables: got %v, want an out-of-memory error", err)
		}
		if _, err := l.write("root", many[:1000]...); err != nil {
			t.Errorf("after the refusals: %v", err)
		}
	})
}
