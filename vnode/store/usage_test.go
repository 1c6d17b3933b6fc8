package store

import (
	"slices"
	"testing"
)

func TestUsageTrim(t *testing.T) {
	u := Usage[string]{Parts: map[string]Amount{"a": {1, 9}, "b": {2, 1}, "c": {2, 2}}}
	u.Trim(2)
	if got := u.Largest(); !slices.Equal(got, []string{"c", "b"}) {
		t.Errorf("got %q, want c and b", got)
	}
}
