package recovery

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// completeUntil returns the time until which this host has every write of a group, or zero if that is
// unknown. The time only informs the operator, so an unreadable replica does not prevent a recovery.
func (h *StoppedHost) completeUntil(group id.Group) hlc.Timestamp {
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
	at, err := h.lastCommitTime(db, r.RecoveryState)
	if err != nil {
		h.log.Warn("reading the time of the last write failed", "group", g.ID, "err", err)
		return 0
	}
	return at
}

// lastCommitTime returns the timestamp of the last write that g knows to be committed. Later entries
// prove nothing, because another leader may have replaced them.
func (h *StoppedHost) lastCommitTime(db meta.Database, g consensus.RecoveryState) (hlc.Timestamp, error) {
	for i := g.Commit; i > g.Checkpoint; i-- {
		entries, err := h.source().Entries(g.Group, i, i+1, 0)
		if err != nil {
			return 0, err
		}
		if e := entries[0]; e.Type == 0 && len(e.Data) > 0 { // not a membership change or an election
			d := unpack.Checked(e.Data)
			header := op.DecodeEntryHeader(&d)
			return header.First, d.Err()
		}
	}
	v, err := h.openReplica(db, g, host.ReplicaDir(h.config.DataDir, g.Group))
	if err != nil {
		return 0, err
	}
	return v.AppliedHLCTime(), v.Close()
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
