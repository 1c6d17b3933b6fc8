package mnode

import (
	"math"
	"testing"
	"time"
)

func TestRetention(t *testing.T) {
	v := &View{Databases: []Database{{Name: "d", Options: DefaultOptions()}}}
	for _, c := range []struct {
		kib        int64
		disk, want uint64
	}{
		{0, 1 << 40, 8 << 30},
		{0, 10 << 30, 1 << 30},
		{0, 0, 8 << 30},
		{64, 1 << 40, 64 << 10},
		{5 << 20, 10 << 30, 5 << 30},
		{-1, 1 << 30, math.MaxInt64},
		{1 << 60, 1 << 30, math.MaxInt64},
	} {
		AlterRetention{"d", c.kib}.apply(v, time.Time{})
		if o := v.Databases[0].Options; o.RetentionBytes(c.disk) != c.want || len(o.Others) != 1 {
			t.Errorf("%+v: got %d with %v", c, o.RetentionBytes(c.disk), o)
		}
	}
}

// FuzzRetention checks that any option value, which may come from another cluster, yields a valid
// budget.
func FuzzRetention(f *testing.F) {
	f.Add("18014398509481984") // 2^64 bytes
	f.Add("x")
	f.Fuzz(func(t *testing.T, text string) {
		o := Options{Others: []Option{{optionRetention, text}}}
		if got := o.RetentionBytes(1 << 30); got == 0 || got > math.MaxInt64 {
			t.Errorf("got %d", got)
		}
	})
}
