package main

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// csvArgs returns the arguments of an import or export of table, which is written as db.name.
func csvArgs(command, hosts, table string, rest ...string) []string {
	database, name, _ := strings.Cut(table, ".")
	return append([]string{command, "-h", hosts, "-d", database, "--table", name}, rest...)
}

func TestCSVRoundTrip(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	const columns = "(ts TIMESTAMP, `a,\"B` BOOL, i BIGINT, u BIGINT UNSIGNED, f FLOAT, `all` DOUBLE, t TIMESTAMP, v VARCHAR(20), n NCHAR(9), b VARBINARY(9), g GEOMETRY(50))"
	rows := []string{
		`true, -9223372036854775808, 18446744073709551615, 3.4028234e38, 1.7976931348623157e308, 9223372036854775807, 'a\r\n"b",;\r', '東京\n', '\x5c7800ff', 'POINT(1 2)'`,
		`false, 9223372036854775807, 0, 1e-45, 5e-324, -9223372036854775808, '', '', '', NULL`,
		`NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL`,
		`true, 0, 1, -0.0, -0.0, -1, 'NULL', 'null', 'NULL', NULL`,
		"true, 0, 1, 7.038530691851209e-26, 1e20, 253402300799999, '\\\\x41\xff\x00\\'\\\\%', ' now ', NULL, NULL",
	}
	tags := []string{`' {"b": 1.0, "a": "<"}'`, `'null'`, `NULL`, `'{"a":["x"]}'`, `'{"a":1.50}'`}
	for _, precision := range []string{"ms", "us", "ns"} {
		from, to := "from_"+precision, "to_"+precision
		for _, db := range []string{from, to} {
			programs.Query(t, c, fmt.Sprintf("CREATE DATABASE %s KEEP 36500d PRECISION '%s'", db, precision))
			programs.Query(t, c, "CREATE TABLE "+db+".plain "+columns)
			programs.Query(t, c, "CREATE STABLE "+db+".s "+columns+" TAGS (j JSON)")
		}
		for i, row := range rows {
			programs.Query(t, c, fmt.Sprintf("INSERT INTO %[1]s.plain VALUES (%[2]d, %[3]s) %[1]s.`T'%[2]d` USING %[1]s.s TAGS (%[4]s) VALUES (NOW, %[3]s)", from, i-1, row, tags[i]))
		}
		for table, extra := range map[string]string{".plain": "1", ".s": "CAST(j AS VARCHAR(99))"} {
			args := []string{fmt.Sprint("--decimal-comma=", precision == "us"), filepath.Join(t.TempDir(), "f.csv")}
			expectExit(t, 0, "Exported 5 rows", csvArgs("export", h.HTTP, from+table, args...))
			expectExit(t, 1, "--overwrite", csvArgs("export", h.HTTP, from+table, args...))
			expectExit(t, 0, "Imported 5 rows", csvArgs("import", h.HTTP, to+table, args...))
			dump := func(db string) [][]any {
				return programs.Query(t, c, "SELECT tbname, *, TO_BASE64(v), "+extra+" FROM "+db+table+" ORDER BY tbname, ts").Data
			}
			if got, want := dump(to), dump(from); !reflect.DeepEqual(got, want) {
				t.Errorf("%s:\n got %q\nwant %q", to+table, got, want)
			}
		}
	}
}

func TestCSVRejects(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t)
	for _, s := range []string{
		"CREATE DATABASE d KEEP 36500d", "CREATE STABLE d.s (ts TIMESTAMP, v DOUBLE) TAGS (site NCHAR(4))", "CREATE TABLE d.plain (ts TIMESTAMP, v INT)",
		"CREATE USER reader PASS 'taosdata1' SYSINFO 0", "GRANT READ ON d.s TO reader", "CREATE USER writer PASS 'taosdata1' SYSINFO 0", "GRANT WRITE ON d.* TO writer",
	} {
		programs.Query(t, c, s)
	}
	dir := t.TempDir()
	in, out, password := dir+"/in", dir+"/out", dir+"/password"
	os.WriteFile(password, []byte("taosdata1"), 0o600)
	os.WriteFile(in, []byte("\ufeff"+strings.Join([]string{
		"TS;tbname;v;site", "2026-07-01 08:00;p;9;Köln",
		"1900-01-01;p;1;x", "2026-07-01;plain;1;x", "2026-07-01;s;1;x", "2026-07-01;a`b;1;x", "2026-07-01;q;1;too long", ";p;1;x", `2026-07-01;p;1;"x`, "2026-07-01;p",
		";;;", "2026-07-01 08:00;p;1,5;Köln", "2026-07-02;p;;Köln", "2026-07-02;Z;;", "2026-07-02;ä;;", "2026-07-03;ä;;",
	}, "\r\n")), 0o600)
	importAs := func(user string) []string {
		return csvArgs("import", h.HTTP, "d.s", "-u", user, "--password-file", password, "--delimiter", ";", "--decimal-comma", "--timezone", "Europe/Berlin", "--keep-last", in)
	}
	expectExit(t, 1, "Permission denied", importAs("reader"))
	programs.Query(t, c, "ALTER DATABASE d READONLY 1")
	expectExit(t, 1, "incomplete", importAs("writer"))
	programs.Query(t, c, "ALTER DATABASE d READONLY 0")
	expectExit(t, 4, "rejected 8 lines", importAs("writer"))
	checkRejectedLines(t, in, "3", "4", "5", "6", "7", "8", "9", "10")
	expectExit(t, 1, "--overwrite", importAs("writer"))

	expectExit(t, 1, "Permission denied", csvArgs("export", h.HTTP, "d.s", "-u", "writer", "--password-file", password, out))
	expectExit(t, 0, "Exported 5 rows", csvArgs("export", h.HTTP, "d.s", "-u", "reader", "--password-file", password, out))
	expectExit(t, 0, "", csvArgs("export", h.HTTP, "d.p", "--overwrite", "--from", "2026-07-01T06:00:00Z", "--to", "2026-07-01T22:00:00Z", out))
	if got, _ := os.ReadFile(out); string(got) != "ts,v\n2026-07-01T06:00:00.000Z,1.5\n" {
		t.Errorf("exported %q", got)
	}
}

// checkRejectedLines compares the numbers of the rejected lines of a file.
func checkRejectedLines(t *testing.T, path string, want ...string) {
	t.Helper()
	text, _ := os.ReadFile(path + ".rejected")
	var got []string
	for line := range strings.Lines(string(text)) {
		got = append(got, line[:strings.IndexAny(line, ",;")])
	}
	if !slices.Equal(got, append([]string{"line"}, want...)) {
		t.Errorf("rejected:\n%swant lines %v", text, want)
	}
}
