package migrate

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tinylib/msgp/msgp"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// test/e2e/migrate_test.go tests whole runs against a real InfluxDB.

// recordedResponse returns what InfluxDB 1.6.7 sent for three points, with chunk_size=1.
func recordedResponse(t testing.TB) []byte {
	b, err := os.ReadFile("testdata/response.msgpack")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// linesOf decodes a response of Source.read, and encodes its points.
func linesOf(response []byte) (text string, err error) {
	b := &batch{measurement: &measurement{name: "m"}}
	err = decodeResponse(bytes.NewReader(response), func(s *series, row []value) error {
		b.add(s, row)
		return nil
	})
	for _, l := range b.lines() {
		text += string(l.text)
	}
	return text, err
}

func TestOnlyCompleteResponsesAreAccepted(t *testing.T) {
	response := recordedResponse(t)
	const want = "m,a=1,b=x\\ y f=2,i=9007199254740993i -1\nm,a=1,b=x\\ y ok=true 2\nm,a=2 s=\"\xff\\\"\" 3\n"
	if got, err := linesOf(response); got != want || err != nil {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	for n := range len(response) {
		if _, err := linesOf(response[:n]); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", n, len(response))
		}
	}
}

func TestResponseErrors(t *testing.T) {
	type object = map[string]any
	for want, chunk := range map[string]object{
		"query killed": {"results": []any{object{"error": "query killed"}}},
		"parse error":  {"error": "parse error"},
		"MiB of text":  {"results": []any{object{"series": []any{object{"name": strings.Repeat("n", maxTextBytes)}}}}},
	} {
		response, err := msgp.AppendIntf(recordedResponse(t), chunk)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := linesOf(response); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzResponse(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(recordedResponse(f))
	f.Fuzz(func(t *testing.T, response []byte) {
		b := &batch{measurement: &measurement{name: "m"}}
		_ = decodeResponse(bytes.NewReader(response), func(s *series, row []value) error {
			if len(row) == 0 || len(row) != len(s.columns) {
				t.Fatalf("%d values for %d columns", len(row), len(s.columns))
			}
			b.add(s, row)
			return nil
		})
		values := 0
		for _, l := range b.lines() {
			values += l.values
		}
		if missing := newLookup(b).result().missing; missing != int64(values) {
			t.Errorf("the lines have %d values, but an empty table lacks %d", values, missing)
		}
	})
}

// FuzzTexts covers the parsers of single values from the user, the source and the target.
func FuzzTexts(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range []string{"influxdb://u@h:1/d", "168h0m0s", "2026-12-28T00:00:00Z", "2026-12-01", "1.5"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := ParseSource(text); err == nil && (s.Database == "" || s.Password != "") {
			t.Errorf("%q was accepted as %#v", text, s)
		}
		if since, err := ParseDay(text); err == nil && !since.Equal(since.Truncate(day)) {
			t.Errorf("%q is not midnight", text)
		}
		var p policy
		_ = p.parseDurations(text, text)
		_ = p.parseShardGroup(text, text)
		disjoint(p.shardGroups, 0)

		b := &batch{measurement: &measurement{name: "m", columns: map[string]col.Column{"v": {Name: "v"}}}}
		b.add(&series{columns: []string{"time", "v"}}, []value{{}, {typ: col.TypeDouble}})
		_ = newLookup(b).match([]any{text, text, text})
		value{typ: col.TypeDouble}.equals(text)
	})
}

func TestParseSource(t *testing.T) {
	for text, want := range map[string]Source{
		"influxdb://old/plant":              {Address: "old:8086", Database: "plant"},
		"influxdbs://admin@[::1]:9/My%20db": {Address: "[::1]:9", Database: "My db", User: "admin", TLS: true},
	} {
		if got, err := ParseSource(text); got != want || err != nil {
			t.Errorf("%s: got %#v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "http://old/d", "influxdb://old", "influxdb://old/d/rp", "influxdb://u:secret@old/d", "influxdb://u:secret%@old/d", "influxdb://old/d?p=secret"} {
		if _, err := ParseSource(text); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestDisjoint(t *testing.T) {
	groups := []span{{30, 39}, {0, 19}, {5, 9}}
	if got, want := disjoint(groups, nanoseconds(time.Time{})), []span{{0, 4}, {5, 9}, {10, 19}, {30, 39}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got, want := disjoint(groups, 12), []span{{12, 19}, {30, 39}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPlace(t *testing.T) {
	integer := value{typ: col.TypeBigInt, bits: 300}
	float := value{typ: col.TypeDouble, bits: math.Float64bits(300)}
	for _, c := range []struct {
		column col.Type
		sent   value
		want   cell
	}{
		{col.TypeDouble, integer, cell{"v", float}},
		{col.TypeBigInt, float, cell{"v_float", float}},
		{col.TypeTinyInt, integer, cell{"v_integer", integer}},
		{col.TypeVarchar, integer, cell{"v_integer", integer}},
	} {
		m := measurement{fields: map[string]*field{"v": {column: c.column}}}
		if key, v := m.place("v", c.sent); (cell{key, v}) != c.want {
			t.Errorf("%v in a %s: got %s=%v, want %v", c.sent, c.column, key, v, c.want)
		}
	}
}

// The server would read each of these as a comment, or as another point.
func TestNamesThatLinesCannotExpress(t *testing.T) {
	for _, names := range [][2]string{{"#m", "v"}, {"\tm", "v"}, {`m\`, "v"}, {"m\nn", "v"}, {"m", "\tv"}, {"m", `v\`}} {
		b := &batch{measurement: &measurement{name: names[0]}}
		b.add(&series{columns: []string{"time", names[1]}}, []value{{}, {typ: col.TypeBool}})
		if l := b.lines()[0]; l.reason == "" {
			t.Errorf("%q would be sent", l.text)
		}
	}
}

func TestCheckpoint(t *testing.T) {
	path := filepath.Join(t.TempDir(), "checkpoint")
	source := Source{Address: "old:8086", Database: "plant", User: "admin", Password: "secret"}
	p := &policy{name: "autogen", database: "plant", created: "2026-12-30T10:00:00.000Z"}
	m, u := &measurement{policy: p, name: "pump"}, unit{span{-86400e9, -1}, 7}
	open := func() (*checkpoint, error) {
		c, err := readCheckpoint(path)
		if err != nil {
			t.Fatal(err)
		}
		return c, c.bind(source, p)
	}
	c, err := open()
	c.add(m, u)
	if err := errors.Join(err, c.save()); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	golden.CheckFormat(t, "checkpoint.golden", content)

	if c, err := open(); err != nil || !c.has(m, u) || c.has(m, unit{u.span, 8}) {
		t.Errorf("the unit must be known with its count only: %v", err)
	}
	p.name = "hourly"
	if _, err := open(); err == nil {
		t.Error("a second retention policy may write to the database")
	}
	p.created = "2026-12-31T10:00:00.000Z"
	if c, err := open(); err != nil || c.has(m, u) {
		t.Errorf("the unit counts as copied to a new database: %v", err)
	}
}

func FuzzCheckpoint(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Databases":{"d":{"Source":":/d/p","Created":"c","Units":{"\"m\"":{"0":1}}}}}`))
	f.Add([]byte(`{"Databases":{"d":null}}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		var c checkpoint
		m, u := &measurement{policy: &policy{name: "p", database: "d", created: "c"}, name: "m"}, unit{values: 2}
		if c.decode(content) != nil || c.bind(Source{Address: ":", Database: "d"}, m.policy) != nil {
			return
		}
		if c.add(m, u); !c.has(m, u) {
			t.Error("the unit was not added")
		}
	})
}

func TestNearlyFullDiskStopsTheCopy(t *testing.T) {
	for code, stops := range map[alarm.Code]bool{alarm.DiskNearlyFull: true, alarm.DiskFull: true, alarm.BackupOverdue: false} {
		host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			json.NewEncoder(w).Encode(client.Status{Alarms: []client.Alarm{{Code: string(code)}}})
		}))
		defer host.Close()
		config := client.DefaultConfig()
		config.EndPoints, config.TryTimeout = []string{host.Listener.Addr().String()}, time.Minute
		target, err := client.New(config)
		if err != nil {
			t.Fatal(err)
		}
		c := copier{migration: &migration{Job: Job{Client: target}, checkpoint: &checkpoint{}}, progress: newProgress(io.Discard, "", 0)}
		if err := c.finish(t.Context(), &batch{}, nil); (err != nil) != stops {
			t.Errorf("%s: got %v", code, err)
		}
	}
}
