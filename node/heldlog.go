package node

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// heldEvery is how often the logs that pipes hold are measured, and told their budgets.
	heldEvery = time.Second
	// growthLooks is over how many looks the growth of a held log is averaged.
	growthLooks = 60
	// longestRunway stands for all longer ones.
	longestRunway = 365 * 24 * time.Hour
)

// heldLog is what a replica's log takes for pipes, as of one look.
type heldLog struct {
	applied        id.Index
	bytes          uint64
	looks          int // that bytesPerSecond comes from
	bytesPerSecond float64
}

// next is h at the next look. newBytes is what the entries since the last one pin: while a stream keeps
// up the log does not grow, but it would by so much.
func (h heldLog) next(applied id.Index, bytes, newBytes uint64, elapsed time.Duration) heldLog {
	grown := max(newBytes, bytes-min(bytes, h.bytes))
	h.applied, h.bytes, h.looks = applied, bytes, min(h.looks+1, growthLooks)
	h.bytesPerSecond += (float64(grown)/elapsed.Seconds() - h.bytesPerSecond) / float64(h.looks)
	return h
}

// watchHeldLogs keeps budgets and n.heldLogs up to date. What is held the groups learn from their vnodes.
func (n *Node) watchHeldLogs(ctx context.Context) error {
	var before map[id.Group]heldLog
	for last := time.Now(); loop.Pause(ctx, heldEvery) == nil; last = time.Now() {
		logs := map[id.Group]heldLog{}
		for g, shard := range n.host.Shards() {
			v := shard.(*vnode.Vnode) // openShard makes no other kind
			after, held := v.Retained()
			budget, known := n.logBudget(g)
			if !held || !known {
				continue
			}
			n.groups.RetainAtMost(g, budget)
			v.FlushIf(func(flushed id.Index) bool { return n.wal.Pinned(g, max(after, flushed)) > budget })
			now := heldLog{applied: v.Applied(), bytes: n.wal.Pinned(g, after)}
			if was, ok := before[g]; ok {
				now = was.next(now.applied, now.bytes, n.wal.Pinned(g, was.applied), time.Since(last))
			}
			logs[g] = now
		}
		before = logs
		n.heldLogs.Store(&logs)
	}
	return nil
}

// logBudget is how much log a group may pin for pipes on this host, if its View has the group.
func (n *Node) logBudget(g id.Group) (bytes uint64, known bool) {
	view := n.host.View()
	group, known := view.Group(g)
	db, _ := view.Database(group.Database) // one in the trash takes no rows: any budget will do
	return db.Options.RetentionBytes(n.space.disk().DiskBytes), known
}

// runway is how much more log this host may hold for a stream that needs what follows an entry. It never waits.
func (n *Node) runway(g id.Group, after id.Index) (r pipes.Runway) {
	r.BudgetBytes, _ = n.logBudget(g)
	if _, err := n.wal.Term(g, after); errors.Is(err, wal.ErrCompacted) {
		return r
	}
	r.LeftBytes = r.BudgetBytes - min(r.BudgetBytes, n.wal.Pinned(g, after))
	if logs := n.heldLogs.Load(); logs != nil && (*logs)[g].bytesPerSecond > 0 && r.BudgetBytes != math.MaxInt64 {
		r.Time = time.Duration(min(float64(r.LeftBytes)/(*logs)[g].bytesPerSecond, longestRunway.Seconds()) * float64(time.Second))
	}
	return r
}
