package delta_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// comparedRanges returns the ranges of the checksums that a resync sends in steps of the given size.
func comparedRanges(a, b *vtest.Site, scope delta.Scope, bytes int) (ranges []block.Range) {
	pin, err := a.StartResync(a.T.Context(), 1, false, nil)
	a.Must(err)
	for at := (delta.Cursor{}); !at.End; {
		batch, _, err := delta.ResyncStep(a.T.Context(), a, &at, pin.ResyncStart, scope, bytes, a.Sink(b))
		a.Must(err)
		for _, p := range batch.Payloads[0] {
			for _, r := range p.Ranges {
				ranges = append(ranges, r.Range)
			}
		}
	}
	return ranges
}

func TestResyncComparesOnlyItsScope(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	const day = float64(24 * time.Hour / time.Millisecond)
	rowOn := func(days int) block.Range {
		ts := vtest.Now.AddDate(0, 0, days).UnixMilli()
		return block.Range{From: ts, To: ts + 1}
	}
	a.Exec(vtest.CreatePumps, vtest.Pump(-4*day, 1, 1, -3*day, 1, 1, -2*day, 1, 1, -day, 1, 1))
	a.Must(a.Ship(b))
	base := id.Index(len(a.Log.Entries))
	a.Exec(vtest.Pump(-4*day, 2, 2), vtest.Pump(-2*day, 2, 2))
	check := func(name string, scope delta.Scope, bytes int, want ...block.Range) {
		t.Helper()
		if got := comparedRanges(a, b, scope, bytes); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	check("changed days", delta.Scope{Base: base}, 1<<20, rowOn(-4), rowOn(-2))
	check("in the smallest steps", delta.Scope{Base: base}, 1, rowOn(-4), rowOn(-2))
	check("later pass", delta.Scope{Base: base, Within: block.Ranges{{From: rowOn(-3).From, To: rowOn(-1).To}}}, 1<<20, rowOn(-2))
	check("no change", delta.Scope{Base: id.Index(len(a.Log.Entries))}, 1<<20)

	_, err := a.Propose(t.Context(), op.KindSetPipes, []byte{op.PipesResync})
	a.Must(err)
	check("forced resync", delta.Scope{Base: base}, 1<<20, block.Range{From: rowOn(-4).From, To: rowOn(-1).To})
}
