package disk

import (
	"context"
	"log/slog"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// MethodDeleted asks a leader which blocks are deleted. See docs/internals/format/store.md.
const MethodDeleted = "vgroup.deleted"

const (
	minPruneInterval = 2 * time.Second
	maxPruneInterval = time.Minute
	// prunePauseFactor is the pause after a round, as a multiple of its duration. A round reads and
	// sends the index of every file.
	prunePauseFactor = 5
)

// A Pruner lets deletions free this host's disk while it lacks the space to receive them through
// the log (R52 in docs/internals/quorum.md).
type Pruner struct {
	Monitor *Monitor
	Host    Host
	Log     *slog.Logger
}

// Run prunes until ctx ends.
func (p *Pruner) Run(ctx context.Context) error {
	for pause := minPruneInterval; loop.Pause(ctx, pause) == nil; {
		level := p.Monitor.Level()
		began := time.Now()
		for _, v := range p.Host.Vnodes() {
			g := v.Group()
			behind := level == SpaceNone || !p.Host.UpToDate(g)
			if level < SpaceTight || !behind {
				continue
			}
			err := v.Prune(ctx, func(ctx context.Context, request []byte) ([]byte, error) {
				return p.Host.AskLeader(ctx, g, MethodDeleted, request)
			})
			if err != nil {
				p.Log.Debug("removing deleted rows failed; retrying in the next round", "group", g, "err", err)
			}
		}
		pause = min(minPruneInterval+prunePauseFactor*time.Since(began), maxPruneInterval)
	}
	return nil
}

// Serve handles MethodDeleted.
func (p *Pruner) Serve(_ context.Context, _ id.UUID, g id.Group, request []byte) ([]byte, error) {
	v, ok := p.Host.AnyVnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return v.DeletedRanges(request)
}
