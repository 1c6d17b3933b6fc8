package shell

import (
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestSavedScripts(t *testing.T) {
	const clean = "-- Übersicht\nSELECT 1;\n\nSELECT 2 -- two\n  FROM t\\G SELECT 'a;b'\n"
	want := []string{"-- Übersicht\nSELECT 1", "SELECT 2 -- two\n  FROM t\\G", "SELECT 'a;b'"}
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(clean)
	joined := "\ufeff" + strings.Replace(clean, "SELECT 2", "\ufeffSELECT 2", 1)
	afterComment := strings.Replace(clean, "SELECT 1", "\ufeffSELECT 1", 1)
	pasted := strings.NewReplacer("SELECT ", "SELECT\u00a0", ";\n", ";\u00a0\n").Replace(clean) + ";\u00a0"
	for _, saved := range []string{clean, joined, afterComment, pasted, utf16, strings.ReplaceAll(clean, "\n", "\r")} {
		var got []string
		err := eachStatement("", iotest.OneByteReader(strings.NewReader(saved)), func(text string) error {
			got = append(got, text)
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q and %v", saved, got, err)
		}
	}
	if got := Split("a '\r', '\r\n';"); !slices.Equal(got, []string{"a '\r', '\r\n'"}) {
		t.Errorf("the line ends in a text have changed: %q", got)
	}
}

func TestErrorsNameTheLineOfTheFile(t *testing.T) {
	s := newFakeShell(t, io.Discard, map[string]string{
		"ok":           "{}",
		"SELEC":        `{"code":9728,"desc":"syntax error (line 1, column 1)"}`,
		"-- c\nx\n y":  `{"code":9728,"desc":"near (line 9, column 9) (line 3, column 2)"}`,
		"-- c\nDROP x": `{"code":9731,"desc":"no table"}`,
	})
	for script, want := range map[string]string{
		"ok;\nok;\n\n\nok;\nSELEC;\n": "f.sql:6: syntax error (line 6, column 1)",
		"ok;\r\n\r\nok;  SELEC":       "f.sql:3: syntax error (line 3, column 6)",
		"ok;\r-- c\rx\r y;":           "f.sql:4: near (line 9, column 9) (line 4, column 2)",
		"ok;\n-- c\nDROP x;":          "f.sql:3: no table",
	} {
		err := s.ExecuteFile(t.Context(), "f.sql", strings.NewReader(script))
		if _, refused := errors.AsType[*client.Error](err); !refused || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", script, err, want)
		}
	}
}

// damagedFile fails where its text ends.
type damagedFile struct{ *strings.Reader }

func (f damagedFile) Read(b []byte) (int, error) {
	if f.Len() == 0 {
		return 0, errors.New("input/output error")
	}
	return f.Reader.Read(b)
}

func TestUnreadableScriptDoesNotBegin(t *testing.T) {
	for want, file := range map[string]io.ReadSeeker{
		"f.sql:3: the statement is not valid UTF-8": strings.NewReader("ok;\nok\n'\xe9';"),
		"f.sql:2: the statement is longer":          strings.NewReader("ok;\n'" + strings.Repeat("x", maxStatementBytes)),
		"f.sql:2: input/output error":               damagedFile{strings.NewReader("ok;\nDELETE FROM t")},
	} {
		var out strings.Builder
		err := newFakeShell(t, &out, map[string]string{"ok": "{}"}).ExecuteFile(t.Context(), "f.sql", file)
		if err == nil || !strings.Contains(err.Error(), "nothing was run: "+want) || out.Len() > 0 {
			t.Errorf("got %v and %q, want %q", err, &out, want)
		}
	}
}

func TestScriptIsNotHeldInMemory(t *testing.T) {
	line := "INSERT " + strings.Repeat(" ", 100_000) + "x;\n"
	var parts []io.Reader
	for range 200 {
		parts = append(parts, strings.NewReader(line))
	}
	liveBytes := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}

	before, count := liveBytes(), 0
	err := eachStatement("", io.MultiReader(parts...), func(string) error {
		if count++; count == 100 && liveBytes()-before > 5<<20 {
			return errors.New("over 5 MiB are in use")
		}
		return nil
	})
	if err != nil || count != 200 {
		t.Errorf("got %v after %d statements", err, count)
	}
}

func FuzzScript(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("-- a\rb /* ; */ ';\\'';\ufeffc (line 2, column 3)\\G `d")
	f.Fuzz(func(t *testing.T, script string) {
		cause := errors.New(script)
		err := eachStatement("f", strings.NewReader(script), func(string) error { return cause })
		if err != nil && !strings.HasPrefix(err.Error(), "f:") {
			t.Errorf("got %v", err)
		}
		if statements := Split(script); slices.Contains(statements, ";") || (err == nil) != (len(statements) == 0) {
			t.Errorf("got %q and %v", statements, err)
		}
	})
}
