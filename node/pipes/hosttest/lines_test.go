package hosttest

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// Both sides of a pipe create, extend and widen the same super table, in different orders.
func TestLinesOnBothSides(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		startPipe(t, a, b, twoWay)
		b.AwaitCount(t, "d", 0)
		const rounds = 8
		for round := range rounds {
			switch round {
			case 0:
				must(t, tool(t, a, b, twoWay).Stop(t.Context(), nil, nil))
			case rounds / 2:
				must(t, tool(t, a, b, twoWay).Restart(t.Context(), nil, nil))
			}
			var both sync.WaitGroup
			for i, s := range []*site{a, b} {
				text, at := strings.Repeat("x", 1<<(round+i)), yesterday+int64(2*round+i)
				lines := fmt.Sprintf("m,k=%s,t%d=1 c%d=1,s=%q %d\nm,k=same shared%d=1 %d", text, round^i, round^i, text, at, round, at)
				both.Go(func() { s.WriteLines(t, lines) })
			}
			both.Wait()
		}
		for _, s := range []*site{a, b} {
			s.AwaitRows(t, "SELECT COUNT(*) n, COUNT(k) k, SUM(LENGTH(s)) s, COUNT(c0) + COUNT(t0) + COUNT(c7) + COUNT(t7) + COUNT(shared7) c FROM d.m",
				"n=32", "k=32", "s=765", "c=10")
		}
		settle(t, a, b)
	})
}
