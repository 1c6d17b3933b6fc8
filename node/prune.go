package node

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// methodDeleted asks a leader which blocks are deleted. See docs/internals/format/store.md.
const methodDeleted = "vgroup.deleted"

const (
	minPruneInterval = 2 * time.Second
	maxPruneInterval = time.Minute
	// prunePauseFactor is the pause after a round, as a multiple of its duration. A round reads and
	// sends the index of every file.
	prunePauseFactor = 5
)

// pruneWhileBehind lets deletions free this host's disk while it lacks the space to receive them through
// the log (R52 in docs/internals/quorum.md).
func (n *Node) pruneWhileBehind(ctx context.Context) error {
	for pause := minPruneInterval; loop.Pause(ctx, pause) == nil; {
		level := n.disk.Level()
		began := time.Now()
		for g, shard := range n.host.Shards() {
			behind := level == disk.SpaceNone || !n.host.UpToDate(g)
			if level < disk.SpaceTight || !behind {
				continue
			}
			err := shard.(*vnode.Vnode).Prune(ctx, func(ctx context.Context, request []byte) ([]byte, error) {
				return n.host.AskLeader(ctx, g, methodDeleted, request)
			})
			if err != nil {
				n.log.Debug("removing deleted rows failed; retrying in the next round", "group", g, "err", err)
			}
		}
		pause = min(minPruneInterval+prunePauseFactor*time.Since(began), maxPruneInterval)
	}
	return nil
}

func (n *Node) serveDeleted(_ context.Context, _ id.UUID, g id.Group, request []byte) ([]byte, error) {
	s, ok := n.host.Shard(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return s.(*vnode.Vnode).DeletedRanges(request) // openShard returns no other type
}
