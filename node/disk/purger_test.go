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
		return TrashItem{sql.Dropped{Object: sql.TableName{Database: name}, ID: dropped.UnixMilli()}, dropped.Add(day).UnixMilli(), led, here, name == "recovered"}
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
		p.SpaceLevel = func() SpaceLevel { return step.level }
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
			Log: slog.New(slog.DiscardHandler), SpaceLevel: func() SpaceLevel { return SpaceAmple }, DropGrace: grace,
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

// An operator who drops many small tables to free disk space does not wait one round per table.
func TestPurgerEscalatesWhileDiskIsFull(t *testing.T) {
	left := 900
	p := Purger{
		Log: slog.New(slog.DiscardHandler), SpaceLevel: func() SpaceLevel { return SpaceFull },
		Trash: func() []TrashItem { return slices.Repeat([]TrashItem{{Until: 1, Local: true}}, left) },
		Purge: func(context.Context, sql.Dropped) error { left--; return nil },
	}
	for _, want := range []int{899, 868, 0} {
		if p.purgeDue(t.Context(), time.UnixMilli(0), lowSpaceDelay); left != want {
			t.Fatalf("got %d tables in the trash, want %d", left, want)
		}
	}
}
