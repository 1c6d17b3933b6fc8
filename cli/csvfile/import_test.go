package csvfile

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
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

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// newTestImporter returns an importer without a client, for a database in milliseconds. It reads content, and then o.Paths.
func newTestImporter(t *testing.T, content []byte, o Options) (*importer, error) {
	path := writeFile(t, "f", string(content))
	m := &importer{Job: Job{Table: sql.TableName{Database: "d", Name: "t"}, Log: io.Discard}, Options: o}
	m.db = database{precision: col.Millisecond, zone: time.UTC, now: time.Date(2026, 12, 30, 0, 0, 0, 0, time.UTC)}
	m.setZone(detect.StatedZone{})
	m.Paths, m.Rejects = append([]string{path}, o.Paths...), path+".rejected"
	t.Cleanup(func() { m.summary.keys.close() })
	var err error
	if m.in, err = openInput(t.Context(), m.Options, convert.Format{}); err == nil {
		t.Cleanup(m.in.close)
	}
	return m, err
}

// writeFile returns the path of a new file.
func writeFile(t *testing.T, name, content string) string {
	path := filepath.Join(t.TempDir(), name)
	vtest.Must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// dryCreate returns the output of --create --dry-run, followed by its error.
func dryCreate(t *testing.T, content []byte, o Options) (string, error) {
	o.Create, o.DryRun = true, true
	m, err := newTestImporter(t, content, o)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	m.Log = &out
	if err = newCSVCodec(m).createTable(t.Context()); err == nil {
		err = m.dryRun(t.Context(), false)
	}
	return fmt.Sprint(out.String(), err), err
}

func TestInfer(t *testing.T) {
	const day = "2026-03-01"
	column := func(values ...string) string {
		var file strings.Builder
		file.WriteString("ts,v")
		for i, value := range values {
			fmt.Fprintf(&file, "\n%s %s,%s", day, time.Unix(int64(i), 0).UTC().Format(time.TimeOnly), value)
		}
		return file.String()
	}
	bySignal := Options{Tags: []string{"signal"}}
	signals := func(flow string, states ...string) string {
		file := "ts,signal,v\n" + day + ",FT01," + flow
		for i, state := range states {
			file += fmt.Sprintf("\n%s 0%d:00,P1,%s", day, i, state)
		}
		return file
	}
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
		{file: column("NaN", "NaN", "1.5"), want: `Assuming no value in 2 cells such as "NaN" in line 2.`},
		{file: column("inf", "1.5"), want: "use --null 'inf'"},
		{file: column("+ 9.5", "- 1.5"), want: " -1.5\n"},
		{file: column("+020", "-005"), want: " -5\n"},
		{file: column("020", "-005"), want: " 20\n"},
		{file: column("020", "019.5"), want: " 20\n"},
		{file: column("Bad Input", "I/O Timeout", "Bad Input", "9"), want: "use --null 'Bad Input' --null 'I/O Timeout'"},
		{file: column("E01", "E02", "E01", "9.5"), want: "among numbers"},
		{file: column("Auto", "Hand", "Auto", "0"), options: Options{Text: []string{"V"}}, want: "Would import 4 rows"},
		{file: column(append(strings.Fields("a b c d e f g h"), "1.5")...), want: "Would import 9 rows"},
		{file: column("NA", "1.5"), options: Options{Nulls: []string{"NA"}}, want: "v DOUBLE"},
		{file: column("1", `"1,5"`), want: "Assuming decimal commas"},
		{file: column("1", `"1,315"`), want: "--decimal-comma if it has three decimals, or --decimal-comma=false if it is 1315"},
		{file: column("1", `"1,315"`), options: Options{DecimalGiven: true}, want: " 1315\n"},
		{file: column(append(slices.Repeat([]string{`"1,315"`}, 3000), "2.5")...), want: " 1315\n"},
		{file: column(append(slices.Repeat([]string{`"1,315"`}, 3000), `"2,5"`)...), want: " 1.315\n"},
		{file: column("1.315", "1.316", `"2,5"`), want: "may be two numbers"},
		{file: column("1.5", `"2,5"`), want: `line 2 has "1.5", but line 3 has "2,5"`},
		{file: column("1.5", "1.5", `"2,5"`), want: "another decimal separator"},
		{file: "ts;v\n" + day + ";1.315", want: "may be two numbers"},
		{file: "ts\tv\n14.03.2026\t1.315\n15.03.2026\t987", want: "may be two numbers"},
		{file: "ts\tv\n" + day + "\t1.315", want: " 1.315\n"},
		{file: "ts,v,firmware\n" + day + ",1.315,1.200.300", want: "may be two numbers"},
		{file: "ts,v,total\n" + day + `,1.315,"1.200,5"`, want: " 1315 "},
		{file: column("1.315", "1.200.300"), want: " 1315\n"},
		{file: ",flow\n" + day + ",1\n,level\n2026-03-02,4", want: "line 3 seems to be a header"},
		{file: ",111,222\n" + day + ",1,2\n,333,444\n2026-03-02,4,3", want: "line 3 seems to be a header"},
		{file: ",flow\n" + day + ",1\n,2\n2026-03-02,4", want: "Would import 2 rows"},
		{file: signals("9.5", "Läuft", "Steht"), options: bySignal, want: `line 3 has "Läuft", which would make text of the numbers`},
		{file: signals("100", "Run", "Idle", "Fault"), options: bySignal, want: "with --true"},
		{file: signals("E1", "E2", "E3", "404"), options: bySignal, want: "v VARCHAR(16)"},
		{file: "ts,FT01,P1,P2\n" + day + ",9.5,Run,Fault", options: Options{ColumnsAs: "signal"}, want: "with --true"},
		{file: column("192.168.100.200"), want: "v VARCHAR(16)"},
		{file: column("NaN", "NaN"), want: "use --null 'NaN'"},
		{file: column("NaN", "n/a", "-", "1"), want: "no value in 3 cells"},
		{file: column("9 kWh", "10 kWh"), want: "without units"},
		{file: column("9%", "10%"), want: "without units"},
		{file: column("$9.50", "−3", "21.5°C"), want: "without units"},
		{file: column("−2.25", "−3"), want: " -2.25\n"},
		{file: column("2", "１．５"), want: "with plain numbers"},
		{file: column("45 %RH"), want: "without units"},
		{file: column("12° C"), want: "without units"},
		{file: column("5 €/kWh"), want: "without units"},
		{file: column("12\u2009kWh"), want: "without units"},
		{file: column(".5 bar"), want: "without units"},
		{file: column("EUR 12.50"), want: "without units"},
		{file: column("<0.5"), want: "without units"},
		{file: column("12 W/m^2", "13 W/m^2"), want: "without units"},
		{file: column("1450 1/min", "980 1/min"), want: "without units"},
		{file: column("12.5 (E)", "13.5 (E)"), want: "without units"},
		{file: column("1\u2009234.5"), want: " 1234.5\n"},
		{file: column("<NA>", "—", "-1.#IND"), want: "use --null '<NA>' --null '—' --null '-1.#IND'"},
		{file: column("PLC 1", "PLC 2"), want: "Would import"},
		{file: column("1.2.3", "1.3.3"), want: "Would import"},
		{file: column("230V"), want: "without units"},
		{file: column("9A", "NaN", "0", "10A"), want: "without units"},
		{file: column("9 litres per min", "10 litres per min"), want: "without units"},
		{file: column("12A", "12A"), want: "Would import"},
		{file: column("12A", "13A", "12B"), want: "Would import"},
		{file: column(` "a, b" `), want: " a, b\n"},
		{file: column(` "a" b`), want: ` "a" b`},
		{file: column("12A", "12B"), want: "v VARCHAR(16))"},
		{file: column("false", "true", "0"), want: "v BOOL"},
		{file: column("false", "2"), want: "with --true"},
		{file: column("off", "2"), options: Options{False: []string{"OFF"}}, want: "v DOUBLE"},
		{file: column("Running", "Stopped"), options: Options{True: []string{"Running"}, False: []string{"Stopped"}}, want: "v BOOL"},
		{file: column("1", `"1,234.5"`), want: " 1234.5\n"},
		{file: column("1", "-5 bar"), want: "without units"},
		{file: column("K\xf6ln"), want: "line 2 is not in UTF-8"},
		{file: "ts,v\ns,m/s\n" + day + ",1", want: "v DOUBLE"},
		{file: ",Flow (m³/h),T,t,TS ,\n" + day + ",1,1,1,1,1", options: Options{TimeColumns: []string{"column1"}},
			want: "(ts TIMESTAMP, flow_m3_h DOUBLE, `T` DOUBLE, t DOUBLE, ts_2 DOUBLE, column6 DOUBLE)"},
		{file: "ts," + strings.Repeat("Line ", 30) + "Temp\n" + day + ",1", want: "line_temp DOUBLE"},
		{file: "ts,Line2.Temp,Line2.Temp,Temp. (C)\n" + day + ",1,2,3", want: "`Line2.Temp` DOUBLE, line2_temp DOUBLE, temp_c DOUBLE"},
		{file: "ts,T,t\n" + day + ",,1", want: "(ts TIMESTAMP, t DOUBLE)"},
		{file: "Day,Clock,v\n" + day + ",08:00,1", want: "2026-03-01T08:00:00Z"},
		{file: "Start,End,v\n" + day + " 08:00," + day + " 08:15,1", want: "--time-column start or --time-column end"},
		{file: "Start,End,v\n14.03.2026 08:00,14.03.2026 08:15,1", options: Options{TimeColumns: []string{"start"}}, want: "`end` TIMESTAMP"},
		{file: "Date,Clock,End,v\n" + day + " 00:00,08:00," + day + " 09:00,1", want: "--time-column date or --time-column end"},
		{file: "Date,Time,v\n" + day + " 00:00,08:00,1", want: "use --time-column date if it has the whole time"},
		{file: "ts,v\n14 Sept 2026,1", want: "2026-09-14T00:00:00Z"},
		{file: "ts,v\n\"Sat, 14 Mar 2026 08:00:00 GMT\",1", want: "2026-03-14T08:00:00Z"},
		{file: "ts,v\n2026. 03. 14. 08:00,1", want: "2026-03-14T08:00:00Z"},
		{file: "ts,v\n14.03.2026 - 08:00,1", want: "2026-03-14T08:00:00Z"},
		{file: "ts,v\n14.03.2026\u00a008:00,1", want: "2026-03-14T08:00:00Z"},
		{file: "ts,v\n14.03.2026 08:00-08:15,1", want: "seems to be a period"},
		{file: "ts,v\n" + day + " 06:00-14:00,1", want: "seems to be a period"},
		{file: "ts,v\n" + day + " 08:00-09:00,1\n" + day + " 09:00-10:00,1", want: "line 2 has \"2026-03-01 08:00-09:00\", which seems to be a period"},
		{file: "ts,v\n" + day + " 08:00-08:15,1", options: Options{TimeFormat: "%Y-%m-%d %H:%M%z"}, want: "T16:15:00Z"},
		{file: "ts,v\n" + day + " 04:00-05:00,1", want: "T09:00:00Z"},
		{file: "ts,v\n" + day + " 04:00-05:00,1\n" + day + " 04:00-03:30,1", want: "Would import 2 rows"},
		{file: "ts,A+ (kWh),v\n" + day + ",1,2", options: Options{SkipColumns: []string{"a_kwh"}}, want: "(ts TIMESTAMP, v DOUBLE)"},
		{file: "ts,A+,A-\n" + day + ",1,2", options: Options{SkipColumns: []string{"a"}}, want: `has no column "a"`},
		{file: ",P1,P2\nTime,Flow,Flow\n" + day + ",1,2", want: "name the columns with --header and --skip-lines 2"},
		{file: ",P1,P2\nTime,Flow,Flow\n" + day + ",1,2", options: Options{SkipLines: 1}, want: "flow_2 DOUBLE"},
		{file: "Hall 2,,\nTime,Flow,Flow\n" + day + ",1,2", want: "flow_2 DOUBLE"},
		{file: "Time,1.8.0,2.8.0\n" + day + ",1,2\nZeit,2.8.0,1.8.0\n2026-03-02,2,1", want: "line 3 seems to be a header"},
		{file: "ts,1,2\n" + day + ",1,2\nTotal,1,2\n2026-03-02,2,1", want: "1 line would be rejected"},
		{file: "sep=;\n" + day + ";1", options: Options{Header: "ts,v"}, want: "UTC. For another zone, use --timezone.\n<nil>"},
		{file: "ts,note,v\n" + day + ",a\rb,1\n2026-03-02,c,2\r2026-03-03,d,3\n", want: "Would import 3 rows"},
		{file: "ts,note\r\n" + day + ",a\rb\r\n", want: " a·b\n"},
		{file: "ts,note\n" + day + ",a\r\r\n", want: " a\n"},
		{file: "tbname,ts,d,v\nt," + day + ", p1,1", options: Options{Tags: []string{"d"}}, want: "are removed in 1 line"},
		{file: "ts,due\n" + day + ",14.03.2026", want: "due VARCHAR"},
		{file: "ts,v\n03/04/2026,1\n04/04/2026,1", want: "'%d/%m/%Y' (3 April 2026) or '%m/%d/%Y' (4 March 2026)"},
		{file: "ts,v\n" + strings.Repeat("03/04/2026,1\n", 3000) + "03/13/2026,1", want: "from 2026-03-04T"},
		{file: "ts,v\n13/04/2026,1\n04/13/2026,1", want: "line 2 has the day first"},
		{file: "ts,v\n03/04/2026,1\n14.03.2026,1", want: "whether the day or the month"},
		{file: "Meter,A12\nWhen,kWh\n" + day + ",1", want: "--skip-lines 0 or --skip-lines 1"},
		{file: "Meter,A12\n\nWhen,kWh\n" + day + ",1", want: "kwh DOUBLE"},
		{file: strings.Repeat("# note\n", 3000) + "Time,1.8.0,2.8.0\n" + day + ",1,2", want: "`2_8_0` DOUBLE"},
		{file: "ts,a,b\n" + day + ",1,5,\n2026-03-02,1,\n2026-03-03,1,2", want: "line 2: found 4 fields"},
		{file: "ts,a,b\n" + day + ",1,2\nts,b,c\n2026-03-02,2,3", want: "line 3 seems to be a header"},
		{file: "ts,a,b\n" + day + ",1,2\nts,b\n2026-03-02,2", want: "line 3 seems to be a header"},
		{file: "ts,a,b\n" + day + ",1,2\nts,b\nmean,2", want: "2 lines would be rejected"},
		{file: "Hall 2\nts," + strings.Repeat("x", 200) + "a," + strings.Repeat("x", 200) + "b\n" + day + ",1,2", want: "--skip-lines 2"},
		{file: "ts,a,b\n" + day + ",1,2\nWhen,x,y\n2026-03-02,2,3", want: "line 3 seems to be a header"},
		{file: "ts,a,b\n" + day + ",1,2ts,b,a\n2026-03-02,2,3", want: "line 2 seems to be a header"},
		{file: "ts,v\n" + day + ",1\nERROR,timeout\n2026-03-02,2\nTotal,3", want: "2 lines would be rejected"},
		{file: day + ",1\n" + day + ",2", want: "supply one with --header"},
		{file: "ts;v\n" + day + ";1", want: "Assuming the delimiter ';'"},
		{file: "\"ts\";\"v\"\r\n" + day + ";1", want: "Assuming the delimiter ';'"},
		{file: "\"ts\"\t\"a;b\"\n" + day + "\t1", want: "Assuming the delimiter 'tab'"},
		{file: "\"ts\"|\"v\"\n", want: "Assuming the delimiter '|'"},
		{file: "ts;\"Flow, total\"\n" + day + ";1", want: "Assuming the delimiter ';'"},
		{file: "ts,a;b;c\nunits\n" + day + ",1", want: "a_b_c DOUBLE"},
		{file: "sep=;\nts;v\n" + day + ";1", want: "Would import 1 row"},
		{file: "ts,v\r" + day + ",1\r", want: "Would import 1 row"},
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
	f.Add("a", "1\n2026-03-01 08:00-08:15,2", "5 bar\n14 Mar 2026 8:00 PM,3")
	f.Add("TS,ts", "true,2026-03-01", `"",07`)
	f.Fuzz(func(t *testing.T, names, first, second string) {
		file := fmt.Sprintf("ts,%s\n2026-03-01,%s\n2026-03-02,%s", names, first, second)
		out, _ := dryCreate(t, []byte(file), Options{Syntax: scan.Taos})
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

// The records of line protocol cover the input, and a valid one is a single point.
func FuzzLines(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 1000
	f.Add("m,a=b s=\"x\ny\",v=1i 1796112000000\n# \"\nm s=\"open 1\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		c := lineCodec{importer: &importer{times: testTimes("ms", time.UTC), sending: true}, contexts: map[string]string{}}
		r := scan.NewReader(strings.NewReader(text), ',', scan.LineProtocol)
		for rec, err := r.Next(); err == nil; rec, err = r.Next() {
			if rows, _ := c.convert(rec, nil); len(rows) == 1 && rows[0].fault == nil {
				values := string(rows[0].values)
				if _, n, err := scan.SplitLine(nil, values+"m v=\"\" 1\n"); err != nil || n != len(values) {
					t.Errorf("%q ends after %d bytes: %v", values, n, err)
				}
			}
		}
		if r.Offset != int64(len(text)) {
			t.Errorf("consumed %d of %d bytes", r.Offset, len(text))
		}
	})
}

func FuzzRejectedLines(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("a\"\n12,b")
	f.Fuzz(func(t *testing.T, text string) {
		w := csvformat.Writer{Delimiter: ','}
		for _, line := range []string{"line", "7", "9"} {
			w.Plain(line)
			w.Text(text)
			w.EndRecord()
		}
		in := bufio.NewReader(bytes.NewReader(w.Bytes))
		for _, want := range []int64{0, 7, 9, math.MaxInt64} {
			if got, err := parseRejectedLine(in, false); got != want || err != nil {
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
			r := &row{line: scan.Line{Number: i + 1}, table: random.Uint64N(4) * (math.MaxUint64 / 5), time: random.Int64N(60) - 30}
			distinct[fmt.Sprint(r.table, " ", r.time)] = true
			s.add(r)
		}
		if err := s.findDuplicates(); err != nil || int(s.duplicates.count) != int(lines)-len(distinct) {
			t.Errorf("got %+v and %v, want %d", s.duplicates, err, int(lines)-len(distinct))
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
		{scan.ByteOrderMark + start + "Köln", "latin1", "Köln"},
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
	if m, err := newTestImporter(t, []byte(little), Options{}); err != nil || m.in.files[0].endsMidLine {
		t.Errorf("the final line feed of UTF-16 was not found: %v", err)
	}
}

// convertAll returns the rows that an import with --create would send or reject.
func convertAll(t *testing.T, content []byte, o Options) (rows []row, _ error) {
	o.Create, o.DryRun = true, true
	m, err := newTestImporter(t, content, o)
	if err != nil {
		return nil, err
	}
	if err := newCSVCodec(m).createTable(t.Context()); err != nil {
		return nil, err
	}
	m.sending = true
	err = m.survey(t.Context(), allLines, func(r *row) (bool, error) {
		rows = append(rows, *r)
		return r.fault != nil, nil
	})
	return rows, err
}

// convertLocal converts lines of the form "time,device,value" for a new super table.
func convertLocal(t *testing.T, zone *time.Location, lines []string) []row {
	file := "ts,device,v\n2020-01-01,other,0\n" + strings.Join(lines, "\n")
	rows, err := convertAll(t, []byte(file), Options{Zone: zone, Tags: []string{"device"}})
	if err != nil {
		t.Fatal(err)
	}
	return rows[1:]
}

func TestOrderOfRepeatedHour(t *testing.T) {
	berlin, _ := convert.ParseZone("Europe/Berlin")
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
		zone, err := convert.ParseZone(name)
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
			if string(r.values) != fmt.Sprintf("(%[1]s,%[1]s)", strings.TrimSpace(strings.Split(r.text, ",")[2])) {
				t.Fatalf("%s: %q became %q: %v", name, r.text, r.values, r.fault)
			}
		}
	}
}

func TestClockAdviceNamesTheOffsetsOfTheZone(t *testing.T) {
	chicago, _ := convert.ParseZone("America/Chicago")
	rows := convertLocal(t, chicago, []string{"2026-03-08 02:30,a,", "2026-11-01 01:30,a,1"})
	for i, want := range []string{"such as --timezone -06:00", "--timezone -05:00 for the first time, or --timezone -06:00 for"} {
		if !strings.Contains(fmt.Sprint(rows[i].fault), want) {
			t.Errorf("got %v, want %s", rows[i].fault, want)
		}
	}
}

// Each header finds the same column in any order and in any company, or the import is refused.
func TestBind(t *testing.T) {
	for _, c := range []struct{ table, header, want string }{ // a new column ends in *
		{"", "A+ (kWh),A- (kWh),T-1,Temp - Inlet", "a_plus_kwh* a_minus_kwh* t_1* temp_inlet*"},
		{"a_plus_kwh,a_minus_kwh", "A- (kWh)", "a_minus_kwh"},
		{"a_plus_kwh", "A- (kWh)", "a_minus_kwh*"},
		{"a_kwh,a_minus_kwh", "A+ (kWh)", "a_plus_kwh*"},
		{"a_kwh", "A+ (kWh)", "a_kwh"},
		{"a_kwh", "A- (kWh),A+ (kWh)", "refused"},
		{"a_kwh,a_kwh_2", "A- (kWh)", "refused"},
		{"a_kwh,a_kwh_2", "A+ (kWh),A- (kWh)", "refused"},
		{"a_kwh,a_kwh_2", "a_kwh_2,a_kwh", "a_kwh_2 a_kwh"},
		{"", "Cost ($),Cost (€),Level (%)", "cost_dollar* cost_euro* level*"},
		{"cost_dollar", "Cost (€)", "cost_euro*"},
		{"cost_u20b9", "Cost (₩)", "cost_u20a9*"},
		{"cost", "Cost (€)", "cost"},
		{"t_c", "T (℉)", "t_f*"},
		{"p_milli_w", "P (MW)", "p_mw*"},
		{"p_milli_w,p_mw", "P (MW),P (mW),I (mA)", "p_mw p_milli_w i_ma*"},
		{"p_mw", "P (mW)", "refused"},
		{"P (mW)", "P (MW)", "p_mw*"},
		{"Cost ($),Cost (€)", "Cost (€)", "Cost (€)"},
		{"cost,cost_2", "Cost (€)", "refused"},
		{"level,level_2", "Level (%) 2,Level (%)", "level_2 level"},
		{"P (mW),P (MW)", "P (MW)", "P (MW)"},
		{"P (mW)", "P (MW),P (mW)", "p_mw* P (mW)"},
		{"v,v_2", "v,v", "v v_2"},
		{"line2_temp", "Line2.Temp", "line2_temp"},
		{"", "%,€,", "column1* euro* column3*"},
		{"%,€", "€", "€"},
		{"column1,column2", "€,%", "refused"},
		{"column1,v", "#,v", "column1 v"},
		{"", "A– (kWh),Energy ↑,I≥,Temp – Inlet", "a_minus_kwh* energy_up* i_ge* temp_inlet*"},
		{"energy_up", "Energy ↓", "energy_down*"},
	} {
		columns := []col.Column{{Name: "ts"}}
		for _, name := range strings.FieldsFunc(c.table, func(r rune) bool { return r == ',' }) {
			columns = append(columns, col.Column{Name: name})
		}
		h, _ := detect.NewHeader(detect.Layout{Header: detect.ParseHeaderFlag(c.header, ',')}, detect.Flags{}, &convert.CellReader{})
		bindings, err := (&fieldList{Header: h, firstTarget: h.Width}).bind(newSchema(columns, nil))
		var got []string
		for _, b := range bindings {
			got = append(got, b.Name+strings.Repeat("*", count(b.isNew)))
		}
		if err != nil {
			got = []string{"refused"}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s into %s: got %q and %v, want %s", c.header, c.table, got, err, c.want)
		}
	}
}

// London agrees with UTC only in winter. Each time of a line counts, not only that of its row.
func TestClusterZoneMakesTimesAmbiguous(t *testing.T) {
	london, _ := convert.ParseZone("Europe/London")
	for line, isRefused := range map[string]bool{
		"2026-01-01 08:00,2026-01-02 08:00":  false,
		"2026-07-01 08:00,2026-01-02 08:00":  true,
		"2026-01-01 08:00,2026-07-02 08:00":  true,
		"2026-07-01 08:00Z,2026-01-02 08:00": false,
	} {
		m, err := newTestImporter(t, []byte("ts,due\n"+line), Options{Create: true, DryRun: true})
		if err == nil {
			m.db.zone = london
			err = newCSVCodec(m).createTable(t.Context())
		}
		if strings.Contains(fmt.Sprint(err), "--timezone Europe/London") != isRefused {
			t.Errorf("%s: got %v", line, err)
		}
	}
}

func TestLineProtocolWithoutMarkNeedsEncoding(t *testing.T) {
	for _, first := range []string{"", "\n", "# comment\n"} {
		file, _ := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().String(first + "m v=1 1772352000000\n")
		m, err := newTestImporter(t, []byte(file), Options{Syntax: scan.LineProtocol})
		if err == nil {
			m.codec = &lineCodec{importer: m}
			err = m.survey(t.Context(), allLines, nil)
		}
		if !strings.Contains(fmt.Sprint(err), "--encoding") {
			t.Errorf("after %q: got %v", first, err)
		}
	}
}

// A value in the skipped hour shows that the zone is wrong for all lines of the summer.
func TestSkippedHourRefusesTheFile(t *testing.T) {
	berlin, _ := convert.ParseZone("Europe/Berlin")
	const refusal = "line 3: ts: the time zone skips this time: if the source ignores daylight saving time"
	for _, c := range []struct {
		skipped string
		options Options
		refused bool
	}{
		{"a,2", Options{Tags: []string{"pump"}}, true},
		{"a,", Options{Tags: []string{"pump"}}, false}, // as meter portals fill that hour
		{"a,2", Options{Tags: []string{"pump"}, ColumnsAs: "signal"}, true},
		{"a,", Options{Tags: []string{"pump"}, ColumnsAs: "signal"}, false},
	} {
		c.options.Zone = berlin
		file := "ts,pump,v\n2026-03-29 01:30,a,1\n2026-03-29 02:30," + c.skipped + "\n2026-03-29 03:30,a,3\n"
		out, err := dryCreate(t, []byte(file), c.options)
		if refused := !errors.Is(err, ErrRejected); refused != c.refused || !strings.Contains(out, refusal) {
			t.Errorf("%+v: got %s", c, out)
		}
	}
}
