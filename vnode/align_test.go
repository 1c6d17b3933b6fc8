package vnode

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A split preserves the serial and the revision by which vgroups align a super table.
func TestSplitKeepsRevisions(t *testing.T) {
	s := newTestSplit(t, 1)
	create := op.CreateStable{Name: "st", Columns: createSensor("st").(op.CreateTable).Columns, Tags: []sql.Column{{Name: "x", Type: sql.TypeInt}}}
	again := create
	create.Number, again.Number = 3, 8
	writeEach(t, s.Old, create, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}, Numbered: op.Numbered{Number: 5}}, again)
	s.Finish(t, s.Shipper(), 1)
	live, dropped := s.Next[0].Stable("st"), s.Next[0].Trashed()[0].Stable
	got := [...]uint64{dropped.Serial, dropped.Schema().Revision, live.Serial, live.Schema().Revision}
	if want := [...]uint64{3, 5, 8, 8}; got != want {
		t.Errorf("got the serials and revisions %v, want %v", got, want)
	}
}
