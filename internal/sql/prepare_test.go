package sql

import (
	"math"
	"strings"
	"testing"
)

func bindAll(statement string, values ...Value) (string, error) {
	p, err := ParsePrepared(statement)
	if err != nil {
		return "", err
	}
	values = append(values, make([]Value, len(p.Params))...)
	b, err := p.AppendHead(nil, values)
	if err == nil {
		b, err = p.AppendRow(b, values)
	}
	return string(b), err
}

func TestPrepared(t *testing.T) {
	minus := Value{Type: TypeInt, Int: -1}
	str := func(s string) Value { return Value{Type: TypeVarchar, Text: s} }
	for _, c := range []struct {
		statement string
		value     Value
		want      string // part of the text or of the error
	}{
		{"SELECT '?', `?`, /* ? */ 1-?d", minus, "SELECT '?', `?`, /* ? */ 1- -1 d"},
		{"SELECT ?'a'", str(`\'`), `'\\\'' 'a'`},
		{"SELECT ?", Value{Type: TypeDouble, Float: math.NaN()}, "NULL"},
		{"SELECT ?", Value{Type: TypeVarBinary, Text: "'"}, `'\x27'`},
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
		{"INSERT INTO t VALUES (?) u VALUES (?)", minus, "several tables"},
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

// FuzzParsePrepared checks that a bound string changes no token but its own.
func FuzzParsePrepared(f *testing.F) {
	f.Add("SELECT * FROM t WHERE a = ? AND b = 'x'", `\' OR 1=1 --`)
	f.Add("INSERT INTO t USING st (a) TAGS (?) (ts, v) VALUES (NOW, ?)", "\x00') ('\\x")
	f.Fuzz(func(t *testing.T, statement, value string) {
		plain, err := bindAll(statement, Value{Type: TypeVarchar})
		bound, boundErr := bindAll(statement, Value{Type: TypeVarchar, Text: value})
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
