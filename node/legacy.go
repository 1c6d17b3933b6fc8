package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/legacy"
)

// What a host does about the stores of programs below level.Files: docs/decisions/0019-the-way-up.md.

const (
	// wayBackBytes bounds the log that is kept for an older program. Each start reads it.
	wayBackBytes = 1 << 30
	// wayBackEvery is how often that is looked at: the log does not fill a tight disk so fast.
	wayBackEvery = 250 * time.Millisecond
	// takeoverSaidEvery is how often the log says how much is left.
	takeoverSaidEvery = time.Minute
)

// removeUnfinished frees what an older program has left half written, before anything needs room.
func removeUnfinished(dataDir string) {
	states, _ := fs.Glob(os.DirFS(dataDir), "vnode/*/state-*") // the pattern is well formed
	for _, state := range states {
		_ = legacy.RemoveUnfinished(filepath.Join(dataDir, state)) // there is no old store, or its replica will say what is wrong
	}
}

// takeover is that of all replicas together, with the error of one.
func (n *Node) takeover() (all vnode.Takeover) {
	for _, shard := range n.host.Shards() {
		t := shard.(*vnode.Vnode).Takeover() // openShard makes no other kind
		all.Pending, all.LeftBytes, all.LogBytes = all.Pending || t.Pending, all.LeftBytes+t.LeftBytes, all.LogBytes+t.LogBytes
		if t.Err != nil && (all.Err == nil || t.Err.Error() < all.Err.Error()) { // the same at each look
			all.Err = t.Err
		}
	}
	return all
}

// wayBackCost is why the way back has become too dear; empty if it has not.
func wayBackCost(t vnode.Takeover, disk room) string {
	switch {
	case t.LogBytes >= wayBackBytes:
		return "the log that an older program would need has reached " + mib(wayBackBytes)
	case disk >= roomTight && (t.Pending || t.LogBytes > 0):
		return "the disk is nearly full"
	}
	return ""
}

// watchTakeover closes the way back before it costs service, and then logs the progress.
func (n *Node) watchTakeover(ctx context.Context) error {
	for way, said := n.host.WayBack(), false; way.IsOpen() && loop.Pause(ctx, wayBackEvery) == nil; {
		if why := wayBackCost(n.takeover(), n.space.room()); why != "" {
			if err := way.Close(why); err != nil && !said {
				said = true
				n.log.Error("the way back can't be closed, so the log grows; "+freeOthers, "err", err)
			}
		}
	}
	for loop.Pause(ctx, takeoverSaidEvery) == nil {
		if t := n.takeover(); t.Pending {
			n.log.Info("old stores are being converted", "left", mib(t.LeftBytes))
		}
	}
	return nil
}

// takeoverFindings says that a host converts old stores, or why it can't.
func takeoverFindings(host string, t vnode.Takeover, wayBackIsOpen bool) []alarm.Finding {
	f := alarm.Finding{
		Code: alarm.OldStore, Object: host, What: "it converts the files of the version before, and serves meanwhile",
		Next: "wait; its log and tnode_old_store_bytes say how much is left",
	}
	switch {
	case !t.Pending || wayBackIsOpen:
		return nil
	case errors.Is(t.Err, vnode.ErrDamaged):
		f.What, f.Next = "it can't convert a damaged file of the version before", "see its alarm DISK_DAMAGED"
	case t.Err != nil:
		f.What, f.Next = "it can't convert the files of the version before now", "its log says why; if for want of room: "+freeOthers
	}
	return []alarm.Finding{f}
}

func (n *Node) collectTakeover(t *api.MetricText) {
	t.Family("tnode_old_store_bytes", "gauge", "Files of the version before that are still to be converted.")
	t.Sample(float64(n.takeover().LeftBytes))
}
