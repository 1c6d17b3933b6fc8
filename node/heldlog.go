package node

import (
	"context"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode"
)

const (
	// heldEvery is how often the logs that pipes hold are measured, and told their budgets.
	heldEvery = time.Second
	// growthLooks is over how many looks the growth of a held log is averaged.
	growthLooks = 60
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

// runway is how much log this host holds for the pipes of a group, how much it may (math.MaxInt64: there is
// no bound), and how fast that grows while nothing is shipped. It never waits.
func (n *Node) runway(g id.Group) (heldBytes, budgetBytes, bytesPerSecond uint64) {
	var h heldLog
	if logs := n.heldLogs.Load(); logs != nil {
		h = (*logs)[g]
	}
	budgetBytes, _ = n.logBudget(g)
	return h.bytes, budgetBytes, uint64(h.bytesPerSecond)
}
