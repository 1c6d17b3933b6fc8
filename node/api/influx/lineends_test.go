package influx

import "testing"

func TestConvertLineEnds(t *testing.T) {
	for lines, want := range map[string]string{
		"m v=1 1\rm v=2\r":            "m v=1 1\nm v=2\n",
		"# ovens\rm v=1\r\nm v=2\r":   "# ovens\nm v=1\r\nm v=2\n",
		"\rm s=\"a\rb\"":              "\nm s=\"a\nb\"",
		"m s=\"a\rb\" 1":              "", // unchanged
		"m,t=a\rb v=1":                "",
		"m v=1\r\nm s=\"a\rb\r\n\"\n": "",
	} {
		if want == "" {
			want = lines
		}
		got := []byte(lines)
		if convertLineEnds(got); string(got) != want {
			t.Errorf("%q: got %q", lines, got)
		}
	}
}
