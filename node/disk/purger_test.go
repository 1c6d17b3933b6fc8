package disk

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func TestPurger(t *testing.T) {
	const day = 24 * time.Hour
	dropped := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)
	database := func(name string, led, here bool) TrashItem {
		size := sized(0)
		if here {
			size = sized(1 << 30)
		}
		return TrashItem{sql.Dropped{Object: sql.TableName{Database: name}, ID: dropped.UnixMilli()}, dropped.Add(day).UnixMilli(), led, size, name == "recovered"}
	}
	trash := []TrashItem{database("elsewhere", true, false), database("old", false, true), database("new", false, true), database("recovered", true, false)}
	p := Purger{Log: slog.New(slog.DiscardHandler), Trash: func() []TrashItem { return slices.Clone(trash) }}
	p.Purge = func(_ context.Context, d sql.Dropped) error {
		trash = slices.DeleteFunc(trash, func(k TrashItem) bool { return k.Dropped == d })
		return nil
	}
	for _, step := range []struct {
		what        string
		clock, span time.Duration
		level       SpaceLevel
		left        string
	}{
		{"the clock jumps a year ahead for a few minutes", 365 * day, 9 * time.Minute, SpaceLow, "elsewhere old new recovered"},
		{"the clock is corrected", time.Hour, time.Hour, SpaceLow, "elsewhere old new recovered"},
		{"the clock jumps again", 365 * day, 9 * time.Minute, SpaceLow, "elsewhere old new recovered"},
		{"disk space is briefly low", time.Hour, lowSpaceDelay - purgeInterval, SpaceTight, "elsewhere old new recovered"},
		{"the WAL accepts no entries, so nothing is purged", time.Hour, 4 * lowSpaceDelay, SpaceNone, "elsewhere old new recovered"},
		{"disk space stays low: the oldest local item is purged", time.Hour, lowSpaceDelay, SpaceTight, "elsewhere new recovered"},
		{"the grace period expires: only the leader purges", day, 11 * time.Minute, SpaceLow, "new recovered"},
		{"tnode recover adds a second grace period", 2 * day, day, SpaceLow, "new"},
	} {
		var m Monitor
		m.mu.measured = step.level
		p.Shortage = m.Shortage
		for range step.span / purgeInterval {
			p.purgeDue(t.Context(), dropped.Add(step.clock), purgeInterval)
		}
		var left []string
		for _, k := range trash {
			left = append(left, k.Object.Database)
		}
		if got := strings.Join(left, " "); got != step.left {
			t.Fatalf("%s: got %q, want %q", step.what, got, step.left)
		}
	}
}

// A DROP under a clock that is behind after an outage gets a grace period that has already ended.
func TestPurgerWaitsForRunningTime(t *testing.T) {
	const day = 24 * time.Hour
	for grace, want := range map[time.Duration]time.Duration{time.Minute: time.Minute, day: day, 30 * day: day} {
		dropped, purged := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC), false
		p := Purger{
			Log: slog.New(slog.DiscardHandler), Shortage: func() int64 { return 0 }, DropGrace: grace,
			Trash: func() []TrashItem {
				return []TrashItem{{Dropped: sql.Dropped{ID: dropped.UnixMilli()}, Until: dropped.Add(grace).UnixMilli(), IsLeader: true}}
			},
			Purge: func(context.Context, sql.Dropped) error { purged = true; return nil },
		}
		var waited time.Duration
		for ; !purged && waited <= 2*want; waited += purgeInterval {
			p.purgeDue(t.Context(), dropped.Add(grace+2*day+waited), purgeInterval)
		}
		if waited < want || waited > want+2*purgeInterval {
			t.Errorf("dropGrace %v: purged after %v, want %v", grace, waited, want)
		}
	}
}

func sized(bytes int64) []func(context.Context) (int64, error) {
	return []func(context.Context) (int64, error){func(context.Context) (int64, error) { return bytes, nil }}
}

func TestPurgerFreesOnlyWhatEndsTheShortage(t *testing.T) {
	for name, c := range map[string]struct{ sizes, want []int64 }{
		"too little":              {[]int64{400, 499}, nil},
		"oldest first":            {[]int64{400, 500, 1000}, []int64{400, 500}},
		"a small table is spared": {[]int64{1, 0, 1000, 2}, []int64{1000}},
		"many in one round":       {slices.Repeat([]int64{1}, 1000), slices.Repeat([]int64{1}, 900)},
	} {
		var trash []TrashItem
		for _, size := range c.sizes {
			trash = append(trash, TrashItem{Dropped: sql.Dropped{ID: size}, Sizes: sized(size)})
		}
		var got []int64
		p := Purger{
			Log: slog.New(slog.DiscardHandler), Shortage: func() int64 { return 900 }, Trash: func() []TrashItem { return trash },
			Purge: func(_ context.Context, d sql.Dropped) error { got = append(got, d.ID); return nil },
		}
		if p.purgeDue(t.Context(), time.UnixMilli(0), lowSpaceDelay); !slices.Equal(got, c.want) {
			t.Errorf("%s: purged %v, want %v", name, got, c.want)
		}
	}
}

func TestShortageOfPeerEqualsItsOwn(t *testing.T) {
	m := NewMonitor(t.TempDir(), 16<<20, func(SpaceLevel) {}, slog.New(slog.DiscardHandler))
	m.record(70<<20, 1<<30)
	if got := ShortageOfPeer(m.Usage(), m.Pressure().ReserveBytes); got != m.Shortage() {
		t.Errorf("got %d bytes, want %d", got, m.Shortage())
	}
}
