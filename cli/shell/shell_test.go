package shell

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

func TestSplit(t *testing.T) {
	for _, c := range []struct {
		text string
		want []string
	}{
		{"", nil},
		{" ; ;", nil},
		{"show databases", []string{"show databases"}},
		{"a; b ;c", []string{"a", "b", "c"}},
		{"insert into t values (1, 'x;y')", []string{"insert into t values (1, 'x;y')"}},
		{`select "a\";b"; c`, []string{`select "a\";b"`, "c"}},
		{"select `a;b`", []string{"select `a;b`"}},
		{"select 'it''s;one'; b", []string{"select 'it''s;one'", "b"}},
		{"a -- one; two\n; b", []string{"a -- one; two", "b"}},
		{"a /* ; */ b; c", []string{"a /* ; */ b", "c"}},
		{"a; -- one\n/* two */ b; /* three */; -- four\n", []string{"a", "-- one\n/* two */ b"}},
		{"a; /* open", []string{"a", "/* open"}},
		{"a 'open; b", []string{"a 'open; b"}},
	} {
		if got := Split(c.text); !slices.Equal(got, c.want) {
			t.Errorf("%q: got %q, want %q", c.text, got, c.want)
		}
	}
}

// TestComplete checks which texts Enter submits, which are built-in commands, and which continue on
// the next line with a hint.
func TestComplete(t *testing.T) {
	for _, c := range []struct {
		text, command  string
		complete, hint bool
	}{
		{"", "", true, false},
		{"help", cmdHelp, true, false},
		{" HELP; ", cmdHelp, true, false},
		{"?", cmdHelp, true, false},
		{"quit", cmdExit, true, false},
		{`\q`, cmdExit, true, false},
		{`\dt`, "", true, false}, // the host refuses it
		{"help me", "", true, false},
		{"SELECT 1", "", false, false},
		{"SELECT 1\n", "", false, true},
		{"SELECT 1\nFROM t;", "", true, false},
		{"SELECT 1\nexit", cmdExit, true, false},
		{"SELECT 'it;\n\\q", cmdExit, true, false},
		{"SELECT 1\nexit FROM t", "", false, true},
	} {
		if got := command(c.text); got != c.command {
			t.Errorf("command(%q): got %q, want %q", c.text, got, c.command)
		}
		if got := complete(c.text); got != c.complete {
			t.Errorf("complete(%q): got %v, want %v", c.text, got, c.complete)
		}
		if got := hint(c.text); (got != "") != c.hint {
			t.Errorf("hint(%q): got %q, want one: %v", c.text, got, c.hint)
		}
	}
}

// TestSession checks that USE and a change of the user's own password apply to later statements,
// and that the error for a missing database explains how to select one.
func TestSession(t *testing.T) {
	password := "taosdata"
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		_, given, _ := r.BasicAuth()
		switch statement := string(b); {
		case given != password:
			w.WriteHeader(http.StatusUnauthorized)
			io.WriteString(w, `{"code":855,"desc":"Authentication failure"}`)
		case statement == "SHOW TABLES" && !strings.HasSuffix(r.URL.Path, "/plant"):
			io.WriteString(w, `{"code":9750,"desc":"Database not specified"}`)
		default:
			if strings.HasPrefix(statement, "ALTER USER root") {
				password = "a better one"
			}
			io.WriteString(w, `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[0]],"rows":1}`)
		}
	}))
	defer host.Close()
	config := client.DefaultConfig()
	config.EndPoints = []string{strings.TrimPrefix(host.URL, "http://")}
	s, err := New(config, os.Stdin, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Execute(t.Context(), "SHOW TABLES"); err == nil || !strings.Contains(err.Error(), "SHOW DATABASES") {
		t.Errorf("without a database: got %v, want a hint about SHOW DATABASES", err)
	}
	if err := s.Execute(t.Context(), "ALTER USER other PASS 'of another'; USE `plant`; ALTER USER root PASS 'a better one'; ALTER USER root CREATEDB 1; SHOW TABLES"); err != nil {
		t.Error(err)
	}
}

// fakeRows is an in-memory query result.
type fakeRows struct {
	columns []client.Column
	data    [][]any
	at      int
}

func (l *fakeRows) Columns() []client.Column { return l.columns }
func (l *fakeRows) Row() []any               { return l.data[l.at-1] }
func (l *fakeRows) Next() bool {
	l.at++
	return l.at <= len(l.data)
}

func TestTable(t *testing.T) {
	var out bytes.Buffer
	columns := []client.Column{{Name: "offline reason"}, {Name: "vgId"}}
	data := [][]any{{"a\x1b[2Jb", json.Number("9007199254740993")}, {nil, json.Number("2")}, {"東京", json.Number("3")}}
	if n := Table(&out, &fakeRows{columns: columns, data: data}); n != 3 {
		t.Errorf("%d rows, want 3", n)
	}
	want := "" +
		"┌────────────────┬──────────────────┐\n" +
		"│ offline reason │ vgId             │\n" +
		"├────────────────┼──────────────────┤\n" +
		"│ a·[2Jb         │ 9007199254740993 │\n" +
		"│ NULL           │ 2                │\n" +
		"│ 東京           │ 3                │\n" +
		"└────────────────┴──────────────────┘\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
	out.Reset()
	list := &table{out: bufio.NewWriter(&out), columns: columns}
	for i, row := range data[:2] {
		list.writeVertical(i+1, list.appendTexts(row, nil))
	}
	list.out.Flush()
	want = "" +
		"── row 1\n" +
		"offline reason: a·[2Jb\n" +
		"          vgId: 9007199254740993\n" +
		"── row 2\n" +
		"offline reason: NULL\n" +
		"          vgId: 2\n"
	if got := out.String(); got != want {
		t.Errorf("too wide for the terminal: got\n%swant\n%s", got, want)
	}
}

// A cell that is wider than all sampled cells is not truncated.
func TestWideCellAfterSample(t *testing.T) {
	var out bytes.Buffer
	l := &fakeRows{columns: []client.Column{{Name: "s"}, {Name: "n"}}}
	for range sampleRows {
		l.data = append(l.data, []any{"a", json.Number("1")})
	}
	l.data = append(l.data, []any{"wide", json.Number("2")}, []any{"b", json.Number("3")})
	Table(&out, l)
	if !strings.HasSuffix(out.String(), "│ a │ 1 │\n│ wide │ 2 │\n│ b    │ 3 │\n└──────┴───┘\n") {
		t.Errorf("got ...%s", out.String()[out.Len()-100:])
	}
}

// Ctrl-C cancels the statements of the current line, but not those of later lines.
func TestInterrupt(t *testing.T) {
	asked := make(chan struct{})
	var once sync.Once // the client may retry
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		statement, _ := io.ReadAll(r.Body) // the server detects a disconnect only after the body is read
		if string(statement) == "SELECT 1" {
			once.Do(func() { close(asked) })
			<-r.Context().Done()
			return
		}
		io.WriteString(w, `{"code":0,"column_meta":[["n","INT",4]],"data":[[7]],"rows":1}`)
	}))
	defer host.Close()
	config := client.DefaultConfig()
	config.EndPoints = []string{strings.TrimPrefix(host.URL, "http://")}
	var out bytes.Buffer
	s, err := New(config, os.Stdin, &out)
	if err != nil {
		t.Fatal(err)
	}
	// Like main, cancel ctx on Ctrl-C. That would end a script.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	defer stop()
	go func() {
		<-asked
		if err := syscall.Kill(os.Getpid(), syscall.SIGINT); err != nil {
			t.Error(err)
		}
	}()
	s.runInteractive(ctx, "SELECT 1; SELECT 2")
	if got := out.String(); got != "interrupted\n" {
		t.Errorf("interrupted line: got %q, want only 'interrupted'", got)
	}
	<-ctx.Done()
	out.Reset()
	s.runInteractive(ctx, "SELECT 3")
	if !strings.Contains(out.String(), "│ 7 │") {
		t.Errorf("the next line: got %q, want its rows", &out)
	}
}

// newFakeShell returns a shell whose host answers the given statements, and refuses all others.
func newFakeShell(t *testing.T, out io.Writer, responses map[string]string) *Shell {
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		statement, _ := io.ReadAll(r.Body)
		io.WriteString(w, cmp.Or(responses[string(statement)], `{"code":9728}`))
	}))
	t.Cleanup(host.Close)
	config := client.DefaultConfig()
	config.EndPoints, config.Database = []string{host.Listener.Addr().String()}, "plant"
	s, err := New(config, os.Stdin, out)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestFormats(t *testing.T) {
	const start = `{"column_meta":[["s","NCHAR",4],["j","JSON",4]],"data":[["",{"a":18446744073709551615}],["a,b",null]`
	responses := map[string]string{"whole": start + "]}", "cut": start, "USE d": "{}"}
	const objects = "[\n{\"s\":\"\",\"j\":{\"a\":18446744073709551615}},\n{\"s\":\"a,b\",\"j\":null}\n"
	const vertical = "── row 1\ns: \nj: {\"a\":18446744073709551615}\n── row 2\ns: a,b\nj: NULL\n"
	for _, c := range []struct {
		format       Format
		script, want string
	}{
		{FormatCSV, "\ufeffUSE d; whole", "s,j\n\"\",\"{\"\"a\"\":18446744073709551615}\"\n\"a,b\",\n"},
		{FormatCSV, "cut", "s,j\n\"\",\"{\"\"a\"\":18446744073709551615}\"\n\"a,b\",\n\"ERROR: the query has failed, so this file is incomplete\n"},
		{FormatJSON, "whole", objects + "]\n"},
		{FormatJSON, `whole\Gcut`, vertical + objects},
		{FormatVertical, "cut", vertical},
	} {
		var out strings.Builder
		s := newFakeShell(t, &out, responses)
		s.Format = c.format
		if err := s.Execute(t.Context(), c.script); (err != nil) != strings.HasSuffix(c.script, "cut") || out.String() != c.want {
			t.Errorf("%s %q: got %q and %v, want %q", c.format, c.script, &out, err, c.want)
		}
		if s.out = (*os.File)(nil); s.Execute(t.Context(), "whole") == nil {
			t.Errorf("%s: a write error was ignored", c.format)
		}
	}
	if question(`DROP DATABASE d\G`) == "" {
		t.Error(`\G avoids the confirmation`)
	}
	if question("ALTER STABLE d.m DROP COLUMN v") == "" || question("ALTER STABLE d.m ADD COLUMN v INT") != "" {
		t.Error("the shell must ask before it drops a column, and not before it adds one")
	}
}

func TestSuggest(t *testing.T) {
	s := newFakeShell(t, io.Discard, map[string]string{
		"SHOW DATABASES": `{"data":[["plant"],["log"]]}`, "DESCRIBE d.p1": `{"data":[["flow"],["ts"]]}`,
		"SHOW plant.STABLES LIKE 'p%'": `{"data":[["pumps"]]}`, "SHOW d.TABLES LIKE '%'": `{"data":[["P 1"]]}`,
	})
	for text, want := range map[string]string{
		"sele|": "SELECT", "use p|": "plant", "select * from p|": "plant. pumps", "describe d.|": "`P 1`",
		"select avg(f|) from d.p1": "flow", "select * from d.p1 wher|": "WHERE", "select 'sele|": "",
	} {
		before, after, _ := strings.Cut(text, "|")
		if _, got, _ := s.suggest(t.Context(), before, after); strings.Join(got, " ") != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestSecret(t *testing.T) {
	for text, want := range map[string]bool{
		"create user u pass'x';": true, "ALTER USER u\nPAS 'x';": true, "('Sink.Password'='x')": true, "WITH SINK ('url'='u:x@h')": true,
		"SHOW USERS;": false, "SELECT bypass FROM t WHERE s = 'x';": false,
	} {
		if secret.MatchString(text) != want {
			t.Errorf("%q: want %v", text, want)
		}
	}
}
