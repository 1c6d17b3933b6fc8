package mnode

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestAlterKeep(t *testing.T) {
	v := &View{Databases: []Database{{Name: "d", Options: DefaultOptions(), Groups: []id.Group{2}}}}
	for _, step := range []struct {
		minutes, want int64
		orders        int
	}{
		{7 * minutesPerDay, 7 * minutesPerDay, 1},
		{6, 7 * minutesPerDay, 1}, // 6 minutes, probably meant as months
		{maxKeep + 1, 7 * minutesPerDay, 1},
		{30 * minutesPerDay, 30 * minutesPerDay, 2},
		{7 * minutesPerDay, 7 * minutesPerDay, 3}, // not a duplicate of the first
	} {
		Define{Database: "d", Text: SQL(FormatMinutes(step.minutes)), KeepMinutes: step.minutes}.apply(v, time.Time{})
		o := v.Databases[0].Options
		if o.KeepMinutes != step.want || len(v.Definitions) != step.orders || o.FirstKeep() != DefaultOptions().FirstKeep() {
			t.Errorf("%+v: got %+v and %d definitions", step, o, len(v.Definitions))
		}
	}
}
