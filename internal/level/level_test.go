package level

import (
	"testing"
	"time"
)

type inner struct {
	Old string
	New int `level:"2"`
}

type outer struct {
	At    time.Time
	Parts []inner
	One   *inner
	Late  []byte `level:"3"`
}

// Only non-zero fields raise the level that is needed to read a value.
func TestOf(t *testing.T) {
	for _, c := range []struct {
		name string
		v    any
		want Level
	}{
		{"nothing new", outer{At: time.Now(), Parts: []inner{{Old: "a"}}, One: &inner{Old: "b"}}, None},
		{"in a list", outer{Parts: []inner{{Old: "a"}, {New: 1}}}, 2},
		{"behind a pointer", &outer{One: &inner{New: 1}}, 2},
		{"the highest counts", outer{One: &inner{New: 1}, Late: []byte{1}}, 3},
		{"no struct", 7, None},
	} {
		if got := Of(c.v); got != c.want {
			t.Errorf("%s: level %d, want %d", c.name, got, c.want)
		}
	}
}

func TestHas(t *testing.T) {
	if !Newest.Has(Third) || None.Has(Third) || !None.Has(None) || Newest > Max {
		t.Error("a level must include itself and all earlier levels, and no others")
	}
}
