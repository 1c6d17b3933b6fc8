package expr

import (
	"regexp"
	"strings"
	"testing"
)

func TestLike(t *testing.T) {
	for _, c := range []struct {
		s, pattern string
		want       bool
	}{
		{"", "", true}, {"", "%", true}, {"", "_", false}, {"a", "", false},
		{"abc", "abc", true}, {"abc", "ab", false}, {"abc", "a%c", true}, {"abc", "%%c", true},
		{"abcbd", "a%bd", true}, {"abcbd", "a%bc", false}, {"größe", "gr__e", true}, {"größe", "gr___e", false},
		{"a%b", `a\%b`, true}, {"axb", `a\%b`, false}, {"a_b", `a\_b`, true}, {"ABC", "abc", true},
		{"a`b", "%@b", false}, {"a`@b", "%@b", true}, {"aB", "%b", true}, // ` and @ differ only in the case bit
	} {
		if got := Like(c.s, c.pattern, nil); got != c.want {
			t.Errorf("%q LIKE %q: got %v", c.s, c.pattern, got)
		}
	}
	// A match stops at the first cancellation check that returns true. A pattern with many %
	// takes O(len(s) * len(pattern)) time at worst.
	if checks := 0; Like(strings.Repeat("a", 60_000), "%"+strings.Repeat("_a", 20_000)+"b", func() bool { checks++; return true }) || checks != 1 {
		t.Errorf("got %d cancellation checks, want 1 and no match", checks)
	}
	never := func() bool { return false }
	Like(strings.Repeat("a", 10_000), strings.Repeat("%a", 1000)+"b", never)
}

// A NULL on either side gives NULL, whether it is a constant or the value of a row.
func TestLikeOfNull(t *testing.T) {
	batch := well()
	operands := []string{"mark", "n", "'%'", "'low'", "NULL", "CAST(NULL AS VARCHAR(4))", "NULLIF(mark, 'low')"}
	for _, x := range operands {
		for _, y := range operands {
			for _, op := range []string{" LIKE ", " NOT LIKE "} {
				got := &batch.eval(parse("(" + x + op + y + ") IS NULL"))[0]
				want := &batch.eval(parse(x + " IS NULL OR " + y + " IS NULL"))[0]
				if show(got, nil) != show(want, nil) {
					t.Errorf("%s: NULL in the rows %s, want %s", x+op+y, show(got, nil), show(want, nil))
				}
			}
		}
	}
}

// Like must agree with a regular expression for every short text and pattern. The texts have
// characters of one to four bytes: '中' LIKE '%__' was once true, because % took half a character.
func TestLikeAgreesWithRegexp(t *testing.T) {
	toRegexp := strings.NewReplacer(`\%`, "%", `\_`, "_", `\中`, `\\中`, "%", ".*", "_", ".")
	texts := allStrings([]string{"A", "é", "中", "😀", "%", "_", `\`}, 3)
	for _, pattern := range allStrings([]string{"%", "_", "a", "中", `\%`, `\_`, `\中`}, 4) {
		oracle := regexp.MustCompile("(?i)^" + toRegexp.Replace(pattern) + "$")
		for _, s := range texts {
			if got, want := Like(s, pattern, nil), oracle.MatchString(s); got != want {
				t.Fatalf("%q LIKE %q: got %v, want %v", s, pattern, got, want)
			}
		}
	}
}

// allStrings returns every concatenation of at most n elements.
func allStrings(elements []string, n int) []string {
	all := []string{""}
	if n > 0 {
		for _, rest := range allStrings(elements, n-1) {
			for _, first := range elements {
				all = append(all, first+rest)
			}
		}
	}
	return all
}
