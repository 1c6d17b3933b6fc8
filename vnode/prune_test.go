package vnode

import (
	"context"
	"testing"

	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func TestPrune(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		prune := func(v, leader *Vnode) error {
			return v.Prune(p.Context(), func(_ context.Context, request []byte) ([]byte, error) { return leader.DeletedRanges(request) })
		}
		// Rows that are newer than their tombstone must stay.
		write(p, p.a, op.Delete{Table: "t1", Range: block.Range{}.OrAllTime()})
		p.insert(1, 0, 20)
		catchUp(p, p.b, p.log)
		flushNow(p, p.b)
		must(p, prune(p.b, p.a))
		wantSame(p, p.b, p.a)

		// A replica that is behind would take a new table for a purged one.
		p.insert(pairTables, 0, 10)
		flushNow(p, p.a)
		if prune(p.a, p.b) == nil {
			p.Error("a replica that is behind has answered")
		}

		before, _ := p.b.Size()
		write(p, p.a, op.Delete{Table: "t0", Range: block.Range{From: 1, To: testNow.UnixMilli() + pairRows*3/4}})
		must(p, prune(p.b, p.a))
		if after, _ := p.b.Size(); after > before/2 {
			p.Errorf("%d of %d bytes are left, want at most half", after, before)
		}
		must(p, p.b.Close())
		p.b = openTest(p, p.b.cfg, nil)
		catchUp(p, p.b, p.log)
		wantHealthy(p, p.b, p.a)
	})
}
