package influxql

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// Around every kind of clock change, SQL must get the same windows that fill() adds.
func TestStretchesHaveTheWindowsOfTheirGrid(t *testing.T) {
	const hour = int64(time.Hour)
	from := time.Date(2040, 1, 1, 0, 7, 0, 0, time.UTC) // a leap year beyond the zones' tables
	all := span{from.UnixNano(), from.AddDate(1, 1, 0).UnixNano()}
	for _, name := range []string{"Europe/Berlin", "America/Havana", "Australia/Lord_Howe", "Asia/Kolkata"} {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, g := range []grid{{hour * 3 / 2, 0, zone}, {2 * hour, 0, zone}, {3 * hour, 0, zone}, {24 * hour, 2 * hour, zone}, {168 * hour, 0, zone}} {
			next := all.from
			for part, fixed := range g.fixedParts(all) {
				if part.from != next {
					t.Fatalf("%s, %v: a part starts at %d, want %d", name, g, part.from, next)
				}
				for next <= part.to {
					start, end := g.bounds(next)
					if gotStart, gotEnd := fixed.bounds(next); gotStart != start || gotEnd != end {
						t.Fatalf("%s, %v: got the window [%d, %d), want [%d, %d)", name, g, gotStart, gotEnd, start, end)
					}
					next = end
				}
			}
			if next <= all.to {
				t.Errorf("%s, %v: the parts end at %d", name, g, next)
			}
		}
	}
}

func TestSpelledOut(t *testing.T) {
	for pattern, want := range map[string][]string{
		`^a$`: {"a"}, `^(a\.b|ü-1|/x\(\)|)$`: {"a.b", "ü-1", "/x()", ""}, `^$`: {""},
		`^a|b$`: nil, `^a.b$`: nil, `^a\$`: nil, `^(a\|b)$`: nil, `^a\\b$`: nil, `^\d$`: nil, `^(a)(b)$`: nil, `^(?i)$`: nil, `a$`: nil,
	} {
		if got := spelledOut(pattern); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}
}

func TestDescriptionOmitsPasswords(t *testing.T) {
	for _, text := range []string{"CREATE USER a WITH PASSWORD 'a secret'", "set password for a='secret'"} {
		if got := (Request{Text: text}).Description(); strings.Contains(got, "secret") {
			t.Errorf("got %q", got)
		}
	}
}

func TestLimitsOfARequest(t *testing.T) {
	const short = "SELECT v FROM m WHERE k = $a"
	padded := func(bytes int) string { return short + strings.Repeat(" ", bytes-len(short)) }
	nested := func(pairs int) string {
		return "SELECT " + strings.Repeat("(", pairs) + "v" + strings.Repeat(")", pairs) + ` FROM /\(/`
	}
	bound := func(bytes int) string { return `{"a":"` + strings.Repeat("x", bytes) + `"}` }
	const twice = short + " OR k = $a"
	const half = (MaxQueryBytes - len(twice)) / 2
	for _, c := range []struct{ text, params, refusal string }{
		{padded(MaxQueryBytes - len(bound(1))), bound(1), ""},
		{padded(MaxQueryBytes - len(bound(1))), bound(2), "bytes"},
		{twice, bound(half), ""},
		{twice, bound(half + 1), "with its parameters"},
		{short + ` OR k = $"a"`, bound(half + 1), "with its parameters"},
		{nested(maxParentheses), "", ""},
		{nested(maxParentheses + 1), "", "parentheses"},
		{short, "[", "error parsing query parameters"},
		{"SELECT v FROM m WHERE k =~ $a", `{"a":{"regex":"a+"}}`, ""},
		{"SELECT v FROM m WHERE k =~ $a", `{"a":{"regex":"(?i)` + strings.Repeat("[B-\U0001e942]", 3000) + `"}}`, "simpler pattern"},
	} {
		_, err := parse(t.Context(), nil, c.text, c.params)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%.40s (%d bytes) with %.20s: got %.80v, want %q", c.text, len(c.text), c.params, err, c.refusal)
		}
	}
}
