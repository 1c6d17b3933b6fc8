package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// importFile writes content to a file, and returns its path.
func importFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "in")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func gzipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

// An import stores each line at its time, or says that it has not.
func TestImportDoesNotMisread(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	const both = "[[2026-12-01T08:00:00.000Z] [2026-12-01T09:00:00.000Z]]"
	for table, test := range map[string]struct{ lines, format string }{
		"compact_times": {"20261201080000,p1,1.5\n20261201090000,p1,1.5\n", "%Y%m%d%H%M%S"},
		"three_pumps":   {lines: "2026-12-01 09:00,p1,1\n2026-12-01 08:00,p1,1\n2026-12-01 09:00,p2,1\n2026-12-01 09:00,p3,1\n"},
	} {
		t.Run(table, func(t *testing.T) {
			programs.Query(t, c, "CREATE TABLE d."+table+" (ts TIMESTAMP, pump VARCHAR(8), flow DOUBLE)")
			file := importFile(t, "ts,pump,flow\n"+test.lines)
			want := "Imported 2 rows into d." + table + ", from 2026-12-01T08:00:00Z to 2026-12-01T09:00:00Z.\n"
			refusal := "needs --time-format '" + test.format + "'"
			if test.format == "" {
				refusal = "--create --tags pump"
			}
			expectExit(t, 1, refusal, csvArgs("import", h.HTTP, "d."+table, file))
			checkData(t, c, "SELECT ts FROM d."+table, "[]")
			if test.format == "" {
				return
			}
			expectExit(t, 0, want, csvArgs("import", h.HTTP, "d."+table, "--timezone", "UTC", "--time-format", test.format, file))
			checkData(t, c, "SELECT ts FROM d."+table, both)
		})
	}
}

func TestImportWithWrongUnit(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	programs.Query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	file := importFile(t, "ts,v\n1796112000,1\n")
	expectExit(t, 1, "use --time-format 's'", csvArgs("import", h.HTTP, "d.t", "--time-format", "ms", file))
	checkData(t, c, "SELECT ts FROM d.t", "[]")
	expectExit(t, 0, "Imported 1 row", csvArgs("import", h.HTTP, "d.t", "--time-format", "ms", "--allow-unlikely-times", file))
	checkData(t, c, "SELECT ts FROM d.t", "[[1970-01-21T18:55:12.000Z]]")
}

func TestImportForeignFiles(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	run := func(code int, text, table, content string, flags ...string) {
		t.Helper()
		expectExit(t, code, text, csvArgs("import", h.HTTP, "d."+table, append(flags, importFile(t, content))...))
	}

	excel := "\ufeffsep=;\r\nDate;Time;Pump;Flow (m³/h);Row\r\n" +
		"25.10.2026;03:00;a;1;1\r\n25.10.2026;01:00;a;-999,0;2\r\n25.10.2026;01:00;b;0;3\r\n25.10.2026;02:30;b;2;4\r\n26.10.2026;01:00;b;2,5;5\r\n"
	flags := []string{
		"--skip-lines", "1", "--delimiter", ";", "--decimal-comma", "--null", "-999,0", "--null", "NA", "--skip-columns", "Row",
		"--time-column", "Date,Time", "--time-format", "%d.%m.%Y %H:%M", "--timezone", "Europe/Berlin",
	}
	create := append([]string{"--create", "--tags", "Pump"}, flags...)
	run(4, "(ts TIMESTAMP, flow_m3_h DOUBLE) TAGS (pump VARCHAR(16));", "excel", excel, append(create, "--dry-run")...)
	checkData(t, c, "SHOW d.STABLES", "[]")
	run(4, "Imported 4 rows", "excel", gzipped(excel), create...)
	run(4, "Imported 4 rows", "excel", excel, flags...)
	checkData(t, c, "SELECT pump, ts, flow_m3_h FROM d.excel ORDER BY pump, ts",
		"[[a 2026-10-24T23:00:00.000Z <nil>] [a 2026-10-25T02:00:00.000Z 1] [b 2026-10-24T23:00:00.000Z 0] [b 2026-10-26T00:00:00.000Z 2.5]]")

	const plain = "time,pump,v\n2026-12-01 08:00:00.0001,a,1\n"
	run(1, "--create", "plain", plain)
	run(1, "truncated or damaged", "plain", gzipped(plain)[:30], "--create")
	run(1, "--null 'Bad'", "plain", plain+"2026-12-02,a,Bad\n", "--create")
	run(0, "1 line with a time that is truncated", "plain", plain, "--create")
	run(1, "import into a new table", "plain", plain, "--create", "--tags", "pump")
	run(0, "are read as UTC", "plain", "2026-12-02,2\n", "--header", "ts,v")
	run(1, "older than KEEP", "plain", "ts,v\n1900-01-01,1\n")
	run(1, "appears twice", "plain", "ts,v,v\n2026-12-02,1,2\n")
	if _, _, out := runPiped(t, "ts,v\n2026-12-02,2", csvArgs("import", h.HTTP, "d.plain", "--rejects", t.TempDir()+"/r", "-")...); !strings.Contains(out, "last line") {
		t.Errorf("a pipe that ends in the middle of a line: got %q, want a warning", out)
	}
	checkData(t, c, "SELECT ts, pump, v FROM d.plain", "[[2026-12-01T08:00:00.000Z a 1] [2026-12-02T00:00:00.000Z <nil> 2]]")

	checkData(t, c, "SELECT COUNT(*) FROM information_schema.ins_tables WHERE stable_name = 'plain'", "[[1]]")

	programs.Query(t, c, "CREATE STABLE d.taos (ts TIMESTAMP, v FLOAT, note NCHAR(20)) TAGS (n INT)")
	const taos2 = "tbname,ts,v,note,n\n'a','1796112000000',1.50000,'it's, \"x\"',1\n'a','1796112000001',NULL,NULL,1\n"
	const taos3 = "tbname,ts,v,note,n\r\n\"b\",\"1796112000000\",           1.5000000,\"NULL\",2\r\n\"b\",\"1796112000001\",NULL,NULL,2\r\n"
	run(0, "1 line with the word NULL", "taos", taos3)
	run(0, "Imported 2 rows", "taos", taos2, "--format", "taos")
	run(0, "Imported 2 rows", "taos", taos3, "--format", "taos")
	checkData(t, c, "SELECT tbname, v, note FROM d.taos ORDER BY tbname, ts", `[[a 1.5 it's, "x"] [a <nil> <nil>] [b 1.5 NULL] [b <nil> <nil>]]`)
	run(0, "1 table whose tags change", "taos", "tbname,ts,n\nc,2026-12-01,1\nc,2026-12-02,2\n")
}

// The table that one file has created also takes the next.
func TestImportSecondFile(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	run := func(code int, text, table, lines string, flags ...string) {
		t.Helper()
		file := importFile(t, "Time,Name,Reading,State\n"+lines)
		expectExit(t, code, text, csvArgs("import", h.HTTP, "d."+table, append(flags, "--timezone", "Europe/Berlin", file)...))
	}
	long := strings.Repeat("x", 40)
	second := fmt.Sprintf("2026-10-25 01:00,%[1]s,0.5,on\n2026-10-25 02:00,%[1]s,1.5,%[1]s\n2026-10-25 02:00,%[1]s,2.5,sp\xe4t\n", long)
	for table, tags := range map[string]string{"plain": "", "panel": "Name"} {
		run(0, "Imported 1 row", table, "2026-10-24,flow,0,off\n", "--create", "--tags", tags)
		run(0, "1 line with invalid characters", table, second, "--dry-run")
		run(0, "VARCHAR(64);\nImported 3 rows", table, second, "--encoding", "latin1")
		checkData(t, c, "SELECT ts, reading, `state` FROM d."+table+" WHERE reading > 1 ORDER BY ts",
			"[[2026-10-25T00:00:00.000Z 1.5 "+long+"] [2026-10-25T01:00:00.000Z 2.5 spät]]")
	}
	run(1, "would round the integer", "panel", "2026-10-26,flow,-89490200001234567891,on\n")
	run(1, "would round the integer", "panel", "2026-10-26,flow,9007199254740993,on\n")
	run(0, "Imported 2 rows", "panel", "2026-10-26,flow,1152921504606846976,on\n2026-10-27,flow,1152921504606847000,on\n")
	run(1, "lines 2 and 3 give", "plain", "2026-10-26,a,1,on\n2026-10-26,b,2,on\nbad\n")

	programs.Query(t, c, "CREATE USER writer PASS 'taosdata1'")
	programs.Query(t, c, "GRANT INSERT ON d.plain TO writer")
	run(4, "longer texts need ALTER TABLE d.plain", "plain", "2026-10-28,a,1,on\n2026-10-29,a,1,"+long+long+"\n",
		"-u", "writer", "--password-file", importFile(t, "taosdata1"))
}

// A column gets its type from the first file in which it has a value.
func TestImportEmptyColumn(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	const empty, full = "2026-10-24,a,,1,\n", "2026-10-25,a,High level,2,00123\n2026-10-26,a,,3,12E3\n"
	run := func(code int, text, table, lines string, flags ...string) {
		t.Helper()
		expectExit(t, code, text, csvArgs("import", h.HTTP, "d."+table, append(flags, importFile(t, "Time,Pump,Alarm,Flow,Code\n"+lines))...))
	}
	for table, tags := range map[string]string{"plain": "", "panel": "Pump"} {
		run(0, "Imported 1 row", table, empty, "--create", "--tags", tags)
		run(0, "Imported 1 row", table, empty)
		run(0, "ADD COLUMN", table, full, "--create", "--dry-run")
		run(1, "add it with --create", table, full)
		run(1, "not one of its tags", table, full, "--create", "--tags", "Code")
		run(1, "--null 'Bad'", table, "2026-10-25,a,,2,1\n2026-10-26,a,,3,Bad\n", "--create")
		run(0, "Imported 2 rows", table, full, "--create", "--tags", tags)
	}
	run(0, "Imported 2 rows", "reversed", full, "--create")
	run(0, "Imported 1 row", "reversed", empty, "--create")
	for _, table := range []string{"plain", "panel", "reversed"} {
		checkData(t, c, "SELECT `alarm`, flow, code FROM d."+table+" ORDER BY ts", "[[<nil> 1 <nil>] [High level 2 00123] [<nil> 3 12E3]]")
	}
}

func TestImportLineProtocol(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE `Plant` VGROUPS 1 KEEP 36500d")
	args := func(rest ...string) []string {
		return append([]string{"import", "-h", h.HTTP, "-d", "Plant", "--format", "lp"}, rest...)
	}
	export := strings.Join([]string{
		"# DDL", "CREATE DATABASE plant WITH NAME autogen", "# DML", "# CONTEXT-DATABASE:plant", "# CONTEXT-RETENTION-POLICY:autogen",
		"m,a=1,b=2 v=1.5 1796112000", `m,a=1,b=2 s="open 1796112001`, "m,b=2,a=1 s=\"two\nlines\" 1796112000",
		"m,a=1,b=2 v=true 1796112002", "m,a=1,b=2 v=2", "m,a=2,b=2 v=3 1796112000",
	}, "\n")
	file := importFile(t, export)
	expectExit(t, 1, "needs --time-format 's'", args(file))
	expectExit(t, 1, "retention policy", args("--time-format", "s", importFile(t, export+"\n# CONTEXT-RETENTION-POLICY:week\n")))
	expectExit(t, 4, "Imported 2 rows", args("--time-format", "s", file))
	checkRejectedLines(t, file, "7", "10", "11")
	checkData(t, c, "SELECT a, v, s FROM `Plant`.m ORDER BY a", "[[1 1.5 two\nlines] [2 3 <nil>]]")

	expectExit(t, 1, "a finer one", args(importFile(t, "fast a=1,b=1 1796112000000000001\nfast b=2,a=2 1796112000000000002\n")))

	// The host names these lines at once. A string with a line break must not shift their numbers.
	mixed := importFile(t, "m s=\"a\nb\" 1796112001\nm v=true 1796112002\nm v=1 1796112003\nm v=\"x\" 1796112004\n")
	expectExit(t, 4, "Imported 2 rows", args("--time-format", "s", mixed))
	checkRejectedLines(t, mixed, "3", "5")

	latin1 := importFile(t, "text s=\"\xd6l\" 1796112000000000000\r")
	expectExit(t, 1, "line 1 is not in UTF-8", args(latin1))
	expectExit(t, 0, "Imported 1 row", args("--encoding", "latin1", latin1))
	expectExit(t, 0, "Imported 2 rows", args(importFile(t, "\ufefftext s=\"a\" 1796112001000000000\r\ufefftext s=\"b\" 1796112002000000000\r\n")))
	checkData(t, c, "SELECT s FROM `Plant`.text ORDER BY 1", "[[a] [b] [Öl]]")

	// A CSV file without tbname uses the child tables of line protocol.
	expectExit(t, 0, "Imported 1 row", csvArgs("import", h.HTTP, "Plant.m", importFile(t, "time,b,a,v\n2026-12-02,2,1,4\n")))
	checkData(t, c, "SELECT COUNT(*) FROM `Plant`.m WHERE a IS NOT NULL GROUP BY tbname ORDER BY 1", "[[1] [2]]")
}

// The export of a super table with a field for each sensor can be imported, and its rows stay sparse.
func TestImportExportOfFieldPerSensor(t *testing.T) {
	t.Parallel()
	const sensors = 10_000
	h, c := testhost.Single(t)
	var columns strings.Builder
	for i := range sensors {
		fmt.Fprintf(&columns, ", c%d DOUBLE", i)
	}
	for _, db := range []string{"source", "target"} {
		programs.Query(t, c, "CREATE DATABASE "+db+" VGROUPS 1 KEEP 36500d")
		programs.Query(t, c, "CREATE STABLE "+db+".opcua (ts TIMESTAMP, quality VARCHAR(8), seen TIMESTAMP"+columns.String()+") TAGS (id VARCHAR(8))")
	}
	programs.Query(t, c, `INSERT INTO source.a USING source.opcua TAGS ('n0') (ts, quality, c0) VALUES (1000, 'NULL', 1.5) (2000, NULL, NULL)
		source.b USING source.opcua TAGS (NULL) (ts, seen, c9999) VALUES (1000, 5, 2.5)`)
	programs.Query(t, c, "INSERT INTO target.a USING target.opcua TAGS ('n0') (ts, c1) VALUES (1000, 7)")
	file := filepath.Join(t.TempDir(), "out.csv")
	expectExit(t, 0, "Exported 3 rows", csvArgs("export", h.HTTP, "source.opcua", file))
	expectExit(t, 0, "Imported 3 rows", csvArgs("import", h.HTTP, "target.opcua", "--allow-unlikely-times", file))
	const values = "SELECT tbname, id, ts, quality, seen, c0, c9999 FROM %s.opcua ORDER BY tbname, ts"
	checkData(t, c, fmt.Sprintf(values, "target"), fmt.Sprint(programs.Query(t, c, fmt.Sprintf(values, "source")).Data))
	checkData(t, c, "SELECT SUM(c1) FROM target.opcua", "[[7]]")
	expectExit(t, 0, "Warning: 3 lines with empty fields", csvArgs("import", h.HTTP, "target.opcua", "--allow-unlikely-times", file))
}

// These scenarios depend on what the cluster holds. Package csvfile tests the forms of a file.
func TestImportIntoPlant(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t, "timezone America/Chicago")
	for _, s := range []string{
		"CREATE DATABASE d VGROUPS 1 KEEP 36500d", "CREATE USER writer PASS 'taosdata1'",
		"CREATE STABLE d.runs (ts TIMESTAMP, running BOOL) TAGS (signal VARCHAR(16))",
		"CREATE STABLE d.history (ts TIMESTAMP, v DOUBLE) TAGS (signal VARCHAR(16), line INT)",
		"CREATE STABLE d.pumps (ts TIMESTAMP, kwh DOUBLE) TAGS (pump VARCHAR(16), hall INT)", "GRANT INSERT ON d.pumps TO writer",
		"INSERT INTO d.p1 USING d.pumps TAGS ('p1', 7) VALUES ('2026-03-01T08:00:00Z', 5)",
	} {
		programs.Query(t, c, s)
	}
	run := func(code int, text, table, content string, flags ...string) {
		t.Helper()
		expectExit(t, code, text, csvArgs("import", h.HTTP, "d."+table, append(flags, importFile(t, content))...))
	}
	const at, later = "2026-03-01T08:00:00Z", "2026-03-01T09:00:00Z"

	run(1, "--timezone America/Chicago or --timezone UTC", "zone", "ts,v\n2026-03-01 08:00,1\n", "--create")
	run(1, "--create", "zone", "ts,v\n"+at+",1\n")
	run(0, "Imported 1 row", "zone", "ts,v\n2026-03-01 08:00,1\n2026-03-01 08:00,1\n", "--create", "--timezone", "UTC")

	run(0, "Imported 1 row", "meter", "Time,A+ (kWh),A- (kWh)\n"+at+",410.5,7.25\n", "--create")
	run(0, "Assuming the delimiter ';', decimal commas, 1 line above", "meter", "Hall 2\nTime;A- (kWh)\n"+later+";8,5\n")
	checkData(t, c, "SELECT a_plus_kwh, a_minus_kwh FROM d.meter", "[[410.5 7.25] [<nil> 8.5]]")

	asWriter := []string{"-u", "writer", "--password-file", importFile(t, "taosdata1")}
	run(1, "p1 has the same tags", "pumps", "ts,pump,kwh,hall\n"+at+",p2,1,7\n"+at+",p1,5,7\n")
	run(1, "add the column tbname", "pumps", "ts,pump,kwh\n"+at+", p1,5\n")
	run(1, "add the column tbname", "pumps", "ts,pump,kwh\n"+at+",p1,5\n", asWriter...)
	run(0, "Imported 1 row", "pumps", "ts,kwh\n"+at+",5\n", append(asWriter, "--set", "tbname=p1")...)
	run(1, "write tbname in lower case", "pumps", "ts,kwh\n"+at+",5\n", append(asWriter, "--set", "tbname=P1")...)
	run(1, "use --columns-as tbname", "pumps", "ts,p1\n"+at+",5\n", "--columns-as", "pump")
	run(0, "Imported 1 row", "pumps", "ts,P1\n"+at+",5\n", "--columns-as", "tbname", "--header", "ts,p1", "--skip-lines", "1")
	checkData(t, c, "SELECT SUM(kwh) FROM d.pumps", "[[5]]")
	run(0, "Imported 1 row", "cases", "tbname,ts,v\nc,"+at+",1\n", "--create")
	run(0, "Imported 2 rows", "cases", "tbname,ts,v\nC,"+at+",2\nc,"+at+",1\n")
	run(0, "without READ", "pumps", "ts,pump,kwh\n"+at+",p2,1\n"+at+",\"p3 \",1\n", asWriter...)
	run(0, "are removed in 1 line", "pumps", "ts,pump,kwh\n"+later+", p2,1\n"+later+",p3 ,1\n", asWriter...)
	run(0, "removed from 1 cell", "pumps", "ts,pump,kwh\n"+at+",'=P4,1\n")
	run(0, "Imported 1 row", "pumps", "ts,pump,kwh\n"+at+",'=P4,1\n", "--raw-text")
	checkData(t, c, "SELECT pump, COUNT(*) FROM d.pumps GROUP BY pump ORDER BY 1", "[['=P4 1] [=P4 1] [p1 1] [p2 2] [p3  2]]")

	run(0, "Imported 1 row", "exact", "tbname,ts,v,pump\nt1,"+at+",1, p1\n", "--create", "--tags", "pump", "--raw-text")
	checkData(t, c, "SELECT pump FROM d.exact", "[[ p1]]")

	states := "signal,time,running\nP1," + at + ",Running\nP1," + later + ",STOPPED\n"
	run(1, "with --true", "runs", states)
	run(0, "Imported 2 rows", "runs", states, "--true", "Running", "--false", "Stopped")
	checkData(t, c, "SELECT running FROM d.runs", "[[true] [false]]")

	wide := "time,Line,FT01,FT02\n" + at + ",1,1.5,2.5\n" + later + ",1,,3.5\n"
	run(1, "--set signal=VALUE", "history", "time,v\n"+at+",1\n")
	run(4, "Imported 4 rows", "history", wide+at+",2,Bad,4.5\n", "--columns-as", "signal")
	run(0, "Imported 1 row", "history", "time,v\n"+at+",5.5\n", "--set", "signal=FT03")
	checkData(t, c, "SELECT signal, line, v FROM d.history ORDER BY v", "[[FT01 1 1.5] [FT02 1 2.5] [FT02 1 3.5] [FT02 2 4.5] [FT03 <nil> 5.5]]")
	run(0, "DOUBLE) TAGS (line VARCHAR(16), site VARCHAR(16), signal VARCHAR(16));\nImported 3 rows", "long", wide,
		"--create", "--tags", "Line", "--set", "site=a", "--columns-as", "signal")
}

// Several files make one table, and no line replaces the value of another.
func TestImportSeveralFiles(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	programs.Query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 36500d")
	run := func(code int, text, table string, args ...string) {
		t.Helper()
		expectExit(t, code, text, csvArgs("import", h.HTTP, "d."+table, args...))
	}

	flow := importFile(t, "Time,Flow\n2026-03-14 08:00,1\n2026-03-14 09:00,NaN\n")
	level := importFile(t, "Level,Time\nm,\n5,2026-03-14 08:00\n6,2226-03-14 09:00\n")
	correction := importFile(t, "Time,Flow\n2026-03-14 08:00,2\n")
	run(1, "--keep-last", "basin", "--create", flow, level, correction)
	checkData(t, c, "SHOW d.STABLES", "[]")
	run(4, "Imported 2 rows into d.basin, from 2026-03-14T08:00:00Z to 2026-03-14T09:00:00Z", "basin", "--create", "--keep-last", flow, level, correction)
	checkData(t, c, "SELECT flow, level FROM d.basin", "[[2 5] [<nil> <nil>]]")
	if rejected, err := os.ReadFile(flow + ".rejected"); !strings.Contains(string(rejected), "\n4,2,"+level+",") {
		t.Errorf("got %s and %v", rejected, err)
	}

	run(0, "merge into one row", "basin", importFile(t, "Time,Flow,Level\n2026-03-14 09:00,3,\n2026-03-14 09:00,,7\n"))
	checkData(t, c, "SELECT flow, level FROM d.basin", "[[2 5] [3 7]]")

	signals := importFile(t, "time,signal,value\n2026-03-14,D.a.t,1\n2026-03-14,D.b.t,Bad\n2026-03-14,D.a.run,true\n2026-03-15,D.a.t,2\n")
	run(0, "Imported 3 rows", "pa", "--create", "--split", "signal=D.{unit}.{field}", signals)
	run(0, "Imported 1 row", "pa", "--columns-as", "signal", "--split", "signal=D.{unit}.{field}", importFile(t, "time,D.a.run\n2026-03-15,0\n"))
	checkData(t, c, "SELECT unit, t, run, t_text FROM d.pa ORDER BY unit, ts", "[[a 1 1 <nil>] [a 2 0 <nil>] [b <nil> <nil> Bad]]")
	run(1, "meter is not one of its tags", "basin", "--create", "--set", "meter=hall", correction)
	run(1, "unit is not one of its tags", "basin", "--create", "--split", "signal=D.{unit}.{field}", signals)
}
