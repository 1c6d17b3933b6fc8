package node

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
	database := func(name string, led, here bool) kept {
		return kept{sql.Dropped{Of: sql.TableName{Database: name}, ID: dropped.UnixMilli()}, dropped.Add(day).UnixMilli(), led, here, name == "recovered"}
	}
	trash := []kept{database("elsewhere", true, false), database("old", false, true), database("new", false, true), database("recovered", true, false)}
	p := purger{log: slog.New(slog.DiscardHandler), trash: func() []kept { return slices.Clone(trash) }}
	p.purge = func(_ context.Context, d sql.Dropped) error {
		trash = slices.DeleteFunc(trash, func(k kept) bool { return k.Dropped == d })
		return nil
	}
	for _, step := range []struct {
		what        string
		clock, span time.Duration
		tight       bool
		left        string
	}{
		{"the clock leaps a year for some minutes", 365 * day, 9 * time.Minute, false, "elsewhere old new recovered"},
		{"it is set right", time.Hour, time.Hour, false, "elsewhere old new recovered"},
		{"it leaps again", 365 * day, 9 * time.Minute, false, "elsewhere old new recovered"},
		{"the disk needs room for a moment", time.Hour, tightFor - purgeEvery, true, "elsewhere old new recovered"},
		{"it lasts: the oldest one that is here goes", time.Hour, tightFor, true, "elsewhere new recovered"},
		{"the grace is over: that is for the master to say", day, 11 * time.Minute, false, "new recovered"},
		{"after tnode recover there is a second grace", 2 * day, day, false, "new"},
	} {
		p.tight = func() bool { return step.tight }
		for range step.span / purgeEvery {
			p.look(t.Context(), dropped.Add(step.clock), purgeEvery)
		}
		var left []string
		for _, k := range trash {
			left = append(left, k.Of.Database)
		}
		if got := strings.Join(left, " "); got != step.left {
			t.Fatalf("%s: got %q, want %q", step.what, got, step.left)
		}
	}
}
