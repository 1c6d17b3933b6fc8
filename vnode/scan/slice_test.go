package scan_test

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

func TestFirstDifference(t *testing.T) {
	a, b, c := scan.TableDigest{ID: 1, Name: "a"}, scan.TableDigest{ID: 2, Name: "b"}, scan.TableDigest{ID: 3, Name: "c"}
	all := scan.SliceDigest{Tables: []scan.TableDigest{a, b, c}}
	for _, other := range []struct {
		tables []scan.TableDigest
		next   int64
		want   string
	}{
		{[]scan.TableDigest{a, b, c}, 0, ""},
		{[]scan.TableDigest{a, b, c}, 1, "c"},
		{[]scan.TableDigest{a, b}, 0, "c"},
		{[]scan.TableDigest{a, c}, 0, "b"},
		{[]scan.TableDigest{{Name: "first"}, a, b}, 0, "first"},
		{[]scan.TableDigest{a, {ID: 2, Name: "b", Sum: 1}, c}, 0, "b"},
	} {
		d := scan.SliceDigest{Tables: other.tables, Next: scan.SliceStart{From: other.next}}
		for _, pair := range [][2]scan.SliceDigest{{all, d}, {d, all}} {
			if table, differ := pair[0].FirstDifference(pair[1]); differ != (other.want != "") || differ && table != other.want {
				t.Errorf("%+v: got %q, %t, want %q", pair, table, differ, other.want)
			}
		}
	}
}

func TestChecksumUpTo(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.WriteEach(t, v, vtest.CreateSensor("t"), vtest.InsertInto("t", 1, 1, 1))
	checksum := func(cut hlc.Timestamp, maxRows uint64) block.RowSum {
		view := vtest.LiveView(t, v).OpenAll()
		defer view.Close()
		r := scan.NewReader(view)
		defer r.Close()
		r.SkipNewerThan = cut
		sum, err := r.ChecksumUpTo(t.Context(), catalog.WithCurrentSchema(v.Table("t")), block.Range{}.OrAllTime(), cut, maxRows)
		vtest.Must(t, err)
		return sum
	}
	cut, want := v.AppliedHLCTime(), checksum(scan.AllVersions, 9)
	vtest.WriteEach(t, v, vtest.InsertInto("t", 2, 2, 2), vtest.InsertInto("t", 3, 3, 3))
	if got := checksum(scan.AllVersions, 1); got.Rows != 2 {
		t.Errorf("got %d rows, want a stop after the row that exceeds the limit", got.Rows)
	}
	for range 2 {
		if at, before := checksum(cut, 9), checksum(cut-1, 9); at != want || before != (block.RowSum{}) {
			t.Errorf("got %v at the first write and %v before it, want %v and nothing", at, before, want)
		}
		vtest.FlushAndCompact(t, v)
	}
}
