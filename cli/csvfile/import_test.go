package csvfile

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// newTestImporter returns an importer without a client, for a database in milliseconds.
func newTestImporter(t *testing.T, content []byte, o Options) (*importer, error) {
	path := filepath.Join(t.TempDir(), "f")
	os.WriteFile(path, content, 0o600)
	m := &importer{Job: Job{Table: sql.TableName{Database: "d", Name: "t"}, Format: comma, Log: io.Discard}, Options: o}
	m.times = testTimes(o.TimeFormat, cmp.Or(o.Zone, time.UTC))
	m.cells = cellReader{format: comma, times: m.times, nulls: o.Nulls}
	m.summary.keys = keySorter{rejects: path, runKeys: 3}
	t.Cleanup(m.summary.keys.close)
	var err error
	if m.in, err = openInput(t.Context(), path, path+".rejected", o.Encoding); err == nil {
		t.Cleanup(func() { m.in.file.Close() })
	}
	return m, err
}

// dryCreate returns the output of --create --dry-run, followed by its error.
func dryCreate(t *testing.T, content []byte, o Options) (string, error) {
	o.Create, o.DryRun = true, true
	m, err := newTestImporter(t, content, o)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	c := &csvCodec{importer: m}
	m.codec, m.Log = c, &out
	if err = c.createTable(t.Context()); err == nil {
		err = m.dryRun(t.Context())
	}
	return fmt.Sprint(out.String(), err), err
}

func TestInfer(t *testing.T) {
	const day = "2026-03-01"
	column := func(values ...string) string { return "ts,v\n" + day + "," + strings.Join(values, "\n"+day+",") }
	for _, c := range []struct {
		file    string
		options Options
		want    string
	}{
		{file: column("1", "", "-2"), want: "v DOUBLE"},
		{file: column(append(slices.Repeat([]string{"1"}, 20_000), "1.5")...), want: "v DOUBLE"},
		{file: column("1", "9007199254740993"), want: "v BIGINT"},
		{file: column("1", "007"), want: "v VARCHAR(16)"},
		{file: column("0.5", "9007199254740993"), want: "v VARCHAR(16)"},
		{file: column("89490200001234567890"), want: "v VARCHAR(32)"},
		{file: column("TRUE", "false"), want: "v BOOL"},
		{file: column(day, "null"), want: "v TIMESTAMP"},
		{file: column(`"NULL"`, ""), want: "Would import"},
		{file: column(`"NULL"`, ""), want: "v VARCHAR(16)"},
		{file: column("", "null"), want: "use --null 'null'"},
		{file: column("NULL", `"NULL"`), options: Options{Nulls: []string{"NULL"}}, want: "has no values"},
		{file: column(`"1"`, `"NULL"`), want: "v DOUBLE"},
		{file: column("1", "A1", "B2"), want: "v VARCHAR(16))"},
		{file: column("NaN", "NaN", "1.5"), want: `line 2 has "NaN" among numbers`},
		{file: column("NA", "1.5"), options: Options{Nulls: []string{"NA"}}, want: "v DOUBLE"},
		{file: column("1", `"1,5"`), want: "use --decimal-comma"},
		{file: column("1", `"1,234.5"`), want: "without units and thousands separators"},
		{file: column("1", "-5 bar"), want: "without units and thousands separators"},
		{file: column("K\xf6ln"), want: "line 2 of"},
		{file: "ts,v\ns,m/s\n" + day + ",1", want: "v DOUBLE"},
		{file: ",Flow (m³/h),T,t,TS ,\n" + day + ",1,1,1,1,1", options: Options{TimeColumns: []string{"column1"}},
			want: "(ts TIMESTAMP, flow_m3_h DOUBLE, t DOUBLE, t_2 DOUBLE, ts_2 DOUBLE, column6 DOUBLE)"},
		{file: "ts," + strings.Repeat("Line ", 30) + "Temp\n" + day + ",1", want: "line_temp DOUBLE"},
		{file: "ts,Line2.Temp,Line2.Temp,Temp. (C)\n" + day + ",1,2,3", want: "`Line2.Temp` DOUBLE, line2_temp DOUBLE, temp_c DOUBLE"},
		{file: "ts,T,t\n" + day + ",,1", want: "(ts TIMESTAMP, t_2 DOUBLE)"},
		{file: "Day,Clock,v\n" + day + ",08:00,1", want: "--time-column day,clock"},
		{file: day + ",1\n" + day + ",2", want: "supply one with --header"},
		{file: "ts;v\n" + day + ";1", want: "--delimiter ';'"},
		{file: "\"ts\";\"v\"\r\n" + day + ";1", want: "--delimiter ';'"},
		{file: "\"ts\"\t\"a;b\"\n" + day + "\t1", want: "--delimiter 'tab'"},
		{file: "\"ts\"|\"v\"\n", want: "--delimiter '|'"},
		{file: "ts;\"Flow, total\"\n" + day + ";1", want: "--delimiter ';'"},
		{file: "ts,a;b;c\nunits\n" + day + ",1", want: "a_b_c DOUBLE"},
		{file: "sep=;\nts;v\n", want: "use --skip-lines"},
		{file: "ts,v\r" + day + ",1\r", want: "CR alone"},
		{file: "t\x00s\x00", want: "not in UTF-8"},
		{file: "tbname,ts,v\np," + day + ",1", want: "(ts TIMESTAMP, v DOUBLE) TAGS (_tag_null NCHAR(1))"},
		{file: "ts,v\n01/02/2026,1\n01/13/2026,1", options: Options{TimeFormat: "%d/%m/%Y"}, want: "cannot import"},
		{file: "ts,v\n01/13/2026,1\n13/01/2026,1", options: Options{TimeFormat: "%d/%m/%Y"}, want: "1 line would be rejected"},
	} {
		if got, _ := dryCreate(t, []byte(c.file), c.options); !strings.Contains(got, c.want) {
			t.Errorf("%.60q: got %s\nwant %s", c.file, got, c.want)
		}
	}
}

// An inferred table holds every line that has a valid time.
func FuzzInfer(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 300
	f.Add("a,b", "1,x", "2.5,NULL")
	f.Add("TS,ts", "true,2026-03-01", `"",07`)
	f.Fuzz(func(t *testing.T, names, first, second string) {
		file := fmt.Sprintf("ts,%s\n2026-03-01,%s\n2026-03-02,%s", names, first, second)
		out, _ := dryCreate(t, []byte(file), Options{Syntax: Taos})
		_, fault, _ := strings.Cut(out, "would be rejected")
		if strings.Contains(fault, " is not a valid ") {
			t.Error(out)
		}
	})
}

func compress(chunk string, times int) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	io.WriteString(w, chunk)
	w.Close()
	return bytes.Repeat(b.Bytes(), times)
}

func TestDamagedGzipIsRefused(t *testing.T) {
	whole := compress("ts,v\n2026-03-01,1\n", 1)
	flipped := slices.Clone(whole)
	flipped[len(whole)-5] ^= 1
	for _, content := range [][]byte{whole[:2], whole[:len(whole)/2], whole[:len(whole)-1], flipped} {
		if _, err := newTestImporter(t, content, Options{}); !strings.Contains(fmt.Sprint(err), "truncated or damaged") {
			t.Errorf("%x: got %v", content, err)
		}
	}
}

func TestGzipBombNeedsLittleMemory(t *testing.T) {
	bomb := slices.Concat(compress("ts,v\n", 1), compress(strings.Repeat("x", 1<<20), 200), compress("\n2026-03-01,1\n", 1))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	out, _ := dryCreate(t, bomb, Options{})
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 64<<20 || !strings.Contains(out, "Would import 1 row") {
		t.Errorf("allocated %d MiB: %s", allocated>>20, out)
	}
}

func TestTaosQuotes(t *testing.T) {
	fields, _, err := parseRecord([]byte("'it's, \"\"a\"\"\nb','',NULL,\"c\"\"\",'d'\r\n"), ',', Taos)
	want := []Field{{Text: "it's, \"\"a\"\"\nb", quoted: true}, {quoted: true}, {Text: "NULL"}, {Text: `c"`, quoted: true}, {Text: "d", quoted: true}}
	if err != nil || !slices.Equal(fields, want) {
		t.Errorf("got %+v and %v", fields, err)
	}
}

// The records of line protocol cover the input, and a valid one is a single point.
func FuzzLines(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 1000
	f.Add("m,a=b s=\"x\ny\",v=1i 1796112000000\n# \"\nm s=\"open 1\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		c := lineCodec{&importer{times: testTimes("ms", time.UTC)}}
		r := newReader(strings.NewReader(text), comma, LineProtocol)
		r.each(func(rec record) (bool, error) {
			if row := (&row{record: rec}); rec.fault == nil && !c.skips(rec) && c.convert(row) == nil {
				if _, n, err := splitLine([]byte(row.values + "m v=\"\" 1\n")); err != nil || n != len(row.values) {
					t.Errorf("%q ends after %d bytes: %v", row.values, n, err)
				}
			}
			return true, nil
		})
		if r.offset != int64(len(text)) {
			t.Errorf("consumed %d of %d bytes", r.offset, len(text))
		}
	})
}

func FuzzRejectedLines(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("a\"\n12,b")
	f.Fuzz(func(t *testing.T, text string) {
		var file []byte
		for _, line := range []string{"line", "7", "9"} {
			file = comma.AppendRecord(file, []Field{{Text: line}, {Text: text}})
		}
		in := bufio.NewReader(bytes.NewReader(file))
		for _, want := range []int64{0, 7, 9, math.MaxInt64} {
			if got, err := parseRejectedLine(in); got != want || err != nil {
				t.Fatalf("got %d and %v, want %d", got, err, want)
			}
		}
	})
}

// The count of duplicates is exact for rows in any order, in any number of runs.
func FuzzDuplicates(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 1000
	for _, lines := range []uint8{0, 6, 7, 14, 200} {
		f.Add(uint64(1), lines)
	}
	f.Fuzz(func(t *testing.T, seed uint64, lines uint8) {
		s := summary{keys: keySorter{rejects: filepath.Join(t.TempDir(), "f"), runKeys: 7}}
		defer s.keys.close()
		random := rand.New(rand.NewPCG(seed, 0))
		distinct := map[string]bool{}
		for i := range int64(lines) {
			r := &row{record: record{line: i + 1}, table: fmt.Sprint(random.IntN(3)), time: random.Int64N(60) - 30}
			distinct[fmt.Sprint(r.table, " ", r.time)] = true
			s.add(r)
		}
		if got, _, err := s.conflicts(); err != nil || int(got.count) != int(lines)-len(distinct) {
			t.Errorf("got %+v and %v, want %d", got, err, int(lines)-len(distinct))
		}
	})
}

func TestEncodings(t *testing.T) {
	const start = "ts,v\r\n2026-03-01,"
	utf16 := func(order unicode.Endianness, mark unicode.BOMPolicy) string {
		text, _ := unicode.UTF16(order, mark).NewEncoder().String(start + "Köln𝄞\r\n")
		return text
	}
	little := utf16(unicode.LittleEndian, unicode.UseBOM)
	for _, c := range []struct{ file, encoding, want string }{
		{little, "", "Köln𝄞"},
		{string(compress(little, 1)), "", "Köln𝄞"},
		{utf16(unicode.BigEndian, unicode.UseBOM), "latin1", "Köln𝄞"},
		{utf16(unicode.LittleEndian, unicode.IgnoreBOM), "utf-16le", "Köln𝄞"},
		{utf16(unicode.LittleEndian, unicode.IgnoreBOM), "", "--encoding"},
		{ByteOrderMark + start + "Köln", "latin1", "Köln"},
		{start + "K\xf6ln\x80", "Windows-1252", "Köln€"},
		{start + "K\x94ln", "cp850", "Köln"},
		{start + "\x93\x8c\x8b\x9e", "shift_jis", "東京"},
		{start + "a\x93", "shift_jis", "1 line with invalid characters"},
		{start + "K\xf6ln", "utf-8", "--encoding"},
		{start, "utf-7", "not supported"},
	} {
		if got := fmt.Sprint(dryCreate(t, []byte(c.file), Options{Encoding: c.encoding})); !strings.Contains(got, c.want) {
			t.Errorf("%q as %q: got %s\nwant %s", c.file, c.encoding, got, c.want)
		}
	}
	if m, err := newTestImporter(t, []byte(little), Options{}); err != nil || m.in.endsMidLine {
		t.Errorf("the final line feed of UTF-16 was not found: %v", err)
	}
}

// convertLocal converts lines of the form "time,device,value" for a new super table.
func convertLocal(t *testing.T, zone *time.Location, lines []string) (rows []*row) {
	file := "ts,device,v\n2020-01-01,other,0\n" + strings.Join(lines, "\n")
	m, err := newTestImporter(t, []byte(file), Options{Zone: zone, Tags: []string{"device"}, DryRun: true})
	c := &csvCodec{importer: m}
	m.codec = c
	if err := cmp.Or(err, c.createTable(t.Context())); err != nil {
		t.Fatal(err)
	}
	m.eachRecord(t.Context(), func(rec record) (bool, error) {
		rows = append(rows, m.newRow(rec))
		return true, nil
	})
	return rows[1:]
}

func TestOrderOfRepeatedHour(t *testing.T) {
	berlin, _ := ParseZone("Europe/Berlin")
	for local, want := range map[string]string{ // in UTC; ? is rejected
		"02:00 02:30 02:00 02:30":             "00:00 00:30 01:00 01:30",
		"02:40 02:10 03:00":                   "00:40 01:10 02:00",
		"01:00 02:00 02:00 03:00":             "23:00 00:00 01:00 02:00",
		"03:00 02:00 02:00 01:00":             "02:00 01:00 00:00 23:00",
		"01:30 02:10 02:10 02:40 02:10":       "23:30 00:10 00:10 00:40 01:10",
		"01:47 02:13 02:13 03:05":             "23:47 ? ? 02:05",
		"02:10 02:40":                         "? ?",
		"01:30 02:10 02:40 03:00":             "23:30 ? ? 02:00",
		"01:30 02:00 02:00 02:30 02:30 03:00": "23:30 ? ? ? ? 02:00",
		"01:30 02:40 02:10 02:50 02:20":       "23:30 ? ? ? ?",
		"01:30 02:10 03:00 02:20":             "23:30 ? 02:00 ?",
	} {
		var lines, got []string
		for clock := range strings.FieldsSeq(local) {
			lines = append(lines, "2026-10-25 "+clock+",a,1")
		}
		for _, r := range convertLocal(t, berlin, lines) {
			text := "?"
			if r.fault == nil {
				text = time.UnixMilli(r.time).UTC().Format("15:04")
			}
			got = append(got, text)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %s, want %s", local, got, want)
		}
	}
}

// Two devices log through four clock changes. Their lines alternate, and those of one descend.
func TestClockChangesOfOtherZones(t *testing.T) {
	for _, name := range []string{"America/New_York", "America/Santiago", "Europe/Dublin", "Australia/Lord_Howe", "Antarctica/Troll"} {
		zone, err := ParseZone(name)
		if err != nil {
			t.Fatal(err)
		}
		var lines []string
		change := time.Date(2024, 1, 1, 0, 0, 0, 0, zone)
		for range 4 {
			_, change = change.ZoneBounds()
			for d := -5 * time.Hour; d < 5*time.Hour; d += 10 * time.Minute {
				for device, at := range []time.Time{change.Add(d), change.Add(-d)} {
					lines = append(lines, fmt.Sprintf("%s,%d,%d", at.Format(time.DateTime), device, at.UnixMilli()))
				}
			}
		}
		for _, r := range convertLocal(t, zone, lines) {
			if !strings.HasPrefix(r.values, "("+r.fields[2].Text+",") {
				t.Fatalf("%s: %q became %q: %v", name, r.text, r.values, r.fault)
			}
		}
	}
}
