package level

import (
	"testing"
	"time"
)

type part struct {
	Old string
	New int `level:"2"`
}

type whole struct {
	At    time.Time
	Parts []part
	One   *part
	Late  []byte `level:"3"`
}

// Only non-zero fields raise the level that is needed to read a value.
func TestOf(t *testing.T) {
	for _, c := range []struct {
		name string
		v    any
		want Level
	}{
		{"nothing new", whole{At: time.Now(), Parts: []part{{Old: "a"}}, One: &part{Old: "b"}}, None},
		{"in a list", whole{Parts: []part{{Old: "a"}, {New: 1}}}, 2},
		{"behind a pointer", &whole{One: &part{New: 1}}, 2},
		{"the highest counts", whole{One: &part{New: 1}, Late: []byte{1}}, 3},
		{"no struct", 7, None},
	} {
		if got := Of(c.v); got != c.want {
			t.Errorf("%s: level %d, want %d", c.name, got, c.want)
		}
	}
}

func TestHas(t *testing.T) {
	if !Newest.Has(First) || None.Has(First) || !None.Has(None) || Newest > Max {
		t.Error("a level must include itself and all earlier levels, and no others")
	}
}
