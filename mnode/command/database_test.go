package command

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestDatabaseNames(t *testing.T) {
	v := &meta.View{Dnodes: []meta.Dnode{{ID: 1, UUID: uuidA}}, NextGroup: firstVgroup}
	for name, ok := range map[string]bool{
		"plant": true, strings.Repeat("x", 64): true, "schema": true,
		"": false, "a.b": false, "a/b": false, strings.Repeat("x", 64+1): false,
		"information_schema": false, "Information_Schema": false, "performance_schema": false,
	} {
		r := onFirstDnode(name, "").apply(v.Clone(), t0)
		if got := r.Err == nil; got != ok {
			t.Errorf("create database %q: got %v, want accepted: %v", name, r.Err, ok)
		}
	}
}

func TestAlterKeep(t *testing.T) {
	v := &meta.View{Databases: []meta.Database{{Name: "d", Options: meta.DefaultOptions(), Groups: []id.Group{2}}}}
	for _, step := range []struct {
		minutes, want int64
		orders        int
	}{
		{7 * meta.MinutesPerDay, 7 * meta.MinutesPerDay, 1},
		{6, 7 * meta.MinutesPerDay, 1}, // 6 minutes, probably meant as months
		{365000*meta.MinutesPerDay + 1, 7 * meta.MinutesPerDay, 1},
		{30 * meta.MinutesPerDay, 30 * meta.MinutesPerDay, 2},
		{7 * meta.MinutesPerDay, 7 * meta.MinutesPerDay, 3}, // not a duplicate of the first
	} {
		Define{Database: "d", Text: meta.SQL(meta.FormatMinutes(step.minutes)), KeepMinutes: step.minutes}.apply(v, time.Time{})
		o := v.Databases[0].Options
		if o.KeepMinutes != step.want || len(v.Definitions) != step.orders || o.FirstKeep() != meta.DefaultOptions().FirstKeep() {
			t.Errorf("%+v: got %+v and %d definitions", step, o, len(v.Definitions))
		}
	}
}

func TestRetention(t *testing.T) {
	v := &meta.View{Databases: []meta.Database{{Name: "d", Options: meta.DefaultOptions()}}}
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
