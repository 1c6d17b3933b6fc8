package node

import (
	"context"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// ageEvery is how often replicas are told that time has passed. They seldom write it down.
	ageEvery = time.Second
	// ageWithin is how long a round waits for groups that can't commit.
	ageWithin = 5 * time.Second
)

// ageRows lets rows grow old, whether or not anybody writes. The new vgroups of a split are
// left out until they serve: their rows are as old as the old ones say.
func (n *Node) ageRows(ctx context.Context) error {
	for last := time.Now(); loop.Pause(ctx, ageEvery) == nil; {
		elapsed := time.Since(last)
		last = last.Add(elapsed)
		round, cancel := context.WithTimeout(ctx, ageWithin)
		var all sync.WaitGroup
		view := n.host.View()
		for number, shard := range n.host.Shards() {
			if g, ok := view.Group(number); !ok || !view.Serves(g) && !view.InTrash(number) {
				continue
			}
			all.Go(func() {
				if err := shard.(*vnode.Vnode).Age(round, elapsed); err != nil {
					n.log.Debug("the time of KEEP is not written: the next round tries again", "group", number, "err", err)
				}
			})
		}
		all.Wait()
		cancel()
	}
	return nil
}
