package csvformat

import (
	"bytes"
	"encoding/csv"
	"strings"
	"testing"
)

func TestWriter(t *testing.T) {
	for format, want := range map[Format]string{
		{Delimiter: ','}:                     `,-1.5,'=1+1,''-K1,'a,' +x," b","","Null","5"" pipe",a;b`,
		{Delimiter: ',', DecimalComma: true}: `,"-1,5",'=1+1,''-K1,'a,' +x," b","","Null","5"" pipe",a;b`,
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
		for _, c := range "' =+-@\t\r\",a" {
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
		got, changed := Unguard(record[0])
		isFormula := strings.IndexAny(strings.TrimLeft(record[0], " "), "=+-@\t\r") == 0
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
