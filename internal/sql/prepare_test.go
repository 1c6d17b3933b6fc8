package sql

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func bindAll(statement string, values ...col.Value) (string, error) {
	p, err := ParsePrepared(statement)
	if err != nil {
		return "", err
	}
	values = append(values, make([]col.Value, len(p.Params))...)
	b, err := p.AppendHead(nil, values)
	if err == nil {
		b, err = p.AppendRow(b, values)
	}
	return string(b), err
}

func TestPrepared(t *testing.T) {
	minus := col.Value{Type: col.TypeInt, Int: -1}
	str := func(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }
	for _, c := range []struct {
		statement string
		value     col.Value
		want      string // part of the text or of the error
	}{
		{"SELECT '?', `?`, /* ? */ 1-?d", minus, "SELECT '?', `?`, /* ? */ 1- -1 d"},
		{"SELECT ?'a'", str(`\'`), `'\\\'' 'a'`},
		{"SELECT ?", col.Value{Type: col.TypeDouble, Float: math.NaN()}, "NULL"},
		{"SELECT ?", col.Value{Type: col.TypeVarBinary, Text: "'"}, `'\x27'`},
		{"SELECT ?", str(strings.Repeat("x", MaxStatement)), "too long"},
		{"SELECT a FROM t ORDER BY POW(a,?) LIMIT ?,?", minus, "POW(a, -1) LIMIT  NULL, NULL"},
		{"SELECT a ? FROM t", minus, "can only stand for"},
		{"SELECT a FROM ?", str("t"), "can only stand for"},
		{"SELECT a FROM t ORDER BY ?", minus, "can only stand for"},
		{"SELECT a FROM t GROUP BY a, (?)", minus, "can only stand for"},
		{"SELECT ?" + strings.Repeat(",?", MaxParams), minus, "more than"},
		{"insert into ? using d.st tags(?) values(now(),?);", str("T1"), "INSERT INTO d.t1  using d.st tags( NULL) values(now(), NULL)"},
		{"INSERT INTO d.? VALUES (?),(?)", str("`a b`"), "d.`a b`  VALUES ( NULL),( NULL)"},
		{"INSERT INTO d.? VALUES (?)", str("e.t"), "does not name a table"},
		{"INSERT INTO ? VALUES (?)", str("t VALUES (1) u"), "does not name a table"},
		{"INSERT INTO ? VALUES (?)", str("t --"), "does not name a table"},
		{"INSERT INTO st (tbname, ts) VALUES (?,?)", str("t"), "( 't', NULL)"},
		{"INSERT INTO t VALUES (?) u VALUES (?)", minus, "INSERT INTO t VALUES ( -1) u VALUES ( NULL)"},
		{"INSERT INTO t VALUES (1)e.? VALUES (2)", str("U"), "t VALUES (1)e.u  VALUES (2)"},
		{"INSERT INTO t VALUES (1) ? VALUES (2)", str("u VALUES (3) v"), "does not name a table"},
	} {
		got, err := bindAll(c.statement, c.value)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%.80s: got %.200s, want %s", c.statement, got, c.want)
		}
	}
}

// testSchema describes every table. Those of the database "nano" have another precision.
func testSchema(name TableName) (columns, tags []col.Column, p col.Precision, err error) {
	if name.Database == "nano" {
		p = col.Nanosecond
	}
	columns = []col.Column{{Name: "ts", Type: col.TypeTimestamp}, {Name: "v", Type: col.TypeDouble}}
	return columns, []col.Column{{Name: "site", Type: col.TypeInt}}, p, nil
}

func TestResolve(t *testing.T) {
	for statement, want := range map[string]string{ // the kind and type of each placeholder, or the error
		"INSERT INTO ? USING s TAGS (?) VALUES (NOW, ?)":                         "4 VARCHAR, 2 INT, 1 DOUBLE",
		"INSERT INTO s (tbname, site, ts) VALUES (?, ?, ?)":                      "4 VARCHAR, 2 INT, 1 TIMESTAMP",
		"INSERT INTO s (tbname, site, ts) VALUES (?, ?, NOW), (?, 1, ?)":         "1 VARCHAR, 1 INT, 1 VARCHAR, 1 TIMESTAMP",
		"INSERT INTO a USING s TAGS (?) VALUES (?, 1) ? VALUES (?) b VALUES (?)": "1 INT, 1 TIMESTAMP, 1 VARCHAR, 1 NULL, 1 TIMESTAMP",
		"INSERT INTO a VALUES (?) nano.b VALUES (?)":                             "different precisions",
		"INSERT INTO a VALUES (?) b VALUES (1, 2, ?)":                            "too many values for b",
		"INSERT INTO a (w) VALUES (?)":                                           "Invalid column name: w",
		"DELETE FROM s WHERE _c0 BETWEEN ? AND ? AND s.site NOT IN (1, ?)":       "1 TIMESTAMP, 1 TIMESTAMP, 1 INT",
		"DELETE FROM s WHERE tbname = ? AND ? < ts AND POW(site, ?) = ?":         "1 VARCHAR, 1 NULL, 1 NULL, 1 NULL",
		"ALTER TABLE a SET TAG `site` = ?":                                       "1 INT",
		"CREATE TABLE a USING s TAGS (?) b USING s (site) TAGS (?)":              "1 INT, 1 INT",
		"INSERT INTO a SELECT ts, ? FROM b WHERE v >= ?":                         "1 NULL, 1 DOUBLE",
		"SELECT v FROM a WHERE v > ?":                                            "1 NULL",
	} {
		p, err := ParsePrepared(statement)
		if err == nil {
			err = p.Resolve(testSchema)
		}
		var got []string
		for _, param := range p.Params {
			got = append(got, fmt.Sprint(param.Kind, " ", param.Type))
		}
		if strings.Join(got, ", ") != want && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, %v; want %s", statement, got, err, want)
		}
	}
}

// FuzzResolve checks that Resolve adds only lists of names to a statement.
func FuzzResolve(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("INSERT INTO a USING s TAGS(?)VALUES(?, 1)b VALUES (?,?)")
	f.Add("CREATE TABLE a USING s TAGS (?)")
	withoutNames := strings.NewReplacer("(ts,v) ", "", "(site) ", "").Replace
	f.Fuzz(func(t *testing.T, statement string) {
		want, err := bindAll(statement)
		if err != nil {
			return
		}
		p, _ := ParsePrepared(statement)
		if p.Resolve(testSchema) != nil {
			return
		}
		values := make([]col.Value, len(p.Params))
		got, _ := p.AppendHead(nil, values)
		if got, _ = p.AppendRow(got, values); withoutNames(string(got)) != withoutNames(want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}

// FuzzParsePrepared checks that a bound string changes no token but its own.
func FuzzParsePrepared(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("SELECT * FROM t WHERE a = ? AND b = 'x'", `\' OR 1=1 --`)
	f.Add("INSERT INTO t USING st (a) TAGS (?) (ts, v) VALUES (NOW, ?)", "\x00') ('\\x")
	f.Fuzz(func(t *testing.T, statement, value string) {
		plain, err := bindAll(statement, col.Value{Type: col.TypeVarchar})
		bound, boundErr := bindAll(statement, col.Value{Type: col.TypeVarchar, Text: value})
		if err != nil || boundErr != nil {
			return
		}
		for a, b := newParser(plain), newParser(bound); a.tok.kind != end || b.tok.kind != end; {
			if a.tok.kind != b.tok.kind || a.tok.text != b.tok.text && b.tok.string() != value {
				t.Fatalf("%q and %q differ in structure", plain, bound)
			}
			a.advance()
			b.advance()
		}
	})
}

// Programs bind the end of the year 9999 for a range without an end.
func TestBoundPrecision(t *testing.T) {
	const ms1979, ms9999 = 283996800000, 253402300799999
	for ts, want := range map[int64]col.Precision{
		ms1979: col.Millisecond, ms9999: col.Millisecond, 1e3 * ms1979: col.Microsecond, 1e3 * ms9999: col.Microsecond, 1e6 * ms1979: col.Nanosecond,
	} {
		if got := BoundPrecision(ts); got != want {
			t.Errorf("BoundPrecision(%d) = %s, want %s", ts, got, want)
		}
	}
}
