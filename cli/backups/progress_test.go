package backups

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
)

func TestProgressShowsTheTimeLeft(t *testing.T) {
	first, second := backup.Shard{Database: "d", Group: 2}, backup.Shard{Database: "d", Group: 3}
	days := []backup.Day{{Number: 1, Rows: 9e6}, {Number: 2, Rows: 1e6}}
	changed := func(d backup.Day) bool { return d.Number == 2 }
	unknown := []backup.PartSummary{{Shard: first}, {Shard: second}}
	for _, c := range []struct {
		vgroups []backup.PartSummary
		at      backup.PartSummary
		want    string
	}{
		{unknown, backup.PartSummary{Shard: first, Tables: 5}, "scanning 5 tables of d, vgroup 2"},
		{unknown, backup.PartSummary{Shard: first, Days: days, Rows: 5e5}, "about 3 min left: 500,000 rows (50 %) of d, vgroup 2"},
		{unknown, backup.PartSummary{Shard: second, Days: days, Rows: 5e5}, "about 20 s left: 500,000 rows (50 %) of d, vgroup 3"},
		{[]backup.PartSummary{{Shard: first, Rows: 1e6}, {Shard: second, Rows: 9e6}}, backup.PartSummary{Shard: second, Tables: 5}, "about 9 min left: scanning 5 tables of d, vgroup 3"},
		{nil, backup.PartSummary{Shard: first, Days: days, Rows: 5e5}, "500,000 rows (50 %) of d, vgroup 2"},
	} {
		e := estimate{vgroups: c.vgroups}
		if got := e.line(c.at, changed, e.began.Add(time.Minute+50*time.Millisecond)); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
