package vnode

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

const dayMillis = 24 * 3600 * 1000

// onDays returns the arguments of vtest.Numbers for one row on each of the days, relative to testNow.
func onDays(days ...int) (triples []float64) {
	for _, day := range days {
		triples = append(triples, float64(day*dayMillis), 1, 1)
	}
	return triples
}

// changedDays returns the days from -9 to 0 that the ranges overlap.
func changedDays(ranges block.Ranges) (days []int) {
	for day := -9; day <= 0; day++ {
		if ts := testNow.UnixMilli() + int64(day*dayMillis); ranges.Within(ts, ts+1) != nil {
			days = append(days, day)
		}
	}
	return days
}

func dayVersions(t *testing.T, v *Vnode) catalog.DayVersions {
	versions, err := catalog.ReadDayVersions(vtest.LiveView(t, v).Records())
	must(t, err)
	return versions
}

func TestChangedDays(t *testing.T) {
	grace := catalog.Grace{Dropped: 1, Until: math.MaxInt64}
	twoDays := block.Range{From: testNow.UnixMilli() - 4*dayMillis, To: testNow.UnixMilli() - 3*dayMillis}
	all := []int{-9, -8, -7, -6, -5, -4, -3, -2, -1, 0}
	pumpDays := []int{-8, -7, -2, -1}                                     // those that were written since the super table was created
	midnight := func(day int) int { return day*dayMillis - 10*3600*1000 } // relative to testNow
	around := func(times ...int) (triples []float64) {
		for _, ts := range times {
			triples = append(triples, float64(midnight(-5)+ts), 1, 1)
		}
		return triples
	}
	twoTables := func(first, second int) op.Op {
		return op.Insert{Tables: append(insertInto("old", around(first)...).Tables, insertInto("young", around(second)...).Tables...)}
	}
	for _, c := range []struct {
		name   string
		before op.Op
		change op.Op
		want   []int
	}{
		{name: "one row", change: pump(onDays(-5)...), want: []int{-5}},
		{name: "late rows beside a current one", change: pump(onDays(-9, -6, -5, 0)...), want: []int{-9, -6, -5, 0}},
		{name: "a row at midnight after one of the day before", change: pump(around(-1, 0)...), want: []int{-6, -5}},
		{name: "the same in two tables", change: twoTables(-1, 0), want: []int{-6, -5}},
		{name: "the same in reverse order", change: twoTables(0, -1), want: []int{-6, -5}},
		{name: "the first and the last row of a day", change: pump(around(0, dayMillis-1)...), want: []int{-5}},
		{name: "DELETE of exactly a day", change: op.Delete{Table: "old", Range: millis(midnight(-5), midnight(-4))}, want: []int{-5}},
		{name: "DELETE across midnight", change: op.Delete{Table: "old", Range: millis(midnight(-5)-1, midnight(-5)+1)}, want: []int{-6, -5}},
		{name: "DELETE of a range", change: op.Delete{Table: "old", Range: twoDays}, want: []int{-4, -3}},
		{name: "DELETE of all rows", change: op.Delete{Table: "old", Range: block.Range{}.OrAllTime()}, want: all},
		{name: "DELETE in a young table", change: op.Delete{Table: "young", Range: block.Range{}.OrAllTime()}, want: []int{-1}},
		{name: "ADD COLUMN of a plain table", change: addColumn("young", false, intColumn("w")), want: []int{-1}},
		{name: "TTL", change: op.SetTTL{Table: "young", Days: 9}, want: []int{-1}},
		{name: "CREATE TABLE", change: createSensor("new")},
		{name: "ADD COLUMN", change: alterPumps(sql.AlterAdd, false, "w")},
		{name: "ADD TAG", change: alterPumps(sql.AlterAdd, true, "z")},
		{name: "DROP COLUMN", change: alterPumps(sql.AlterDrop, false, "n"), want: pumpDays},
		{name: "DROP TAG", change: alterPumps(sql.AlterDrop, true, "y"), want: pumpDays},
		{name: "RENAME COLUMN", change: vtest.RenamePumps("n", "m"), want: pumpDays},
		{name: "MODIFY COLUMN to DOUBLE", change: vtest.ToDouble("st", "n"), want: pumpDays},
		{name: "SET TAG", change: op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(5)}, want: pumpDays},
		{name: "DROP STABLE", change: op.Trash{Name: "st", Stable: true}, want: pumpDays},
		{name: "DROP of a young table", change: op.Trash{Name: "young"}, want: []int{-1}},
		{name: "UNDROP", before: op.Trash{Name: "young", Grace: grace}, change: op.Undrop{Name: "young", Dropped: 1}, want: []int{-1}},
		{name: "UNDROP STABLE", before: op.Trash{Name: "st", Stable: true, Grace: grace}, change: op.Undrop{Name: "st", Dropped: 1}, want: pumpDays},
		{
			name:   "DROP COLUMN of a plain table",
			change: op.Alter{Name: "young", Alteration: sql.Alteration{Action: sql.AlterDrop, Column: intColumn("n")}}, want: []int{-1},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			v, _ := leader(t, testConfig(t.TempDir()))
			writeEach(t, v, createSensor("old"), insertInto("old", onDays(all...)...),
				createPumps, pump(onDays(-8, -7, -2)...), createSensor("young"), insertInto("young", onDays(-1)...))
			if c.before != nil {
				write(t, v, c.before)
			}
			index, versions := v.Applied(), dayVersions(t, v)
			write(t, v, c.change)
			changed := vtest.LiveView(t, v).ChangedAfter(index)
			if got := changedDays(changed); !slices.Equal(got, c.want) {
				t.Errorf("got days %v, want %v", got, c.want)
			}
			if differ := dayVersions(t, v).Differences(versions); !slices.Equal(differ, changed) {
				t.Errorf("the versions differ in %v, want %v", differ, changed)
			}
		})
	}
}

// After a recovery or a restored data directory, other entries take the indexes of those that were lost.
func TestDayVersionsOfAnotherHistory(t *testing.T) {
	history := func(clock time.Time, day int) catalog.DayVersions {
		v, _ := leader(t, testConfig(t.TempDir()))
		writeEach(t, v, createSensor("t"), insertInto("t", onDays(-9, -8, -7)...))
		v.now = func() time.Time { return clock }
		write(t, v, insertInto("t", onDays(day, 0)...))
		return dayVersions(t, v)
	}
	lost, next := history(testNow.Add(time.Second), -8), history(testNow.Add(time.Minute), -7)
	if got, want := changedDays(next.Differences(lost)), []int{-8, -7, 0}; !slices.Equal(got, want) {
		t.Errorf("got days %v, want %v", got, want)
	}
}

// Before the first entry, and after a split, the versions of days are unknown.
func TestChangedDaysAreUnknownAtFirst(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	before := v.Applied()
	writeEach(t, v, createSensor("t"), insertInto("t", onDays(0)...))
	if got := changedDays(vtest.LiveView(t, v).ChangedAfter(before)); len(got) != 10 {
		t.Errorf("got days %v, want all", got)
	}
}

func TestDayVersionsAreBounded(t *testing.T) {
	cfg := testConfig(t.TempDir())
	cfg.Keep = 10 * 24 * time.Hour
	v, _ := leader(t, cfg)
	write(t, v, createSensor("t"))
	for day := -9; day < 0; day++ {
		writeEach(t, v, insertInto("t", onDays(day)...), insertInto("t", onDays(1000+10*day)...))
	}
	ageTo(t, v, testNow.Add(7*24*time.Hour))
	// They are the expired days, days -3 to -1, the next year, and the rest.
	if versions := dayVersions(t, v); len(versions) != 6 {
		t.Errorf("got %d versions, want 6: %v", len(versions), versions)
	}
}

func TestRotationShares(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createSensor("t"), insertInto("t", onDays(-2, -1, 0)...))
	flushAndCompact(t, v)
	end := int64(math.MaxInt64)
	for _, want := range [][]int{{0}, {-1}, {-9, -8, -7, -6, -5, -4, -3, -2}} {
		share, runs, err := vtest.LiveView(t, v).RotationShare(t.Context(), end)
		if got := changedDays(block.Ranges{share}); err != nil || runs != 3 || !slices.Equal(got, want) {
			t.Errorf("got the days %v in %d runs, %v, want %v in 3", got, runs, err, want)
		}
		end = share.From
	}
}
