package rest

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// render returns the complete response that the handler would send for r.
func render(t *testing.T, a *encoder, r *query.Result) string {
	t.Helper()
	b := appendHead(nil, r.Columns)
	b, rows, err := a.appendAll(t.Context(), b, r, func(b []byte) ([]byte, error) { return b, nil })
	if err != nil {
		t.Fatal(err)
	}
	return string(appendTail(b, rows, false, 0))
}

func sample() *query.Result {
	column := func(name string, typ col.Type, length int, values ...col.Value) col.Values {
		v := col.Values{Column: col.Column{Name: name, Type: typ, Length: length}}
		for _, x := range values {
			v.AppendValue(x)
		}
		return v
	}
	at := time.Date(2024, 5, 1, 8, 0, 0, 0, time.UTC).UnixMilli()
	return &query.Result{Rows: 2, Columns: []col.Values{
		column("ts", col.TypeTimestamp, 0, col.Value{Type: col.TypeTimestamp, Int: at}, col.Value{Type: col.TypeTimestamp, Int: at + 1000}),
		column("temp", col.TypeFloat, 0, col.Value{Type: col.TypeFloat, Float: 21.5}, col.Value{}),
		column("site", col.TypeVarchar, 32, col.Value{Type: col.TypeVarchar, Text: "roof"}, col.Value{Type: col.TypeVarchar, Text: "roof"}),
		column("note", col.TypeNChar, 16, col.Value{Type: col.TypeNChar, Text: "ok"}, col.Value{}),
		column("n", col.TypeBigInt, 0, col.Value{Type: col.TypeBigInt, Int: 7}, col.Value{Type: col.TypeBigInt, Int: 8}),
	}}
}

func TestEncodeResult(t *testing.T) {
	shanghai, err := time.LoadLocation("Asia/Shanghai")
	if err != nil {
		prereq.Missing(t, "no time zone data here:", err)
	}
	for _, c := range []struct {
		name string
		a    encoder
		want string
	}{
		{"rows", encoder{}, `{"code":0,"column_meta":[["ts","TIMESTAMP",8],["temp","FLOAT",4],["site","VARCHAR",32],["note","NCHAR",16],["n","BIGINT",8]],` +
			`"data":[["2024-05-01T08:00:00.000Z",21.5,"roof","ok",7],["2024-05-01T08:00:01.000Z",null,"roof",null,8]],"rows":2}`},
		{"a zone", encoder{zone: shanghai}, `{"code":0,"column_meta":[["ts","TIMESTAMP",8],["temp","FLOAT",4],["site","VARCHAR",32],["note","NCHAR",16],["n","BIGINT",8]],` +
			`"data":[["2024-05-01T16:00:00.000+08:00",21.5,"roof","ok",7],["2024-05-01T16:00:01.000+08:00",null,"roof",null,8]],"rows":2}`},
		{"objects", encoder{asMaps: true}, `{"code":0,"column_meta":[["ts","TIMESTAMP",8],["temp","FLOAT",4],["site","VARCHAR",32],["note","NCHAR",16],["n","BIGINT",8]],` +
			`"data":[{"ts":"2024-05-01T08:00:00.000Z","temp":21.5,"site":"roof","note":"ok","n":7},{"ts":"2024-05-01T08:00:01.000Z","temp":null,"site":"roof","note":null,"n":8}],"rows":2}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := render(t, &c.a, sample()); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestEncodeAffectedRows(t *testing.T) {
	a := &encoder{}
	if got, want := string(appendTail(a.appendAffected(nil, 3), -1, false, 0)), `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[3]],"rows":1}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	a.asMaps = true
	if got, want := string(appendTail(a.appendAffected(nil, 3), -1, true, 5)), `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[{"affected_rows":3}],"rows":1,"timing":5}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFloats(t *testing.T) {
	for _, c := range []struct {
		f    float64
		bits int
		want string
	}{
		{0, 64, "0"}, {math.Copysign(0, -1), 64, "-0"}, {1, 64, "1"}, {0.1, 64, "0.1"},
		{float64(float32(0.1)), 32, "0.1"}, {1e-6, 64, "0.000001"}, {1e-7, 64, "1e-7"},
		{9.99e20, 64, "999000000000000000000"}, {1e21, 64, "1e+21"}, {-1.5e-300, 64, "-1.5e-300"},
		{math.NaN(), 64, "null"}, {math.Inf(1), 64, "null"}, {math.Inf(-1), 64, "null"},
	} {
		if got := string(api.AppendJSONFloat(nil, c.f, c.bits)); got != c.want {
			t.Errorf("%v in %d bits: got %s, want %s", c.f, c.bits, got, c.want)
		}
	}
}

func TestTimes(t *testing.T) {
	for _, c := range []struct {
		precision col.Precision
		ts        int64
		want      string
	}{
		{col.Millisecond, 1714550400123, `"2024-05-01T08:00:00.123Z"`},
		{col.Microsecond, 1714550400123456, `"2024-05-01T08:00:00.123456Z"`},
		{col.Nanosecond, 1714550400123456789, `"2024-05-01T08:00:00.123456789Z"`},
		{col.Millisecond, 0, `"1970-01-01T00:00:00.000Z"`},
		{col.Millisecond, -1, `"1969-12-31T23:59:59.999Z"`},
	} {
		text := timeFormatter{precision: c.precision}
		text.append(nil, 5) // the text cached for another row must not be reused
		if got := string(text.append(nil, c.ts)); got != c.want {
			t.Errorf("%d %s: got %s, want %s", c.ts, c.precision, got, c.want)
		}
	}
}

// FuzzString checks that api.AppendJSONString writes valid JSON for any bytes, and that valid UTF-8
// without U+FFFD decodes to the original string.
func FuzzString(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("plain")
	f.Add("quote \" back \\ newline \n zero \x00 bad \xff\xfe cut \xe4\xb8")
	f.Fuzz(func(t *testing.T, s string) {
		var got string
		if err := json.Unmarshal(api.AppendJSONString(nil, s), &got); err != nil {
			t.Fatalf("%q is encoded as invalid JSON: %v", s, err)
		}
		if want := strings.ToValidUTF8(s, "\ufffd"); got != want && !strings.Contains(want, "\ufffd") {
			t.Fatalf("got %q, want %q", got, want)
		}
		var fromBytes string
		if err := json.Unmarshal(api.AppendJSONString(nil, []byte(s)), &fromBytes); err != nil || fromBytes != got {
			t.Fatalf("as bytes %q, as text %q", fromBytes, got)
		}
	})
}

func BenchmarkRows(b *testing.B) {
	r := sample()
	for range 9 {
		for i := range r.Columns {
			r.Columns[i].Append(&r.Columns[i], 0, r.Rows)
		}
		r.Rows *= 2
	}
	a := &encoder{}
	var buffer []byte
	b.ReportAllocs()
	for b.Loop() {
		buffer, _, _ = a.appendAll(b.Context(), buffer[:0], r, func(b []byte) ([]byte, error) { return b, nil })
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*r.Rows), "ns/row")
}

// The cached date must not outlive a change of the zone's offset, in either direction of time.
func TestTimesAcrossClockChanges(t *testing.T) {
	zone, err := time.LoadLocation("America/St_Johns") // changed its clocks at 00:01
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []time.Duration{1_234_567 * time.Millisecond, -1_234_567 * time.Millisecond} {
		f, at := timeFormatter{zone: zone}, time.Date(2009, 1, 1, 0, 0, 0, 0, zone)
		for range 30_000 {
			at = at.Add(step)
			if got, want := string(f.append(nil, at.UnixMilli())), at.Format(`"2006-01-02T15:04:05.000Z07:00"`); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
	}
}
