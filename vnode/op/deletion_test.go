package op

import (
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

var (
	deleteGrace = catalog.Grace{Dropped: 1_798_314_312_410, Until: 1_798_400_712_410}
	deletionKey = catalog.DeletionKey{Owner: 9, ID: deleteGrace.Dropped}
)

func TestUndoableDeleteFormats(t *testing.T) {
	tables := []catalog.ObjectID{3, 1 << 30}
	for name, want := range map[string]Op{
		"delete-grace.golden": Delete{
			Table: "st", Stable: true, Range: block.Range{From: -5, To: 9}, Rows: 7, Numbered: Numbered{4, 2},
			Filtered: true, TableIDs: tables, Grace: deleteGrace, Text: "DELETE FROM st",
		},
		"enddelete-purge.golden":  EndDelete{DeletionKey: deletionKey, HLCTime: 1 << 60, Tables: tables},
		"enddelete-undone.golden": EndDelete{DeletionKey: deletionKey, HLCTime: 1 << 60, Undone: true},
	} {
		d := unpack.Checked(golden.CheckFormat(t, name, Append([]byte{byte(want.Kind())}, want)))
		if got := Decode(&d, Kind(d.Byte())); d.End() != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, d.End(), want)
		}
	}
}

func TestAdoptHoldsFormat(t *testing.T) {
	token := FencingToken{Round: 1, Term: 2, Sequence: 3}
	want := []ShippedHolds{
		{Object: 12, Holds: catalog.Holds{
			Held:  []catalog.Hold{{ID: deletionKey.ID, Super: true, Range: block.Range{From: -5, To: 9}, UpTo: block.Version{HLCTime: 1 << 60, Origin: 7}}},
			Final: catalog.RangeTombstones{{Range: block.Range{From: 20, To: 30}, UpTo: block.Version{HLCTime: 1 << 59, Origin: 8}, Index: 6}},
		}},
		{Deletion: catalog.Deletion{DeletionKey: deletionKey, Until: deleteGrace.Until, HLCTime: 1 << 60, Text: "DELETE FROM st", Incomplete: true}},
	}
	request := token.Append([]byte{byte(KindAdoptHolds)})
	for _, s := range want {
		request = s.Append(request)
	}
	d := unpack.Checked(golden.CheckFormat(t, "adoptholds.golden", request)[1:])
	if gotToken, got := DecodeHoldBatch(&d); d.End() != nil || gotToken != token || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %+v, %v, want %+v, %+v", gotToken, got, d.End(), token, want)
	}
}
