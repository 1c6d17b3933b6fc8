package csvfile

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestExportedRows(t *testing.T) {
	s := newSchema(
		[]col.Column{{Name: "ts", Type: col.TypeTimestamp}, {Name: "v", Type: col.TypeDouble}},
		[]col.Column{{Name: "k", Type: col.TypeVarchar, Length: 2}})
	job := Job{}
	job.Format.Delimiter = ','
	e := newExporter(job, s, time.Time{}, time.Time{})
	e.out = &output{}

	const ts = "2026-07-01T00:00:00.000Z"
	for _, tag := range []any{"3d31", "3d31", nil, "", "6120"} {
		if err := e.appendRow([]any{"-K1", ts, json.Number("-1.5"), tag}); err != nil {
			t.Fatal(err)
		}
	}
	const start = "'-K1," + ts + ",-1.5,"
	want := start + "'=1\n" + start + "'=1\n" + start + "\n" + start + "\"\"\n" + start + "\"a \"\n"
	if got := string(e.out.pending); got != want || e.out.Guarded != 7 {
		t.Errorf("got %d guarded texts in\n%s", e.out.Guarded, got)
	}
	if e.out.LastTable != "-K1" || e.out.LastTime != ts {
		t.Errorf("the export would resume after %q and %q", e.out.LastTable, e.out.LastTime)
	}
	if err := e.appendRow([]any{"t", ts, nil, "616263"}); err == nil {
		t.Error("the value of a widened column was truncated")
	}
}

// CAST gives NULL for a text that is too long, which an export would write without an error.
func TestExportSeesValueOfWidenedColumn(t *testing.T) {
	column := col.Column{Name: "note", Type: col.TypeVarchar, Length: 2}
	for stored, want := range map[string]string{"a\xff": "a\xff", "abcdefghijklmnop": "abc", "😀😀😀😀": "😀😀😀"} {
		q, err := sql.Parse("SELECT " + exportItems(column)[0])
		if err != nil {
			t.Fatal(err)
		}
		item := sql.Rewrite(q.(*sql.Select).Items[0].Expr, func(e sql.Expr) sql.Expr {
			if _, isColumn := e.(*sql.Ref); isColumn {
				return &sql.Literal{Value: col.Value{Type: col.TypeVarchar, Text: stored}}
			}
			return nil
		})
		compiled, err := new(expr.Env).Compile(item, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := compiled.Constant(); got.Text != want {
			t.Errorf("%q: got %v, want %q", stored, got, want)
		}
	}
}

// Whatever a host sends, a cell is written or refused.
func FuzzExportedCell(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("VARCHAR", "3d31")
	f.Add("TIMESTAMP", "2026-03-01T08:00:00.000Z")
	f.Fuzz(func(t *testing.T, typeName, text string) {
		c, _ := parseColumn([]any{"c", typeName, "100", ""})
		e := newExporter(Job{}, newSchema([]col.Column{c}, nil), time.Time{}, time.Time{})
		if err := e.appendCell(0, text, text); err == nil && text != "" && len(e.csv.Bytes) == 0 {
			t.Errorf("%s %q became NULL", typeName, text)
		}
	})
}
