package scan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// appendRecord appends fields as Export writes texts with --raw-text.
func appendRecord(b []byte, fields []Field) []byte {
	w := csvformat.Writer{Format: csvformat.Format{Delimiter: ',', RawText: true}, Bytes: b}
	for _, field := range fields {
		if field.Null {
			w.Null()
		} else {
			w.Text(field.Text)
		}
	}
	w.EndRecord()
	return w.Bytes
}

func readAll(t *testing.T, text string) (records []Record) {
	r := NewReader(strings.NewReader(text), ',', CSV)
	for rec, err := r.Next(); err == nil; rec, err = r.Next() {
		rec.Fields = slices.Clone(rec.Fields)
		records = append(records, rec)
	}
	if r.Offset != int64(len(text)) {
		t.Fatalf("consumed %d of %d bytes", r.Offset, len(text))
	}
	return records
}

func TestReader(t *testing.T) {
	for text, want := range map[string]string{
		"\ufeff\"a\",b\r\n,\"\"\r\n":                  "1:a,b\n2:,\"\"\n",
		"\"a\r\n\"\"b\"\n5\" pipe,NULL":               "1:\"a\r\n\"\"b\"\n3:\"5\"\" pipe\",\"NULL\"\n",
		"a\r\"b\rc\"\r\ufeff\"d\"\r\ne":               "1:a\n2:\"b\rc\"\n4:d\n5:e\n",
		"\"open\na\n\"b\"\n\"open":                    "1:fault\n2:a\n3:b\n4:fault\n",
		strings.Repeat("x", 3*maxRecordBytes) + "\na": "1:fault\n2:a\n",
		strings.Repeat(",", maxFields) + "\na":        "1:fault\n2:a\n",
	} {
		var got []byte
		for _, r := range readAll(t, text) {
			if r.Fault != nil {
				r.Fields = []Field{{Text: "fault"}}
			}
			got = appendRecord(fmt.Appendf(got, "%v:", r.Line), r.Fields)
		}
		if string(got) != want {
			t.Errorf("%.40q: got %q, want %q", text, got, want)
		}
	}
}

func TestRecordAcrossBuffers(t *testing.T) {
	const line = "a,\"b\"\"\r\n\"\r\n"
	for n := range len(line) + 1 {
		for _, window := range []int{minWindowBytes, maxRecordBytes} {
			got := readAll(t, strings.Repeat("x", window-n-2)+"\n"+line+"z")
			if len(got) != 3 || got[1].Text != line || got[1].Fault != nil {
				t.Errorf("split after %d of %d bytes: %+v", n, window, got[1:])
			}
		}
	}
}

func FuzzRecord(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 300
	f.Add("a,\"b\"\"\r\n\"\r\n")
	f.Add("\ufeff\r")
	f.Fuzz(func(t *testing.T, text string) {
		readAll(t, text)
		want := []Field{{Text: text}, {Null: true}, {Text: text}}
		line := string(appendRecord(nil, want))
		sameValue := func(a, b Field) bool { return a.Text == b.Text && a.Null == b.Null }
		if got := readAll(t, line); len(line) < maxRecordBytes && (len(got) != 1 || !slices.EqualFunc(got[0].Fields, want, sameValue)) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestTaosQuotes(t *testing.T) {
	fields, _, err := ParseRecord(nil, "'it's, \"\"a\"\"\nb','',NULL,\"c\"\"\",'d'\r\n", ',', Taos)
	want := []Field{{Text: "it's, \"\"a\"\"\nb", Quoted: true}, {Quoted: true}, {Text: "NULL"}, {Text: `c"`, Quoted: true}, {Text: "d", Quoted: true}}
	if err != nil || !slices.Equal(fields, want) {
		t.Errorf("got %+v and %v", fields, err)
	}
}

func TestLinesOfLineProtocol(t *testing.T) {
	for file, want := range map[string]string{
		"m,t=a\rb v=1 1\nm v=2 2\r\n":                        "m,t=a\rb v=1 1\n|m v=2 2\r\n",
		"m s=\"a\n\",t=\"\n\n\" 1\nm s=\"b 2\nm s=\"c\" 3\n": "m s=\"a\n\",t=\"\n\n\" 1\n|m s=\"b 2\n|m s=\"c\" 3\n",
		"m s=\"a\rb\" 1\rm v=2 2\r":                          "m s=\"a\rb\" 1\r|m v=2 2\r",
		"m v=1 1\rbad\rm v=2 2\r":                            "m v=1 1\r|bad\r|m v=2 2\r",
		"m s=L\"a\\\"\nb\" 1\nm v=2 2":                       "m s=L\"a\\\"\nb\" 1\n|m v=2 2",
	} {
		var got []string
		r := NewReader(strings.NewReader(file), ',', LineProtocol)
		for rec, err := r.Next(); err == nil; rec, err = r.Next() {
			got = append(got, rec.Text)
		}
		if strings.Join(got, "|") != want {
			t.Errorf("%q: got %q", file, got)
		}
	}

	// Otherwise each invalid line would cost a copy of the reader's largest window.
	for _, invalid := range []string{"m s=\"a\",v=n/a 1\n", "m s=\"a 1\n", "m s=\"a\",t=\"b 1\n", "bad\r"} {
		if _, n, _ := SplitLine(nil, strings.Repeat(invalid, 10_000)); n > 2*len(invalid) {
			t.Errorf("%q: examined %d bytes", invalid, n)
		}
	}
}
