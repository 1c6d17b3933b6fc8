package recovery

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/host/watermark"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// completeUntil returns the time until which this host has every write of a group, or zero if that is unknown.
// metadata is the last entry of the mnode that it knows to be committed. Later entries of a log prove nothing,
// because another leader may have replaced them.
func (h *StoppedHost) completeUntil(marks *watermark.Table, group id.Group, metadata id.Index) hlc.Timestamp {
	peer := h.record.DivergedPeer()
	_, isMember := h.view.DnodeOf(peer)
	peerDiverged := isMember && !peer.IsZero()
	if peerDiverged || h.record.Diverged() {
		return 0 // the other host has writes of the same time
	}
	g, _ := h.view.Group(group)
	db, isVgroup := h.view.DatabaseOf(g)
	r, local := h.survivors[0].Replicas[group]
	if !isVgroup || !local || r.Epoch != g.Epoch {
		return 0
	}
	return host.Horizon(marks, db, group, max(r.Commit, r.Checkpoint), metadata)
}

// addHorizons sets CompleteUntil in each Loss, to the time that the running host has stated.
func (h *StoppedHost) addHorizons(list []Loss) {
	marks := watermark.Open(h.config.DataDir, h.log)
	cached, _ := record.LoadView(h.config.DataDir) // empty after an error, which at most makes the time earlier
	mnode := h.survivors[0].Replicas[id.Mnode]
	metadata := max(cached.Index, mnode.Commit, mnode.Checkpoint)
	for i, l := range list {
		list[i].CompleteUntil = h.completeUntil(marks, l.Group, metadata)
	}
}

// openReplica opens the files of a vgroup in dir as of its checkpoint. The caller must close the result.
func (h *StoppedHost) openReplica(db meta.Database, g consensus.RecoveryState, dir string) (*vnode.Vnode, error) {
	v, err := vnode.Open(vnode.Config{
		Dir: dir, Group: g.Group, Cluster: h.record.Identity().Cluster,
		Precision: db.Options.TimeUnit(), Keep: db.Options.FirstKeep(),
	}, g.Checkpoint, nil, time.Now, h.log)
	if err != nil {
		return nil, err
	}
	v.Abandon() // the WAL keeps the entries, so Close need not flush
	return v, nil
}
