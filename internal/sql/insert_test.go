package sql

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// everyType has a column of every type that rows can hold.
var everyType = []col.Column{
	{Name: "ts", Type: col.TypeTimestamp, Length: 8},
	{Name: "b", Type: col.TypeBool, Length: 1},
	{Name: "i8", Type: col.TypeTinyInt, Length: 1},
	{Name: "i32", Type: col.TypeInt, Length: 4},
	{Name: "i64", Type: col.TypeBigInt, Length: 8},
	{Name: "u8", Type: col.TypeUTinyInt, Length: 1},
	{Name: "u64", Type: col.TypeUBigInt, Length: 8},
	{Name: "f32", Type: col.TypeFloat, Length: 4},
	{Name: "f64", Type: col.TypeDouble, Length: 8},
	{Name: "s", Type: col.TypeVarchar, Length: 12},
	{Name: "n", Type: col.TypeNChar, Length: 4},
	{Name: "x", Type: col.TypeVarBinary, Length: 6},
	{Name: "t2", Type: col.TypeTimestamp, Length: 8},
}

var testTags = []col.Column{{Name: "site", Type: col.TypeVarchar, Length: 8}, {Name: "line", Type: col.TypeInt, Length: 4}}

var testTimeContext = TimeContext{
	Now:  time.Date(2024, 5, 1, 8, 30, 0, 123456789, time.UTC),
	Zone: time.FixedZone("", 2*3600),
}

// readAll parses an INSERT whose tables all have the columns of everyType. It returns the targets
// and the rows of each table.
func readAll(statement string) (targets []string, batches []*col.Rows, err error) {
	s, err := Parse(statement)
	insert, ok := s.(*Insert)
	if err != nil || !ok { // another kind of statement has no rows
		return nil, nil, err
	}
	for insert.Next() {
		insert.SetTags(testTags)
		rows, _, err := insert.Read(everyType, testTimeContext, col.Millisecond, &Batches{})
		if err != nil {
			return nil, nil, err
		}
		targets = append(targets, printTarget(insert.Target()))
		batches = append(batches, rows)
	}
	return targets, batches, insert.Err()
}

// cell returns the value in row i and column c of everyType as text.
func cell(r *col.Rows, i, c int) string {
	if c == 0 {
		return strconv.FormatInt(r.Timestamps[i], 10)
	}
	for k := range r.Columns {
		if r.Columns[k].Name == everyType[c].Name {
			return r.Columns[k].Value(i).SQL()
		}
	}
	return col.Value{}.SQL()
}

func TestInsertTextRoundTrip(t *testing.T) {
	values := []col.Value{
		{Int: -5}, {Int: 1}, {Int: -128}, {Int: 7}, {Int: -1 << 63}, {Int: 255}, {Int: -1}, {Float: float64(float32(0.1))}, {Float: -1e-300},
		{Text: "\\x';--\n\\%\xff"}, {Text: "größ"}, {Text: `\x41`}, {Int: 1714550400000},
	}
	var names []string
	for i, c := range everyType {
		names, values[i].Type = append(names, c.Name), c.Type
	}
	values[3] = col.Value{}
	text := InsertText(TableName{Database: "d", Name: "Select"}, names, values)
	_, batches, err := readAll(text)
	if err != nil || strings.Contains(text, "\n") {
		t.Fatalf("%s: %v", text, err)
	}
	for i, v := range values {
		if got := cell(batches[0], 0, i); got != v.SQL() {
			t.Errorf("%s: got %s, want %s", names[i], got, v.SQL())
		}
	}
}

func TestInsertValues(t *testing.T) {
	tests := []struct {
		column, sql, want string // want is the value, or an error code in hexadecimal
	}{
		{"ts", "1714550400000", "1714550400000"},
		{"ts", "-5", "-5"},
		{"ts", "now", "1714552200123"},
		{"ts", "NOW() + 1d", "1714638600123"},
		{"ts", "now - 1h + 2s", "1714548602123"},
		{"ts", "now+500u", "1714552200123"},
		{"ts", "TODAY()", "1714514400000"},
		{"ts", "'2024-05-01 10:30:00.1239'", "1714552200123"},
		{"ts", "'2024-05-01T08:30:00Z' - 1a", "1714552199999"},
		{"ts", "1714550400000 + 1w", "1715155200000"},
		{"ts", "0x10", "16"},
		{"ts", "'2024-5-1 2:03:04'", "1714521784000"},
		{"ts", "NULL", "0x0216"},
		{"ts", "1.5", "0x0216"},
		{"ts", "true", "0x0216"},
		{"ts", "'yesterday'", "0x0216"},
		{"ts", "now + 1n", "1717230600123"},
		{"ts", "9223372036854775807 + 1s", "0x0216"},
		{"ts", "18446744073709551615", "0x0216"},
		{"t2", "NULL", "NULL"},
		{"t2", "now", "1714552200123"},
		{"b", "true", "true"},
		{"b", "FALSE", "false"},
		{"b", "1", "true"},
		{"b", "0", "false"},
		{"b", "'True'", "true"},
		{"b", "'0'", "false"},
		{"b", "5", "0x0216"},
		{"b", "'yes'", "0x0216"},
		{"b", "0.5", "0x0216"},
		{"b", "'-3'", "0x0216"},
		{"b", "-0.0", "false"},
		{"b", "18446744073709551615", "0x0216"},
		{"b", "'null'", "NULL"},
		{"i8", "127", "127"},
		{"i8", "-128", "-128"},
		{"i8", "128", "0x0216"},
		{"i8", "'-7'", "-7"},
		{"i8", "' + 7 '", "7"},
		{"i8", "+7", "7"},
		{"i8", "- 7", "-7"},
		{"i8", "7.0", "7"},
		{"i8", "1e2", "100"},
		{"i8", "7.5", "8"},
		{"i8", "-7.5", "-8"},
		{"i8", "7.4999", "7"},
		{"i8", "127.5", "0x0216"},
		{"i8", "'7.6'", "8"},
		{"i8", "'NULL'", "NULL"},
		{"f64", "'Null'", "NULL"},
		{"t2", "'NULL'", "NULL"},
		{"ts", "'NULL'", "0x0216"},
		{"s", "'NULL'", "'NULL'"},
		{"i8", "''", "0x0216"},
		{"i8", "'7 8'", "0x0216"},
		{"i8", "now", "0x0216"},
		{"i8", "1e999", "0x0216"},
		{"i32", "2147483648", "0x0216"},
		{"i32", "0b101", "5"},
		{"i64", "9223372036854775807", "9223372036854775807"},
		{"i64", "-9223372036854775808", "-9223372036854775808"},
		{"i64", "9223372036854775808", "0x0216"},
		{"i64", "-9223372036854775809", "0x0216"}, // must not round to the smallest BIGINT
		{"i64", "-9.3e18", "0x0216"},
		{"i64", "1e18", "1000000000000000000"},
		{"i64", "1e19", "0x0216"},
		{"i64", "000000000000000000000000012", "12"},
		{"u8", "255", "255"},
		{"u8", "256", "0x0216"},
		{"u8", "-1", "0x0216"},
		{"u64", "18446744073709551615", "18446744073709551615"},
		{"u64", "9223372036854775808", "9223372036854775808"},
		{"u64", "-1", "0x0216"},
		{"u64", "1e19", "10000000000000000000"},
		{"u64", "-0.4", "0"},
		{"u64", "1.9e19", "0x0216"},
		{"u64", "18446744073709551616", "0x0216"},
		{"f32", "0.1", "1.0000000149011612e-01"},
		{"f32", "1e39", "0x0216"},
		{"f32", "16777217", "1.6777216e+07"},
		{"f64", "0.1", "1e-01"},
		{"f64", "-0.0", "-0e+00"},
		{"f64", "123456789012345", "1.23456789012345e+14"},
		{"f64", "0.30000000000000004", "3.0000000000000004e-01"},
		{"f64", "1e-3", "1e-03"},
		{"f64", "5.", "5e+00"},
		{"f64", "-.5", "-5e-01"},
		{"f64", "'2.5'", "2.5e+00"},
		{"f64", "18446744073709551615", "1.8446744073709552e+19"},
		{"f64", "'nan'", "0x0216"},
		{"f64", "true", "0x0216"},
		{"s", "'it''s'", `'it\'s'`},
		{"s", "''", "''"},
		{"s", `'a\qb\x41'`, "'aqbx41'"},
		{"s", `'5\% \_'`, `'5\\% \\_'`},
		{"s", `"a\tb"`, `'a\tb'`},
		{"s", "'123456789012'", "'123456789012'"},
		{"s", "'1234567890123'", "0x2653"},
		{"s", `'12345678901\''`, `'12345678901\''`},
		{"s", "12", "'12'"},
		{"s", "null", "NULL"},
		{"n", "'東京'", "'東京'"},
		{"n", "'東京東京'", "'東京東京'"},
		{"n", "'東京東京x'", "0x2653"},
		{"n", "'\xff'", "0x0216"},
		{"x", `'\x4142'`, "'AB'"},
		{"x", `'\x414'`, "0x0216"},
		{"x", "'AB'", "'AB'"},
		{"x", `'\x41424344454647'`, "0x2653"},
		{"i8", "", "0x2600"},
		{"i8", "1 2", "0x2600"},
		{"i8", "bananas", "0x2600"},
		{"i8", "(1)", "0x0100"},
		{"i8", "1 + 1", "0x0100"},
		{"i8", "2*3", "0x0100"},
		{"i8", "abs(1)", "0x0100"},
		{"i8", "1 /* one */", "1"},
		{"i8", "-- one\n1", "1"},
	}
	for _, tt := range tests {
		t.Run(tt.column+"="+tt.sql, func(t *testing.T) {
			at := indexOf(everyType, tt.column)
			statement := fmt.Sprintf("INSERT INTO t (%s, ts) VALUES (%s, 1)", tt.column, tt.sql)
			if at == 0 {
				statement = fmt.Sprintf("INSERT INTO t (i8, ts) VALUES (1, %s)", tt.sql)
			}
			_, batches, err := readAll(statement)
			var got string
			if e := (*Error)(nil); errors.As(err, &e) {
				got = fmt.Sprintf("0x%04X", uint16(e.Code))
				if e.Code != errcode.Syntax && !strings.Contains(e.Text, "row 1, column "+tt.column) {
					t.Errorf("error does not name the row and column: %s", e.Text)
				}
			} else {
				got = cell(batches[0], 0, at)
			}
			if got != tt.want {
				t.Errorf("got %s, want %s (%v)", got, tt.want, err)
			}
		})
	}
}

func TestInsertForms(t *testing.T) {
	const all = "1, true, 2, 3, 4, 5, 6, 7, 8, 'a', 'b', 'c', 9"
	tests := []struct {
		name, sql, want string // want lists each table with its row count, or is the error
	}{
		{"one row", "INSERT INTO t VALUES (" + all + ")", "t 1"},
		{"semicolon, case, database", "insert into D.T values(" + all + ");", "d.t 1"},
		{"groups with and without commas", "INSERT INTO t VALUES (" + all + ")(" + all + "), (" + all + ") ,(" + all + ")\n(" + all + ")", "t 5"},
		{"import", "IMPORT INTO t (ts) VALUES (1)", "t(ts) 1"},
		{"columns", "INSERT INTO t (i8, ts) VALUES (1, 2) (3, 4)", "t(i8,ts) 2"},
		{"quoted names", "INSERT INTO `T 1` (`ts`) VALUES (1)", "`T 1`(ts) 1"},
		{"using", "INSERT INTO t USING d.st TAGS ('a', -1) VALUES (" + all + ")", "t USING d.st TAGS ('a', -1) 1"},
		{"using with tag names, columns behind", "INSERT INTO t USING st (b, a) TAGS (1, now + 1d) (ts) VALUES (1)", "t(ts) USING st (b, a) TAGS (1, now() + 1d) 1"},
		{"columns before using", "INSERT INTO t (ts) USING st TAGS (1) VALUES (1)", "t(ts) USING st TAGS (1) 1"},
		{"several tables", "INSERT INTO t (ts) VALUES (1) (2) d.u USING st TAGS (1) (ts) VALUES (3) `V` (ts) VALUES (4);", "t(ts) 2, d.u(ts) USING st TAGS (1) 1, `V`(ts) 1"},
		{"comments", "INSERT /* a */ INTO t -- b\n (ts) VALUES /* c */ (1) /* d */ (2) -- e", "t(ts) 2"},
		{"nothing", "INSERT INTO", "Incomplete SQL statement"},
		{"no values", "INSERT INTO t VALUES", "Incomplete SQL statement"},
		{"no columns", "INSERT INTO t () VALUES (1)", `syntax error near ") VALUES (1)" (line 1, column 16)`},
		{"open group", "INSERT INTO t (ts) VALUES (1", "Incomplete SQL statement"},
		{"open list", "INSERT INTO t (ts, i8) VALUES (1,", "Incomplete SQL statement"},
		{"comma at the end", "INSERT INTO t (ts) VALUES (1),", "t(ts) 1"},
		{"comma before a table", "INSERT INTO t (ts) VALUES (1), u (ts) VALUES (2)", "t(ts) 1, u(ts) 1"},
		{"too few", "INSERT INTO t (ts, i8) VALUES (1, 2) (3)", `Illegal number of columns: too few values in row 2, for 2 columns, at "3)"`},
		{"too many", "INSERT INTO t (ts, i8) VALUES (1, 2, 3)", `Illegal number of columns: too many values in row 1, for 2 columns, at "2, 3)"`},
		{"empty group", "INSERT INTO t (ts) VALUES ()", `syntax error near ")" (line 1, column 28)`},
		{"unknown column", "INSERT INTO t (ts, bananas) VALUES (1, 2)", "Invalid column name: bananas"},
		{"column twice", "INSERT INTO t (ts, i8, i8) VALUES (1, 2, 3)", "Invalid column name: i8 appears twice"},
		{"no timestamp", "INSERT INTO t (i8) VALUES (1)", "Invalid column name: ts, the timestamp, must be among the columns"},
		{"row and column in errors", "INSERT INTO t (ts, i8) VALUES (1, 2) (3, 4) (5, 600)", "Value out of range: 600 does not fit into TINYINT (row 3, column i8)"},
		{"columns twice", "INSERT INTO t (ts) USING st TAGS (1) (ts) VALUES (1)", `syntax error near "(ts) VALUES (1)" (line 1, column 38)`},
		{"second statement", "INSERT INTO t (ts) VALUES (1); INSERT INTO t (ts) VALUES (1)", `syntax error near "INSERT INTO t (ts) VALUES (1)" (line 1, column 32)`},
		{"select", "INSERT INTO t USING st TAGS (1) SELECT * FROM u", "INSERT with USING or several tables and SELECT is not supported in this version"},
		{"file", "INSERT INTO t FILE 'a.csv'", "INSERT ... FILE is not supported in this version"},
		{"tbname", "INSERT INTO d.st (ts, tbname, line) VALUES (1, 'a', 7), (NOW(), 'a', 8) (1, 'b', -1) d.u (ts) VALUES (1)", `d.a(ts) USING d.st (line) TAGS (7) 2, d.b(ts) USING d.st (line) TAGS (-1) 1, d.u(ts) 1`},
		{"tbname twice without tags", "INSERT INTO st (tbname, ts) VALUES ('a', 1) su (tbname, ts) VALUES ('b', 1)", `a(ts) USING st TAGS (NULL, NULL) 1, b(ts) USING su TAGS (NULL, NULL) 1`},
		{"tbname without columns", "INSERT INTO st (tbname, line) VALUES ('a', 1)", `Invalid column name: the timestamp must be among the columns`},
		{"tbname omitted", "INSERT INTO st (ts, tbname) VALUES (1, 'a') (1)", `Illegal number of columns: row 2 must have 2 values`},
		{"tbname with extra values", "INSERT INTO st (ts, tbname) VALUES (1, 'a', 2, 3)", `Illegal number of columns: row 1 must have 2 values`},
		{"tbname with a bad value", "INSERT INTO st (tbname, ts, i8) VALUES ('a', 1, 1) ('b', 1, 300)", `Value out of range: 300 does not fit into TINYINT (row 2, column i8)`},
		{"table options", "INSERT INTO t USING st TAGS (1) TTL 0 COMMENT 'x' (ts) VALUES (1)", `t(ts) USING st TAGS (1) 1`},
		{"into", "INSERT t VALUES (1)", `syntax error near "t VALUES (1)" (line 1, column 8)`},
		{"error in a later table", "INSERT INTO t (ts) VALUES (1) u (ts) VALUES (x)", `syntax error near "x)" (line 1, column 46)`},
		{"tags", "INSERT INTO t USING st (a) TAGS (1, 2) VALUES (1)", "Tags number not matched: 2 values for 1 tags"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			targets, batches, err := readAll(tt.sql)
			var parts []string
			for i, target := range targets {
				parts = append(parts, target+" "+strconv.Itoa(batches[i].Len()))
			}
			got := strings.Join(parts, ", ")
			if err != nil {
				got = err.Error()
			}
			if got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

func printTarget(t *Target) string {
	out := t.Table.String()
	if len(t.Columns) > 0 {
		out += "(" + strings.Join(t.Columns, ",") + ")"
	}
	if t.Using != nil {
		out += " " + t.Using.String()
	}
	return out
}

// Rows have only the columns that the statement names, in the statement's order, however wide the
// table is.
func TestInsertStoresOnlyNamedColumns(t *testing.T) {
	wide := []col.Column{{Name: "ts", Type: col.TypeTimestamp}}
	for i := range NarrowColumns - 1 {
		wide = append(wide, col.Column{Name: fmt.Sprint("c", i), Type: col.TypeBigInt})
	}
	for _, c := range []struct {
		names string
		want  []string
	}{
		{"(ts)", nil},
		{"(c7, ts)", []string{"c7"}},
		{"(c4000, ts, c3)", []string{"c4000", "c3"}},
		{"(c19,c18,c17,c16,c15,c14,c13,c12,c11,c10,c9,c8,c7,c6,c5,c4,ts)",
			strings.Split("c19,c18,c17,c16,c15,c14,c13,c12,c11,c10,c9,c8,c7,c6,c5,c4", ",")},
	} {
		const count = 1000
		group := "(" + strings.TrimSuffix(strings.Repeat("5,", len(c.want)+1), ",") + ")"
		s, err := Parse("INSERT INTO t " + c.names + " VALUES " + strings.Repeat(group, count))
		if err != nil {
			t.Fatal(err)
		}
		insert := s.(*Insert)
		insert.Next()
		rows, _, err := insert.Read(wide, testTimeContext, col.Millisecond, &Batches{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for i := range rows.Columns {
			got = append(got, rows.Columns[i].Name)
			if n := rows.Columns[i].Len(); n != count {
				t.Errorf("%s: column %s has %d values, want %d", c.names, rows.Columns[i].Name, n, count)
			}
		}
		if !slices.Equal(got, c.want) || rows.Len() != count {
			t.Errorf("%s: got %d rows of %q, want %d of %q", c.names, rows.Len(), got, count, c.want)
		}
	}
}

// A reused Rows keeps no data from the previous table.
func TestInsertReusesRows(t *testing.T) {
	var batches Batches
	for range 2 {
		for _, sql := range []string{"INSERT INTO t (ts, s) VALUES (1, NULL) (2, 'long text')", "INSERT INTO t (ts, i8) VALUES (3, 4)"} {
			s, err := Parse(sql)
			if err != nil {
				t.Fatal(err)
			}
			insert := s.(*Insert)
			insert.Next()
			batches.Reset()
			rows, _, err := insert.Read(everyType, testTimeContext, col.Millisecond, &batches)
			if err != nil {
				t.Fatal(err)
			}
			_, fresh, err := readAll(sql)
			if err != nil {
				t.Fatal(err)
			}
			if got, want := printRows(rows), printRows(fresh[0]); got != want {
				t.Errorf("got %s\nwant %s", got, want)
			}
		}
	}
}

func TestInsertAllocatesNothingPerRow(t *testing.T) {
	allocations := func(rows int) float64 {
		statement := sensorInsert(rows, "")
		into := &Batches{}
		return testing.AllocsPerRun(20, func() {
			into.Reset()
			s, err := Parse(statement)
			if err != nil {
				t.Fatal(err)
			}
			insert := s.(*Insert)
			for insert.Next() {
				if _, _, err := insert.Read(sensorTable, testTimeContext, col.Millisecond, into); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
	if few, many := allocations(1), allocations(1000); many > few {
		t.Errorf("%v allocations for 1 row, %v for 1000", few, many)
	}
}

func TestTagValues(t *testing.T) {
	tags := []col.Column{{Name: "site", Type: col.TypeVarchar, Length: 4}, {Name: "floor", Type: col.TypeTinyInt}, {Name: "since", Type: col.TypeTimestamp}}
	tests := []struct{ using, want string }{
		{"TAGS ('a', 3, now)", "'a' 3 1714552200123"},
		{"TAGS (NULL, '3', '2024-05-01T08:00:00Z')", "NULL 3 1714550400000"},
		{"(floor) TAGS (-3)", "NULL -3 NULL"},
		{"(since, site) TAGS (now - 1d, 'x')", "'x' NULL 1714465800123"},
		{"TAGS ('a', 3)", "Tags number not matched: 2 values for 3 tags of st"},
		{"(roof) TAGS (1)", "Invalid column name: roof is not a tag of st"},
		{"(floor, floor) TAGS (1, 2)", "Invalid column name: floor appears twice"},
		{"TAGS ('abcde', 3, 1)", "Value too long for column/tag: site: 5, at most 4 (site)"},
		{"TAGS ('a', 300, 1)", "Value out of range: 300 does not fit into TINYINT (floor)"},
		{"TAGS ('a', b, 1)", "Invalid value type: b is not a constant (floor)"},
		{"TAGS ('a', 1, b)", "Invalid value type: b is not a time"},
	}
	for _, tt := range tests {
		s, err := Parse("CREATE TABLE t USING st " + tt.using)
		if err != nil {
			t.Errorf("%s: %v", tt.using, err)
			continue
		}
		values, err := testTimeContext.TagValues(s.(*CreateChildTables).Tables[0].Using, tags, col.Millisecond)
		var parts []string
		for _, v := range values {
			parts = append(parts, v.SQL())
		}
		got := strings.Join(parts, " ")
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.using, got, tt.want)
		}
	}
}

// fastInt and fastFloat return the same values as strconv for all input that they accept.
func TestFastNumbersAgreeWithStrconv(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300_000 {
		n := r.Int64() >> r.IntN(63)
		text := strconv.FormatInt(n, 10)
		if got, stop := fastInt(text, 0); stop > 0 && (got != n || stop != len(text)) {
			t.Fatalf("fastInt(%s): got %d, stopped at %d", text, got, stop)
		}
		text = strconv.FormatFloat(float64(n)/math.Pow10(r.IntN(12)), 'f', r.IntN(14), 64)
		want, _ := strconv.ParseFloat(text, 64)
		if got, stop := fastFloat(text, 0); stop > 0 && (math.Float64bits(got) != math.Float64bits(want) || stop != len(text)) {
			t.Fatalf("fastFloat(%s): got %v, want %v, stopped at %d", text, got, want, stop)
		}
	}
}

// printRows formats r as an INSERT into a table with the columns of everyType.
func printRows(r *col.Rows) string {
	var b strings.Builder
	b.WriteString("INSERT INTO t VALUES ")
	for i := range r.Len() {
		for c := range everyType {
			b.WriteString([...]string{",", "("}[boolInt(c == 0)] + cell(r, i, c))
		}
		b.WriteString(")")
	}
	return b.String()
}

func boolInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// FuzzInsert checks that Read never panics, that all columns of an accepted INSERT have the same
// length, and that its rows survive being printed as an INSERT and parsed again.
func FuzzInsert(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("INSERT INTO t VALUES (1, true, 2, 3, 4, 5, 6, 7.5, 8e3, 'a', \"b\", '\\x63', now - 1d)")
	f.Add("INSERT INTO a.t USING st (x) TAGS (1) (s, ts) VALUES ('it''s', '2024-05-01 08:00:00') (NULL, NOW() + 1s), ('\\n', 0x1F) u (ts, f64) VALUES (1, -.5)")
	f.Add("INSERT INTO t (ts, u64, n) VALUES (- 5, '18446744073709551615', '東京') -- x")
	f.Add("INSERT INTO t (i64, f32, ts) VALUES (1234567890123456789, 1.00000000000000000001, 1.0)")
	f.Add("USE R")
	f.Fuzz(func(t *testing.T, statement string) {
		_, batches, err := readAll(statement)
		if err != nil {
			if e := (*Error)(nil); !errors.As(err, &e) || e.Code == 0 || e.Text == "" {
				t.Fatalf("error %#v has no code or text", err)
			}
			return
		}
		for _, r := range batches {
			for c := range r.Columns {
				if v := &r.Columns[c]; v.Len() != r.Len() {
					t.Fatalf("column %s has %d values for %d rows", v.Name, v.Len(), r.Len())
				}
			}
			printed := printRows(r)
			_, again, err := readAll(printed)
			if len(printed) > MaxStatement {
				continue
			}
			if err != nil || len(again) != 1 {
				t.Fatalf("%s\nprinted form of %s: %v", printed, statement, err)
			}
			if got := printRows(again[0]); got != printed || !reflect.DeepEqual(again[0].Timestamps, r.Timestamps) {
				t.Fatalf("%s\nis read again as\n%s", printed, got)
			}
		}
	})
}
