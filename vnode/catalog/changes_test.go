package catalog

import (
	"math"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// FuzzDayVersions sets the ranges that pairs of bytes give, and compares the result with a version for
// each timestamp.
func FuzzDayVersions(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{1, 2, 2, 3, 200, 250, 240, 9, 2, 4, 0, 5})
	f.Fuzz(func(t *testing.T, bounds []byte) {
		DecodeDayVersions(new(unpack.From(bounds)), 100)
		s, err := store.Open(store.Config{Dir: t.TempDir(), Disk: store.NewDisk(nil)})
		if err != nil {
			t.Fatal(err)
		}
		SetDayVersion(s, block.Range{}.OrAllTime(), DayVersion{})
		want := map[int64]id.Index{}
		for i := range min(len(bounds)/2, 20) {
			days := block.Range{From: int64(int8(bounds[2*i])), To: int64(int8(bounds[2*i+1]))}
			for ts := days.From; ts < days.To; ts++ {
				want[ts] = id.Index(i + 1)
				SetDayVersion(s, days, DayVersion{Index: want[ts]})
			}
		}
		got, err := ReadDayVersions(s.Records())
		if decoded := DecodeDayVersions(new(unpack.From(got.Append(nil))), 100); err != nil || !slices.Equal(decoded, got) {
			t.Fatalf("%v, %v is decoded as %v", got, err, decoded)
		}
		for ts := int64(math.MinInt8 - 1); ts <= math.MaxInt8; ts++ {
			if version := got[slices.IndexFunc(got, func(x VersionedDays) bool { return x.To > ts })]; version.Index != want[ts] {
				t.Fatalf("timestamp %d has the index %d, want %d", ts, version.Index, want[ts])
			}
		}
	})
}

func TestComparingDayVersions(t *testing.T) {
	const first, last = math.MinInt64, math.MaxInt64
	l := DayVersions{{10, DayVersion{Index: 1}}, {20, DayVersion{Index: 3}}, {last, DayVersion{Index: 2}}}
	for name, c := range map[string]struct{ got, want block.Ranges }{
		"after entry 1":    {l.ChangedAfter(1), block.Ranges{{From: 10, To: last}}},
		"after entry 2":    {l.ChangedAfter(2), block.Ranges{{From: 10, To: 20}}},
		"after entry 3":    {l.ChangedAfter(3), nil},
		"equal":            {l.Differences(l.From(first)), nil},
		"unknown":          {l.Differences(nil), block.Ranges{{From: first, To: last}}},
		"expired in range": {l.Differences(l.From(15)), block.Ranges{{From: first, To: 15}}},
		"expired to bound": {l.From(10).Differences(l), block.Ranges{{From: first, To: 10}}},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
	if got := l.From(10); len(got) != len(l) {
		t.Errorf("got %v, which has an empty range", got)
	}
}
