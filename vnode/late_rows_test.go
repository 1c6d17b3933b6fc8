package vnode

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

func TestPunctualWriteRemovesExpiredNotes(t *testing.T) {
	a := newAgingLeader(t, testConfig(t.TempDir()))
	notedTables := func() int {
		view, release, err := a.View()
		vtest.Must(t, err)
		defer release()
		return len(view.LateRows([]*catalog.Table{view.Catalog().Table("x")}, 0, 0).Tables)
	}
	if notedTables() != 1 {
		t.Fatal("the late rows have no notes")
	}

	a.wall = a.wall.Add(time.Hour)
	write(t, a.Vnode, insertInto("x", float64(time.Hour.Milliseconds()), 1, 1))
	if notedTables() != 0 {
		t.Error("the notes remain after an hour")
	}
}
