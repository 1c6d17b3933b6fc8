package terms

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestCompare(t *testing.T) {
	own := History{{2, 1, 2, 100}, {4, 1, 101, 120}}
	for _, c := range []struct {
		name      string
		other     History
		conflicts bool
	}{
		{"prefix", History{{2, 1, 2, 50}}, false},
		{"continuation", History{{4, 0, 110, 130}, {5, 2, 131, 140}}, false},
		{"term without entries", History{{3, 2, 0, 0}}, false},
		{"later term replaces the last entry", History{{5, 2, 120, 500}}, true},
		{"shorter log", History{{5, 2, 90, 90}}, true},
		{"earlier term continues", History{{2, 1, 2, 101}}, true},
		{"same positions from another leader", History{{4, 2, 101, 120}}, true},
		{"another leader without entries", History{{4, 2, 0, 0}}, true},
	} {
		for _, err := range []error{own.Compare(c.other), c.other.Compare(own)} {
			if (err != nil) != c.conflicts {
				t.Errorf("%s: got %v, want conflict %t", c.name, err, c.conflicts)
			}
		}
	}
}

func TestAdd(t *testing.T) {
	var h History
	changed := []bool{h.Add(Span{3, 1, 0, 0}), h.Add(Span{3, 0, 7, 8}), h.Add(Span{3, 0, 8, 9}), h.Add(Span{3, 1, 0, 0}), h.Add(Span{2, 0, 2, 6})}
	if !slices.Equal(h, History{{2, 0, 2, 6}, {3, 1, 7, 9}}) || !slices.Equal(changed, []bool{true, true, false, false, true}) {
		t.Errorf("got %v, changed %v", h, changed)
	}
	if got, want := string(h.Encode()), "\x02\x02\x00\x02\x06\x03\x01\x07\x09"; got != want {
		t.Errorf("encoded as %x, want %x", got, want)
	}
	for term := range id.Term(MaxSpans) {
		h.Add(Span{Term: 10 + term})
	}
	if len(h) != MaxSpans || h[0].Term != 10 {
		t.Errorf("%d spans from term %d, want the newest %d", len(h), h[0].Term, MaxSpans)
	}
}

func FuzzDecode(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(History{{2, 1, 2, 100}, {4, 1, 0, 0}}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := Decode(b)
		if err != nil {
			return
		}
		if again, err := Decode(h.Encode()); err != nil || !slices.Equal(h, again) {
			t.Errorf("%v became %v: %v", h, again, err)
		}
	})
}
