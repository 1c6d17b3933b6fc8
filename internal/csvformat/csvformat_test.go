package csvformat

import (
	"bytes"
	"encoding/csv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestWriter(t *testing.T) {
	for format, want := range map[Format]string{
		{Delimiter: ','}:                     `,-1.5,'=1+1,''-K1,'a,' +x," b","","Null","5"" pipe","a;b"`,
		{Delimiter: ',', DecimalComma: true}: `,"-1,5",'=1+1,''-K1,'a,' +x," b","","Null","5"" pipe","a;b"`,
		{';', true, true}:                    `;-1,5;=1+1;'-K1;'a;" +x";" b";"";"Null";"5"" pipe";"a;b"`,
	} {
		w := Writer{Format: format}
		w.Null()
		w.Number("-1.5")
		for _, text := range []string{"=1+1", "'-K1", "'a", " +x", " b", "", "Null", `5" pipe`, "a;b"} {
			w.Text(text)
		}
		w.EndRecord()
		if string(w.Bytes) != want+"\n" {
			t.Errorf("%v: got %q, want %q", format, w.Bytes, want)
		}
	}
}

// No short text over the characters of the rule becomes a formula, and each is read back exactly.
func TestGuardIsReversible(t *testing.T) {
	texts := []string{""}
	for i := 0; len(texts[i]) < 4; i++ {
		for _, c := range "' =+-@\t\r\",;a" {
			texts = append(texts, texts[i]+string(c))
		}
	}
	for _, text := range texts {
		w := Writer{Format: Format{Delimiter: ','}}
		w.Text(text)
		record, err := csv.NewReader(bytes.NewReader(w.Bytes)).Read()
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		got, changed := w.Unguard(record[0])
		isFormula := strings.IndexAny(strings.TrimLeft(record[0], " "), "=+-@\t\r") == 0
		// Excel splits at semicolons in much of Europe, and then ignores a quote that does not begin a cell.
		for _, cell := range strings.Split(string(w.Bytes), ";")[1:] {
			isFormula = isFormula || strings.IndexAny(strings.TrimLeft(cell, ` "`), "=+-@") == 0
		}
		if got != text || changed != (w.Guarded == 1) || isFormula {
			t.Errorf("%q is written as %q, and read as %q", text, w.Bytes, got)
		}
	}
}

func TestValues(t *testing.T) {
	for _, c := range []struct{ typeName, value, want string }{
		{"TIMESTAMP", "2026-07-01T00:00:00.000+02:00", "2026-07-01 00:00:00"},
		{"TIMESTAMP", "2026-07-01T00:00:10.000000500-05:00", "2026-07-01 00:00:10,000000500"},
		{"TIMESTAMP", "2026-07-01T00:00:00.000Z", "2026-07-01 00:00:00"},
		{"TINYINT UNSIGNED", "1", "1"},
		{"DECIMAL(5,2)", "-1.50", "-1,50"},
		{"DOUBLE", "-1.5e-7", "-1,5e-7"},
		{"VARCHAR", "-1.5", "'-1.5"},
		{"GEOMETRY", "01", `\x01`},
	} {
		w := Writer{Format: Format{Delimiter: ';', DecimalComma: true}}
		if w.Value(KindOf(c.typeName, true), c.value); string(w.Bytes) != c.want {
			t.Errorf("%+v: got %q", c, w.Bytes)
		}
	}
}

func FuzzText(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(";", "' =1;\"a\"")
	f.Add("tab", "\t-1")
	f.Fuzz(func(t *testing.T, name, text string) {
		delimiter, err := ParseDelimiter(name)
		if err != nil || strings.Contains(text, "\r\n") { // encoding/csv converts that
			return
		}
		w := Writer{Format: Format{Delimiter: delimiter}}
		w.Text(text)
		r := csv.NewReader(bytes.NewReader(w.Bytes))
		r.Comma = rune(delimiter)
		record, err := r.Read()
		if err != nil || len(record) != 1 {
			t.Fatalf("%q: got %q and %v", w.Bytes, record, err)
		}
		if got, _ := w.Unguard(record[0]); got != text {
			t.Errorf("%q is read as %q", text, got)
		}
	})
}
