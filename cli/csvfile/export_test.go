package csvfile

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func TestExportedRows(t *testing.T) {
	s := newSchema(
		[]sql.Column{{Name: "ts", Type: sql.TypeTimestamp}, {Name: "v", Type: sql.TypeDouble}},
		[]sql.Column{{Name: "k", Type: sql.TypeVarchar, Length: 2}})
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
