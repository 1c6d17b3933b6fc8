package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/reread"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file makes the local replicas match the cluster metadata (the View). replica.next decides on
// each step, and the methods here perform it. They run in one goroutine at a time: attachStored at
// startup, and reconcileLoop afterwards. Each creation and removal is saved in the host's identity
// file (the Record) before it begins, so that it can be resumed after a crash.
//
// For example, CREATE DATABASE assigns a replica of a new group to this host:
//
//  1. create saves the intent in the Record, and creates the replica's directory and log.
//  2. markCreated saves the completion. Status reports now list the replica.
//  3. Once the initial members exist, the mnode leader marks the group as formed in the View.
//  4. form lets the replica take part in Raft.
//
// From then on the replica may have voted. If it is lost, an empty one with the same ID could vote
// twice, so it gets a successor with another ID (stopped.go, and R40 in docs/internals/quorum.md).

// reconcileRetryDelay is the delay before a failed reconciliation is retried.
const reconcileRetryDelay = time.Second

// attachStored starts every replica in the Record, without contacting other hosts. A replica that
// cannot be opened is marked faulty and does not affect the others.
func (h *Host) attachStored(ctx context.Context) error {
	h.viewMu.Lock()
	h.groups.Place(placementOf(h.View())) // the cached View; adopt passes on the later ones
	h.viewMu.Unlock()

	stored, err := h.groups.Stored()
	if err != nil {
		return fmt.Errorf("start replicas: %w", err)
	}
	checkpoints := map[id.Group]id.Index{}
	for _, s := range stored {
		checkpoints[s.Group] = s.Checkpoint
	}

	for _, entry := range h.record.Replicas() {
		checkpointed, inWAL := checkpoints[entry.Group]
		delete(checkpoints, entry.Group)
		switch r := initialReplica(entry, inWAL); {
		case r.state == stateStored && h.record.Superseded(entry):
			h.replicas.put(r.failed("tnode recover chose the replica on another host: this one is removed once that one serves"))
		case r.state == stateStored:
			h.attach(ctx, r, checkpointed, h.cfg.Retrier)
		case r.state == stateFaulty:
			h.recordFault(ctx, r, r.fault)
		default:
			h.replicas.put(r)
		}
	}

	for g := range checkpoints {
		h.log.Error("WAL contains a group that is not in the host record", "group", g)
	}

	if h.record.Identity().Bootstrapping {
		h.reconcile(ctx, h.View()) // a first host must create its mnode replica
	}
	return ctx.Err()
}

// attach opens a stored replica. According to the WAL, its state is durable up to checkpointed. retrier may be nil.
func (h *Host) attach(ctx context.Context, r replica, checkpointed id.Index, retrier *reread.Retrier) {
	var sm stateMachine
	err := retrier.Do(ctx, func() (err error) {
		sm, err = h.openMachine(r.Entry, checkpointed)
		return err
	})
	if err == nil {
		if err = checkApplied(sm, checkpointed); err != nil {
			err = errors.Join(err, sm.Close())
		} else {
			err = h.groups.Attach(ctx, r.Group, sm.StateMachine)
		}
	}
	r.openErr = err
	if err != nil {
		h.recordFault(ctx, r, fmt.Sprintf("open: %v", err))
		return
	}
	r.open = sm
	h.advance(ctx, r.step(eventOpened))
}

// advance stores r after a state transition, and starts its workers if it is now running.
func (h *Host) advance(ctx context.Context, r replica) {
	if r.state != stateRunning {
		h.replicas.put(r)
		return
	}
	ctx, r.open.stopWorkers = context.WithCancel(ctx)
	h.replicas.put(r)
	if meta := r.open.meta; meta != nil {
		h.startWorker(ctx, meta.Run)
		h.startWorker(ctx, func(ctx context.Context) error { return h.followMnode(ctx, meta.mnode) })
		return
	}
	h.startWorker(ctx, func(ctx context.Context) error {
		if err := r.open.shard.Run(ctx); ctx.Err() == nil {
			h.log.Info("vnode stopped", "group", r.Group, "reason", err) // it was closed with its group
		}
		return nil
	})
}

// recordFault stores r with the reason for a failed step, which status reports then include. If ctx has
// ended, the failure is due to shutdown and the reason is ignored.
func (h *Host) recordFault(ctx context.Context, r replica, reason string) {
	previous := h.replicas.get(r.Group).fault
	if ctx.Err() != nil {
		reason = previous
	} else if previous != reason {
		h.log.Error("replica failed to start", "group", r.Group, "reason", reason)
	}
	h.replicas.put(r.failed(reason))
}

// reconcileLoop runs a pass whenever the View or a peer's address may have changed. A pass
// caches the View on disk, updates the peers to dial, and saves the cluster's secrets, feature
// level and recovery history in the Record. It then reconciles the replicas. If the Record cannot
// be written or reconcile fails, the pass is repeated after reconcileRetryDelay.
func (h *Host) reconcileLoop(ctx context.Context) error {
	cached := &meta.View{} // the last View written; the one at startup may not be on disk yet
	retry := time.NewTimer(0)
	defer retry.Stop()
	reopen := time.NewTicker(reopenCheckInterval)
	defer reopen.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.wakeReconcile:
		case <-retry.C:
		case <-reopen.C:
			if !h.reopenStopped(ctx) {
				continue
			}
		}

		v := h.View()
		if v.After(cached) {
			// The cache is not needed for safety, so a write error is only logged.
			if err := record.SaveView(h.cfg.DataDir, v); err != nil {
				h.log.Warn("caching the view failed", "err", err)
			} else {
				cached = v
			}
		}

		h.applyPeers(v) // even if v is unchanged: gossip or the arbitrator may know a new address
		persisted := h.persistSecrets(v) && h.persistLevel(v)
		// The history must be durable first: it holds the origin that new replicas put in timestamps.
		reconciled := h.persistHistory(v) && h.reconcile(ctx, v)
		if reconciled {
			h.reconciledIndex.Store(uint64(v.Index))
		}
		if !persisted || !reconciled {
			retry.Reset(reconcileRetryDelay)
		}

		h.wakeReport.Wake()
		// A large View is expensive to save, so let a burst of changes accumulate.
		_ = loop.Pause(ctx, reportDebounce(len(v.Groups))/2) // the next iteration checks ctx
	}
}

// reconcile removes, forms and creates local replicas to match v. It continues after a failed step,
// and then returns false so that the caller retries. A lost replica gets a fault for the status
// report, but does not affect the result: no retry helps, because the mnode must replace it.
func (h *Host) reconcile(ctx context.Context, v *meta.View) (ok bool) {
	if v.Cluster.ID == 0 {
		v = h.bootstrapView()
	}
	// Remove first, because v may assign this host a new replica of the same group.
	removed, ok := h.removable(ctx, v)
	for _, r := range removed {
		ok = h.remove(ctx, r) && ok
	}
	for _, r := range h.replicas.due(doForm, v, h.Self()) {
		ok = h.form(ctx, r) && ok
	}
	for _, r := range h.replicas.due(doReportLost, v, h.Self()) {
		h.recordFault(ctx, r, "this replica was lost after the group was formed: it must be replaced, not recreated")
	}
	created := h.create(ctx, v, h.replicas.due(doCreate, v, h.Self()))
	recorded := h.markCreated(ctx, h.replicas.due(doMarkCreated, v, h.Self()))
	if !created || !recorded {
		h.failingSince.CompareAndSwap(nil, new(time.Now()))
		return false
	}
	h.failingSince.Store(nil)
	return ok
}

// bootstrapView returns the View that the first host uses until the cluster has metadata. It
// assigns the first mnode replica to this host. On other hosts it is empty.
func (h *Host) bootstrapView() *meta.View {
	self := h.record.Identity()
	if !self.Bootstrapping {
		return &meta.View{}
	}
	alone := []meta.Member{{Replica: 1, Dnode: self.Dnode, UUID: self.UUID, Joining: true}}
	return &meta.View{Groups: []meta.Group{{ID: id.Mnode, State: meta.Formed, Members: alone, Founders: alone}}}
}

// create creates the listed replicas from the initial membership of their groups, and reports
// whether all succeeded. Status reports omit them until markCreated has recorded them.
func (h *Host) create(ctx context.Context, v *meta.View, list []replica) (ok bool) {
	records := make([]record.Entry, len(list))
	for i, r := range list {
		list[i] = r.assignedBy(v, h.Self()).step(eventBegun)
		records[i] = list[i].Entry
	}
	if err := h.record.PutReplicas(records...); err != nil {
		h.log.Error("creating replicas failed", "err", err)
		return false
	}
	ok = true
	for _, r := range list {
		g, _ := v.Group(r.Group)
		var err error
		if r.open, err = h.createMachine(ctx, r.Entry, g); err != nil {
			h.recordFault(ctx, r, fmt.Sprintf("create: %v", err))
			ok = false
			continue
		}
		h.advance(ctx, r.step(eventOpened))
	}
	return ok
}

// markCreated marks the replicas as created in one write of the Record, and starts them. If the write
// fails they stay open, because a store can be opened only once.
func (h *Host) markCreated(ctx context.Context, created []replica) (ok bool) {
	running, records := slices.Clone(created), make([]record.Entry, len(created))
	for i, r := range created {
		running[i] = r.step(eventRecorded)
		records[i] = running[i].Entry
	}
	if err := h.record.PutReplicas(records...); err != nil {
		for _, r := range created {
			h.recordFault(ctx, r, fmt.Sprintf("create: %v", err))
		}
		return false
	}
	for _, r := range running {
		h.advance(ctx, r)
		h.log.Info("replica created", "group", r.Group, "replica", r.Replica, "database", r.Database)
	}
	return true
}

// form lets a replica participate in Raft once its group is formed.
func (h *Host) form(ctx context.Context, r replica) (ok bool) {
	if s, attached := h.groups.Status(r.Group); !attached || s.Formed {
		return true
	}
	if err := h.groups.Form(ctx, r.Group); err != nil {
		h.log.Error("activating replica failed", "group", r.Group, "err", err)
		return false
	}
	h.log.Info("replica activated in Raft group", "group", r.Group)
	return true
}

// remove permanently deletes a replica: its log, its entry in the Record, and its directory unless that is
// to be set aside. It resumes a removal that a crash has interrupted.
func (h *Host) remove(ctx context.Context, r replica) (ok bool) {
	var err error
	if r.state != stateRemoving {
		if r.open.meta != nil {
			// A former mnode host keeps serving its View until it is stopped, but no longer votes.
			h.log.Info("this host is no longer an mnode")
		}
		if r.SetAside { // its last flush, on closing, lets the files repair more of the leader's rows
			h.keepLog(r.Group)
			h.keepView(r.Group)
		} else if r.open.shard != nil {
			r.open.shard.Abandon()
		}

		stopWorkers := r.open.stopWorkers
		// The Record notes the removal before anything is deleted. After a crash, the host then resumes the
		// removal, and does not take the replica for one that has lost its log.
		r = r.step(eventDropped)
		if err = h.record.PutReplicas(r.Entry); err == nil {
			h.replicas.put(r)
			if stopWorkers != nil {
				defer stopWorkers()
			}
		}
	}

	// Delete the entry in the Record last. After a failure, only that entry causes the removal to be retried.
	if err == nil {
		err = h.groups.Drop(ctx, r.Group)
	}
	if err == nil && r.SetAside {
		err = setAside(h.cfg.DataDir, h.dirOf(r.Group), h.record)
	}
	if err == nil {
		err = removeDir(h.dirOf(r.Group))
	}
	if err == nil {
		err = h.record.DeleteReplica(r.Group)
	}
	if err != nil {
		h.log.Error("removing replica failed", "group", r.Group, "err", err)
		return false
	}

	h.replicas.put(r.step(eventGone))
	h.log.Info("replica removed", "group", r.Group)
	return true
}
