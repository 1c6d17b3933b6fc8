package vnode

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// A split preserves the serial and the revision by which vgroups align a super table.
func TestSplitKeepsRevisions(t *testing.T) {
	s := newTestSplit(t, 1)
	create := CreateStable{Name: "st", Columns: createSensor("st").(CreateTable).Columns, Tags: []sql.Column{{Name: "x", Type: sql.TypeInt}}}
	again := create
	create.Number, again.Number = 3, 8
	writeEach(t, s.old, create, Trash{Name: "st", Stable: true, Grace: Grace{1, 2}, Numbered: Numbered{Number: 5}}, again)
	s.finish(t, s.shipper(), 1)
	live, dropped := s.next[0].Stable("st"), s.next[0].Trashed()[0].Stable
	got := [...]uint64{dropped.serial, dropped.Schema().revision, live.serial, live.Schema().revision}
	if want := [...]uint64{3, 5, 8, 8}; got != want {
		t.Errorf("got the serials and revisions %v, want %v", got, want)
	}
}
