package csvfile

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"

	_ "time/tzdata"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// literal converts a field for a database in milliseconds. It returns "" with an error.
func literal(f convert.Format, text string, c col.Column, zone *time.Location) (string, error) {
	cells := convert.CellReader{Format: f, Times: testTimes("", zone)}
	v, err := cells.Value(&convert.Notes{}, scan.Field{Text: text}, &c)
	if err != nil {
		return "", err
	}
	return string(appendLiteral(nil, &v)), nil
}

// No field can become anything but one constant.
func FuzzLiteral(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("VARCHAR", `\'); --`)
	f.Add("DOUBLE", "-0")
	f.Add("TIMESTAMP", "2026-03-01 08:00")
	f.Fuzz(func(t *testing.T, typeName, text string) {
		decodeCheckpoint([]byte(text))
		c, _ := parseColumn([]any{"c", typeName, "100", ""})
		literal, err := literal(convert.Format{RawText: true}, text, c, time.UTC)
		if err != nil {
			return
		}
		parsed, err := sql.Parse("SELECT " + literal)
		if err != nil {
			t.Fatal(err)
		}
		items := parsed.(*sql.Select).Items
		if l, ok := items[0].Expr.(*sql.Literal); !ok || len(items) != 1 || c.Type == col.TypeVarchar && l.Value.Text != text {
			t.Errorf("%q became %s", text, literal)
		}
	})
}

func TestLiteral(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	for typ, cases := range map[col.Type]map[string]string{ // "" means rejected
		col.TypeTinyInt: {" 7 ": "7", "7,0": "7", "7,5": "", "128": "", "1.000": "", "1--": "", "null": "NULL"},
		col.TypeFloat:   {"1,5": "1.5", "1.500": "", "NaN": "NULL", "inf": "", "1e39": "", "1_0": "", "0x1p2": ""},
		col.TypeTimestamp: {
			"2026-07-01 08:00": "1782885600000", "1700000000000": "1700000000000", "46204": "", "now": "",
			"2026-03-29 02:30": "", "2026-10-25 02:30": "", "2026-10-25 03:00": "1792893600000",
			"2026-10-25 02:30:00+02:00": "1792888200000",
			"9223372036854775807":       "9223372036854775807", "1700000000000000": "", "20261201080000123": "", // only an export's extremes
		},
	} {
		for text, want := range cases {
			if got, err := literal(convert.Format{DecimalComma: true}, text, col.Column{Type: typ}, berlin); got != want || (err != nil) != (want == "") {
				t.Errorf("%s %q: got %q and %v, want %q", typ, text, got, err, want)
			}
		}
	}
}

// TestResume interrupts an output at each step between its first commit and its end.
func TestResume(t *testing.T) {
	done := func(o *output) { o.Done = true; o.commit() }
	for name, c := range map[string]struct {
		crash   func(o *output)
		refusal string
	}{
		"torn write":      {func(o *output) { o.file.WriteString("torn") }, ""},
		"before rename":   {done, ""},
		"after rename":    {func(o *output) { done(o); o.publish() }, ""},
		"finished":        {func(o *output) { o.finish() }, "exists"},
		"shortened":       {func(o *output) { o.file.Truncate(1) }, "has changed"},
		"no checkpoint":   {func(o *output) { os.Remove(o.path + checkpointSuffix) }, "no valid checkpoint"},
		"other arguments": {func(o *output) { o.Arguments = "x"; o.commit() }, "other arguments"},
		"other table":     {func(o *output) { o.Table = "x"; o.commit() }, "created again"},
	} {
		t.Run(name, func(t *testing.T) {
			job, path := Job{Log: io.Discard}, filepath.Join(t.TempDir(), "f")
			o, _ := job.openOutput(path, identity{})
			o.pending = []byte("old")
			o.commit()
			if _, err := job.openOutput(path, identity{}); err == nil {
				t.Fatal("the output was opened twice")
			}
			c.crash(o)
			o.file.Close()
			want := "old"
			o, err := job.openOutput(path, identity{})
			if (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Fatalf("got %v, want %q", err, c.refusal)
			}
			if err != nil {
				job.Restart, job.Overwrite, want = true, true, "new"
				o, _ = job.openOutput(path, identity{})
				o.pending = []byte(want)
			}
			err = o.finish()
			o.close()
			files, _ := filepath.Glob(path + "*")
			if got, _ := os.ReadFile(path); err != nil || string(got) != want || len(files) != 1 {
				t.Errorf("got %q in %v and error %v, want %q in one file", got, files, err, want)
			}
		})
	}
}

// The master dies during an export, and the last host sends the rest.
func TestResumedExportIsCompleteUntilItBegan(t *testing.T) {
	began := time.Unix(1000, 0)
	c := checkpoint{Began: began}
	for _, step := range []struct{ result, want time.Time }{
		{time.Time{}, time.Time{}},
		{began.Add(time.Minute), began},
		{began.Add(-time.Minute), began.Add(-time.Minute)},
		{time.Time{}, began.Add(-time.Minute)},
	} {
		c.noteResult(step.result)
		if !c.CompleteUntil.Equal(step.want) {
			t.Errorf("after a result until %v: got %v, want %v", step.result, c.CompleteUntil, step.want)
		}
	}
}

func TestCheckpointFormat(t *testing.T) {
	b, _ := json.Marshal(checkpoint{
		identity{"a", "t", "i"}, 1, 2, 3, true, 4, 5, 6, "p1", "2026-03-01T00:00:00.000Z", 0, time.Time{}, time.Time{}, 0,
	})
	golden.CheckFormat(t, "checkpoint.golden", checkfile.Encode(checkpointMagic, b))
}

func testTimes(format string, zone *time.Location) convert.TimeReader {
	now := time.Date(2026, 12, 30, 0, 0, 0, 0, time.UTC)
	return convert.TimeReader{Format: format, Zone: zone, Precision: col.Millisecond, DefaultUnit: time.Millisecond, Now: now}
}
