package sql

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// TestStatements runs the scripts in testdata. Each input line is a statement, and the expected
// output is its canonical form or its error.
func TestStatements(t *testing.T) {
	datadriven.Walk(t, "testdata/statements", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			lines := strings.Split(d.Input, "\n")
			if d.Cmd == "one" { // one statement on several lines
				lines = []string{d.Input}
			}
			var b strings.Builder
			for _, line := range lines {
				s, err := Parse(line)
				if err != nil {
					b.WriteString(describe(err) + "\n")
					continue
				}
				b.WriteString(s.String() + "\n")
				checkReparses(t, s)
			}
			return b.String()
		})
	})
}

// describe formats an error with its code.
func describe(err error) string {
	var e *Error
	if !errors.As(err, &e) {
		return "not an *Error: " + err.Error()
	}
	return fmt.Sprintf("0x%04X %s", uint16(e.Code), e.Text)
}

// checkReparses checks that the printed form of s parses to an equal statement.
func checkReparses(t *testing.T, s Statement) {
	t.Helper()
	again, err := Parse(s.String())
	if err != nil {
		t.Errorf("%s: printed form does not parse: %v", s, err)
		return
	}
	if got, want := normalize(again), normalize(s); !reflect.DeepEqual(got, want) {
		t.Errorf("%s\nparsed again: %s\ngot  %#v\nwant %#v", s, again, got, want)
	}
}

// normalize clears the parts of s that printing does not preserve: the source text of select
// items, positions, passwords, and the parser state of an Insert.
func normalize(s Statement) Statement {
	clearSource(reflect.ValueOf(s))
	switch s := s.(type) {
	case *CreateUser:
		s.Password = ""
	case *AlterUser:
		s.Password = ""
	case *CreatePipe:
		s.Sink.Password = ""
	case *AlterPipe:
		s.Sink.Password = ""
	case *Insert:
		return &Insert{p: parser{lexer: lexer{src: s.p.src}}}
	}
	return s
}

// clearSource clears every position, kind of quotes and Item.Text in a tree.
func clearSource(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		clearSource(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			clearSource(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.Name == "Pos" || f.Name == "DoubleQuoted" || f.Name == "Text" && v.Type() == reflect.TypeFor[Item]() {
				v.Field(i).SetZero()
			} else if f.IsExported() {
				clearSource(v.Field(i))
			}
		}
	}
}

func TestItemNames(t *testing.T) {
	s, err := Parse("select count(*), AVG( C4 ) , a+1 AS b, `C d`, _wstart w, last_row(*), T.Speed, MAX(`C d`), 'It''s', NULL from t")
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"count(*)", "avg( c4 )", "b", "C d", "w", "last_row(*)", "speed", "max(C d)", `'It''s'`, "null"}
	for i, item := range s.(*Select).Items {
		if item.Name() != want[i] {
			t.Errorf("item %d: got %q, want %q", i, item.Name(), want[i])
		}
	}
}

// Column names are sent between hosts, so their length is limited.
func TestLongItemName(t *testing.T) {
	s, err := Parse("select '" + strings.Repeat("東", 1000) + "'")
	if err != nil {
		t.Fatal(err)
	}
	if got := s.(*Select).Items[0].Name(); len(got) > maxItemText || len(got) < maxItemText-3 || !utf8.ValidString(got) {
		t.Errorf("a long item is called %q, %d bytes", got, len(got))
	}
}

func TestStrings(t *testing.T) {
	tests := []struct{ sql, want string }{
		{`'plain'`, "plain"},
		{`"double 'inside'"`, "double 'inside'"},
		{`'it''s'`, "it's"},
		{`'a""b''c'`, `a""b'c`},
		{`"a""b"`, `a"b`},
		{`'\'\"\\\n\t\r'`, "'\"\\\n\t\r"},
		{`'50\%\_'`, `50\%\_`},
		{`'\x41'`, `\x41`},
		{`''`, ""},
		{`'Zürich 東京'`, "Zürich 東京"},
	}
	for _, tt := range tests {
		s, err := Parse("SELECT " + tt.sql)
		if err != nil {
			t.Errorf("%s: %v", tt.sql, err)
			continue
		}
		if got := s.(*Select).Items[0].Expr.(*Literal).Value.Text; got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.sql, got, tt.want)
		}
	}
}

func TestLimits(t *testing.T) {
	columns := func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, ", c%d TINYINT", i)
		}
		return b.String()
	}
	tests := []struct {
		name, sql string
		code      Code // zero if the statement is valid
	}{
		{"1 MiB", "SELECT '" + strings.Repeat("x", MaxStatement-9) + "'", 0},
		{"more than 1 MiB", "SELECT '" + strings.Repeat("x", MaxStatement-8) + "'", errcode.TooLong},
		{"4096 columns", "CREATE TABLE t (ts TIMESTAMP" + columns(4095) + ")", 0},
		{"4097 columns", "CREATE TABLE t (ts TIMESTAMP" + columns(4096) + ")", errcode.Invalid},
		{"1025 tags", "CREATE TABLE t (ts TIMESTAMP, v INT) TAGS (x INT" + columns(1024) + ")", errcode.Invalid},
		{"database name", "USE " + strings.Repeat("d", 64), 0},
		{"long database name", "USE " + strings.Repeat("d", 65), errcode.Identifier},
		{"table name", "DESCRIBE " + strings.Repeat("d", 64) + "." + strings.Repeat("t", 192), 0},
		{"long table name", "DESCRIBE d." + strings.Repeat("t", 193), errcode.Identifier},
		{"long database name before a table", "DESCRIBE " + strings.Repeat("d", 65) + ".t", errcode.Identifier},
		{"column name", "CREATE TABLE t (" + strings.Repeat("c", 193) + " TIMESTAMP)", errcode.Identifier},
		{"user name", "DROP USER " + strings.Repeat("u", 24), errcode.NameTooLong},
		{"password", "CREATE USER u PASS '" + strings.Repeat("p", 255) + "'", 0},
		{"long password", "CREATE USER u PASS '" + strings.Repeat("p", 256) + "'", errcode.NameTooLong},
		{"short password", "CREATE USER u PASS '1234567'", errcode.Invalid},
		{"row bytes", "CREATE TABLE t (ts TIMESTAMP, a VARCHAR(40000), b VARCHAR(30000))", errcode.Invalid},
		{"nesting", "SELECT " + strings.Repeat("(", 490) + "1" + strings.Repeat(")", 490), 0},
		{"deep nesting", "SELECT " + strings.Repeat("(", 500_000) + "1", errcode.Syntax},
		{"deep negation", "SELECT * FROM t WHERE " + strings.Repeat("NOT ", 200_000) + "a", errcode.Syntax},
		{"deep minus", "SELECT " + strings.Repeat("- ", 400_000) + "a", errcode.Syntax},
		{"deep subquery", strings.Repeat("SELECT * FROM (", 60_000), errcode.Syntax},
		{"many keys", "SELECT 1 FROM t ORDER BY a" + strings.Repeat(", a", 256), errcode.Invalid},
		{"many operators", "SELECT * FROM t WHERE a = 1" + strings.Repeat(" OR a = 1", 6000), errcode.Syntax},
		{"64 tables", "SELECT 1 FROM t" + strings.Repeat(", t", 63), 0},
		{"65 tables", "SELECT 1 FROM t" + strings.Repeat(" JOIN t", 64), errcode.Syntax},
		{"128 SELECTs", "SELECT 1" + strings.Repeat(" UNION SELECT 1", 127), 0},
		{"129 SELECTs", "SELECT 1" + strings.Repeat(" UNION SELECT 1", 128), errcode.Syntax},
		{"deep join", "SELECT 1 FROM " + strings.Repeat("(", 500_000), errcode.Syntax},
		{"deep branch", strings.Repeat("(", 500_000), errcode.Syntax},
		{"deep POSITION", "SELECT " + strings.Repeat("position(", 100_000), errcode.Syntax},
		{"deep CASE", "SELECT " + strings.Repeat("CASE ", 100_000), errcode.Syntax},
		{"long CASE", "SELECT CASE" + strings.Repeat(" WHEN a THEN 1", 10_001) + " END", errcode.Syntax},
		{"4096 results", "SELECT 1" + strings.Repeat(",1", 4095), 0},
		{"4097 results", "SELECT 1" + strings.Repeat(",1", 4096), errcode.Invalid},
		{"long list of columns", "SELECT * FROM t WHERE 1 IN (a" + strings.Repeat(",a", 10_000) + ")", errcode.Syntax},
		{"long list", "SELECT * FROM t WHERE a IN (1" + strings.Repeat(",1", 200_000) + ")", 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := Parse(tt.sql)
			var e *Error
			switch {
			case tt.code == 0 && err != nil:
				t.Errorf("got %v, want no error", err)
			case tt.code != 0 && (!errors.As(err, &e) || e.Code != tt.code):
				t.Errorf("got %v, want code 0x%04X", err, uint16(tt.code))
			}
			if err != nil && len(err.Error()) > 300 {
				t.Errorf("error of %d bytes", len(err.Error()))
			}
		})
	}
}

func TestPasswordsAreNotPrinted(t *testing.T) {
	for _, sql := range []string{
		"CREATE USER u PASS 'secret-1'", "ALTER USER u PASS 'secret-1'", "CREATE USER u PASS secret-1",
		"ALTER USER u PASSWORD 'secret-1'", "CREATE USER PASS 'secret-1'", "ALTER USER u ENABLE 5 PASS 'secret-1'",
		"ALTER USER u PASS 'secret-1' 'secret-2'", "ALTER USER u PASS 'secret-1", "CREATE USER 'secret-1'",
		"CREAT USER u PASS 'secret-1'", "CREATE USR u PASS secret", "ALTER USER u PASS 'long one'secret'", "ALTER USER u PASS 'long one'secrex'",
		"CREATE USER IF NOT EXISTS u PASS 'secret-1'", "CREATE USER IF NOT EXIST u PASS secret", "CREATE USER IF EXISTS u PASS secret",
		"CREAT USER IF NOT EXISTS u PASS secret", "CREATE USR IF NOT EXISTS u PASS secret", "ALTER USER IF EXISTS u PASS secret",
	} {
		s, err := Parse(sql)
		text := fmt.Sprint(s, err)
		if strings.Contains(fold(text), "secret") {
			t.Errorf("%s: got %s", sql, text)
		}
	}
}

func TestApplyAltersOptions(t *testing.T) {
	create, err := Parse("CREATE DATABASE d REPLICA 2 KEEP 100 PRECISION 'us'")
	if err != nil {
		t.Fatal(err)
	}
	alter, err := Parse("ALTER DATABASE d KEEP 200d,300d QUORUM 2")
	if err != nil {
		t.Fatal(err)
	}
	got, err := Apply(create.(*CreateDatabase).Options, alter.(*AlterDatabase).Given)
	if err != nil {
		t.Fatal(err)
	}
	want := DefaultOptions()
	want.Replica, want.Quorum, want.Precision = 2, 2, col.Microsecond
	want.KeepMinutes = [3]int64{200 * day, 300 * day, 300 * day}
	if got != want {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestWalk(t *testing.T) {
	s, err := Parse("SELECT 1 FROM t WHERE NOT (a = 1 AND b BETWEEN c AND 2) OR f(d, 3) IN (e) OR g IS NULL")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	Walk(s.(*Select).Where, func(e Expr) bool {
		if r, ok := e.(*Ref); ok {
			names = append(names, r.Name)
		}
		return true
	})
	if got := strings.Join(names, " "); got != "a b c d e g" {
		t.Errorf("got %s, want a b c d e g", got)
	}
}

// FuzzParse checks that the parser never panics, that every error has a code, and that the printed
// form of every accepted statement parses to an equal statement.
func FuzzParse(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, s := range []string{
		"CREATE DATABASE d REPLICA 2 REPLICATE 0",
		"CREATE DATABASE IF NOT EXISTS d REPLICA 2 KEEP 10,20 PRECISION 'ns' COMMENT 'x'",
		"CREATE DNODE 127.0.0.1:6030;", "DROP DNODE 3 FORCE UNSAFE", "CREATE DNODE h PORT 7",
		"CREATE STABLE d.st (ts TIMESTAMP, v DOUBLE, s NCHAR(8)) TAGS (t INT UNSIGNED, `U v` BINARY(9))",
		"CREATE TABLE t USING st (a) TAGS (-1) IF NOT EXISTS t2 USING st TAGS (NULL, now - 1d, 'x')",
		"SELECT DISTINCT a, count(*) c, - -5, 1.5e3 FROM t WHERE NOT a = 1 AND b NOT IN (1, 'x') OR c IS NOT NULL LIMIT 3, 4",
		"SELECT _wstart, avg(v) FROM (SELECT * FROM d.t) x PARTITION BY tbname INTERVAL(0.5s, 1a) SLIDING(1s) FILL(VALUE, 0) ORDER BY 1 DESC NULLS LAST SLIMIT 1",
		"SHOW `D`.TABLES LIKE 'a\\_%'", "INSERT INTO t VALUES (1,2)", "SELECT CAST(a AS VARCHAR(3)), 18446744073709551615, 0x7F, 0b1 /* c */ -- d",
		"CREATE PIPE p WITH SOURCE ('source.databases'='a,`B`', 'source.users'='1') WITH SINK ('sink.node-urls'='b,https://[::1]:7', 'sink.password'='x')",
		"ALTER PIPE p MODIFY SINK ('sink.ip'='b', 'sink.port'='7')", "STOP PIPE p DATABASE a", "SKIP PIPE p TASK '2-9'", "SHOW REPLICATION METRICS LAST 1.5m",
		"ALTER DATABASE d WAL_RETENTION_PERIOD -1", "SHOW CREATE TABLE d.t", "desc t", "SELECT now, today() + 1w",
	} {
		f.Add(s)
	}
	for _, s := range querySeeds(f) {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, statement string) {
		s, err := Parse(statement)
		if err != nil {
			if e := (*Error)(nil); !errors.As(err, &e) || e.Code == 0 || e.Text == "" {
				t.Fatalf("error %#v has no code or text", err)
			}
			return
		}
		checkReparses(t, s)
	})
}

// FuzzNesting checks that parsing and printing a deeply nested statement take memory that is linear
// in its length, whether or not it is accepted.
func FuzzNesting(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 500
	for _, s := range [][3]string{
		{"(", "1", " BETWEEN 0 AND 1)"}, {"1 IN (", "1", ", 2)"}, {"NOT ", "a", ""}, {"- ", "a", ""}, {"abs(", "a", ")"},
		{"", "a", " AND a"}, {"", "a", " + 1s"}, {"(SELECT * FROM ", "t", ")"}, {"", "a", ", a"}, {"/*", "*/", "'"}, {"-(", "1", ")"},
	} {
		f.Add(s[0], s[1], s[2], uint16(400))
		f.Add(s[0], s[1], s[2], uint16(9000))
	}
	f.Fuzz(func(t *testing.T, before, inside, after string, times uint16) {
		if len(before)+len(after) > 100 {
			return
		}
		statement := "SELECT " + strings.Repeat(before, int(times)) + inside + strings.Repeat(after, int(times))
		var old, now runtime.MemStats
		runtime.ReadMemStats(&old)
		s, err := Parse(statement)
		if err == nil {
			_ = s.String()
		}
		runtime.ReadMemStats(&now)
		if took := now.TotalAlloc - old.TotalAlloc; took > 1<<20+1000*uint64(len(statement)) {
			t.Fatalf("%d bytes of memory for %d bytes, error %v", took, len(statement), err)
		}
	})
}

func TestOptionAcceptsOnlyOneChoice(t *testing.T) {
	for _, option := range []string{"PRECISION 'us ns'", "PRECISION ''", "STRICT 'on off'", "CACHEMODEL 'none last_row'"} {
		if _, err := Parse("CREATE DATABASE d " + option); err == nil {
			t.Errorf("%s was accepted", option)
		}
	}
}

func TestDatabaseOptionsInAnyOrder(t *testing.T) {
	got, err := Parse("CREATE DATABASE d REPLICATE 0 DEGRADE NEVER REPLICA 2")
	if want := "CREATE DATABASE d REPLICA 2 DEGRADE NEVER REPLICATE 0"; err != nil || got.String() != want {
		t.Errorf("got %v and error %v, want %s", got, err, want)
	}
	if _, err := Parse("CREATE DATABASE d REPLICA 1 DEGRADE NEVER REPLICA 2"); err == nil {
		t.Error("REPLICA was accepted twice")
	}
}

// Valid TDengine SQL that this version does not run is not a syntax error.
func TestUnsupportedStatements(t *testing.T) {
	for _, statement := range []string{
		"SELECT * FROM a LEFT ASOF JOIN b ON a.ts >= b.ts JLIMIT 2",
		"SELECT * FROM a x RIGHT WINDOW JOIN b y WINDOW_OFFSET(-1s, 1s)",
		"SELECT * FROM a LEFT SEMI JOIN b ON a.ts = b.ts",
		"SELECT * FROM a RIGHT ANTI JOIN b ON a.ts = b.ts",
		"SELECT (SELECT 1)",
		"SELECT * FROM a WHERE v IN (SELECT v FROM b)",
		"SELECT * FROM a WHERE NOT EXISTS (SELECT v FROM b)",
		"SELECT count(*) FROM a PARTITION BY tbname ANOMALY_WINDOW(v, 'algo=iqr')",
		"SELECT count(*) FROM a COUNT_WINDOW(4, 2, v)",
		"SELECT interp(v) FROM a RANGE('2026-01-01', 1h) FILL(PREV, 0)",
		"SELECT cols(last(ts), v AS x) FROM a",
		"EXPLAIN INSERT INTO a SELECT * FROM b",
		"INSERT INTO a FILE 'a.csv'",
		"INSERT INTO st (tbname, ts) FILE 'a.csv'",
		"CREATE STREAM s INTO b AS SELECT count(*) FROM a INTERVAL(1m)",
		"PAUSE STREAM s",
		"CREATE VIEW v (a) AS SELECT 1",
		"CREATE TOPIC t AS DATABASE d",
		"DROP CONSUMER GROUP g ON t",
		"CREATE AGGREGATE FUNCTION f AS 'f.so' OUTPUTTYPE INT",
		"CREATE RECURSIVE TSMA b ON a INTERVAL(1h)",
		"CREATE VTABLE v (ts TIMESTAMP, x INT FROM a.v)",
		"CREATE ANODE 'h:6090'",
		"UPDATE ALL ANODES",
		"CREATE ENCRYPT_KEY 'key'",
		"CREATE TABLE USING st (tbname, site) FILE 'a.csv'",
		"CREATE TABLE a (ts TIMESTAMP, k INT COMPOSITE KEY)",
		"CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (k INT) ROLLUP(avg)",
		"CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (k INT) VIRTUAL 1",
		"ALTER TABLE a MODIFY COLUMN v COMPRESS 'zstd'",
		"ALTER STABLE a TTL 3",
		"DROP TABLE WITH a",
		"CREATE DATABASE d RETENTIONS -:7d,1m:21d",
		"CREATE DATABASE d DNODES '1,2'",
		"DROP DATABASE d FORCE",
		"S3MIGRATE DATABASE d",
		"CREATE USER u PASS 'long enough' HOST '10.0.0.1'",
		"ALTER USER u ADD HOST '10.0.0.1'",
		"GRANT SUBSCRIBE ON t TO u",
		"GRANT READ, ALTER ON d.* TO u",
		"GRANT READ ON d.st WITH site = 'quay' TO u",
		"ALTER LOCAL 'debugFlag' '135'",
		"RESTORE VNODE ON DNODE 1",
		"KILL CONNECTION 1",
		"SHOW d.VTABLES",
		"SHOW d.ALIVE",
		"SHOW CHILD d.VTABLES",
		"SHOW CREATE VTABLE v",
		"SHOW CLUSTER MACHINES",
		"SHOW GRANTS FULL",
		"SHOW TABLE DISTRIBUTED a",
		"SHOW TRANSACTION 1",
		"SHOW VARIABLES LIKE 'a%'",
	} {
		if _, _, err := readAll(statement); errcode.Of(err) != errcode.NotSupported {
			t.Errorf("%s: got %v, want errcode.NotSupported", statement, err)
		}
	}
}

func TestIsInsert(t *testing.T) {
	for statement, want := range map[string]bool{
		"insert into t values (1, 'select')": true, "INSERT INTO t (`values`) /* values */ SELECT 1": false, "SELECT 1": false,
		"\n  INSERT\nINTO t VALUES (1)": true, "": false,
	} {
		if got := IsInsert([]byte(statement)); got != want {
			t.Errorf("%s: got %t", statement, got)
		}
	}
}
