package plan

import (
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func (w *testCluster) trash(d *datadriven.TestData, name string) string {
	var dropped int64
	d.ScanArgs(w.t, "id", &dropped)
	as := name
	d.MaybeScanArgs(w.t, "as", &as)
	return formatResult(w.commit(map[string]command.Command{
		"trash-database":  command.DropDatabase{Name: name, Grace: meta.Grace{Dropped: dropped, Until: dropped + 86_400_000}},
		"undrop-database": command.UndropDatabase{Name: name, Dropped: dropped, As: as},
		"purge-database":  command.PurgeDatabase{Name: name, Dropped: dropped},
	}[d.Cmd]))
}

func TestScratchDatabasesDoNotEvictLongLivedOne(t *testing.T) {
	const maxScratchOfName = 3 // as in package command
	w := newTestCluster(t, false)
	live := func(name string, span time.Duration) {
		w.create(name, meta.DefaultOptions(), []id.Host{1})
		w.settle(nil)
		w.now = w.now.Add(span)
		w.commit(command.DropDatabase{Name: name, Grace: meta.Grace{Dropped: w.now.UnixMilli()}})
	}
	live("plant", 24*time.Hour)
	for range 20 {
		live("test", time.Second)
	}
	w.settle(nil)
	if kept := 1 + maxScratchOfName; len(w.v.Trash) != kept || w.v.Trash[0].Name != "plant" || len(w.v.Groups) != 1+2*kept {
		t.Errorf("got %d groups and the trash %+v, want plant and %d others", len(w.v.Groups), w.v.Trash, maxScratchOfName)
	}
}
