package expr

import (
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
		{"a%b", `a\%b`, true}, {"axb", `a\%b`, false}, {"a_b", `a\_b`, true}, {"ABC", "abc", false},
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
