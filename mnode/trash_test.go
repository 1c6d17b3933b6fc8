package mnode

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func (w *testCluster) trash(d *datadriven.TestData, name string) string {
	var dropped int64
	d.ScanArgs(w.t, "id", &dropped)
	as := name
	d.MaybeScanArgs(w.t, "as", &as)
	return outcome1(w.commit(map[string]Command{
		"trash-database":  DropDatabase{Name: name, Grace: Grace{Dropped: dropped, Until: dropped + 86_400_000}},
		"undrop-database": UndropDatabase{Name: name, Dropped: dropped, As: as},
		"purge-database":  PurgeDatabase{Name: name, Dropped: dropped},
	}[d.Cmd]))
}

func TestScratchDatabasesPushOutNoRealOne(t *testing.T) {
	w := newTestCluster(t, false)
	live := func(name string, span time.Duration) {
		w.create(name, DefaultOptions(), []id.Host{1})
		w.settle(nil)
		w.now = w.now.Add(span)
		w.commit(DropDatabase{Name: name, Grace: Grace{Dropped: w.now.UnixMilli()}})
	}
	live("plant", time.Hour)
	for i := range 2 * maxTrashed {
		live(fmt.Sprint("scratch", i), time.Second)
	}
	w.settle(nil)
	if len(w.v.Trash) != maxTrashed || w.v.Trash[0].Name != "plant" || len(w.v.Groups) != 1+2*maxTrashed {
		t.Errorf("got %d groups and the trash %+v, want plant and %d others", len(w.v.Groups), w.v.Trash, maxTrashed-1)
	}
}
