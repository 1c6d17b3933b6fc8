package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file opens, creates and deletes the state machine of a local replica, which is either the
// cluster metadata (the mnode) or a Shard of a database. Only the reconciling goroutine does so.
// Any goroutine may look up the running mnode replica.

// stateMachine is the open state machine of a replica.
type stateMachine struct {
	consensus.StateMachine
	shard       Shard              // the StateMachine, if it is a vgroup replica
	meta        *mnodeReplica      // the StateMachine and its Master, if it is the mnode replica
	stopWorkers context.CancelFunc // set once the replica runs
}

// mnodeReplica is the local mnode replica. Its Master checks for itself whether this host leads.
type mnodeReplica struct {
	*mnode.Master
	mnode *mnode.Mnode
}

// localMnode returns the local mnode replica, or nil if none is running.
func (h *Host) localMnode() *mnodeReplica {
	if r := h.replicas.get(id.Mnode); r.state == stateRunning {
		return r.open.meta
	}
	return nil
}

// LeadsMnode reports whether this host leads the mnode. The result may be stale.
func (h *Host) LeadsMnode() bool { return h.leadingMnode() != nil }

// RepairFiles rewrites the host's record and its metadata from memory if their files are missing or
// corrupt, and returns that damage. It also returns, once, the cause of the last replacement of a replica.
func (h *Host) RepairFiles() (damage error) {
	if m := h.localMnode(); m != nil {
		damage = m.mnode.RepairFile()
	}
	if replaced := h.replaced.Swap(nil); replaced != nil {
		damage = errors.Join(damage, *replaced)
	}
	return errors.Join(damage, h.record.RepairFile())
}

// leadingMnode returns this host's replica of the mnode if it is the leader, or nil.
func (h *Host) leadingMnode() *mnodeReplica {
	if m := h.localMnode(); m != nil {
		if _, leads := m.mnode.Leads(); leads {
			return m
		}
	}
	return nil
}

// checkApplied returns an error if sm has not applied the entries up to checkpoint, which means that
// its directory was lost or replaced. Replay starts after checkpoint, so the loss would otherwise
// go unnoticed.
func checkApplied(sm consensus.StateMachine, checkpoint id.Index) error {
	if at := max(sm.Applied(), 1); at < checkpoint { // entry 1 is the initial record
		return fmt.Errorf("the data ends at entry %d but was durable up to entry %d: data was lost", at, checkpoint)
	}
	return nil
}

// openMachine opens the state machine of a replica. According to the WAL, its state is durable up
// to checkpoint.
func (h *Host) openMachine(x record.Entry, checkpoint id.Index) (stateMachine, error) {
	if x.Group == id.Mnode {
		m, err := mnode.Open(h.dirOf(x.Group), checkpoint)
		if err != nil {
			return stateMachine{}, err
		}
		return stateMachine{
			StateMachine: m,
			meta:         &mnodeReplica{mnode.NewMaster(h.masterConfig(), m, masterExecutor{h, h.groups}, h.log), m},
		}, nil
	}
	s, err := h.open(Spec{
		Dir: h.dirOf(x.Group), Group: x.Group, Cluster: h.record.Identity().Cluster,
		Options: x.Options, Checkpoint: checkpoint,
	})
	if err != nil {
		return stateMachine{}, err
	}
	return stateMachine{StateMachine: s, shard: s}, nil
}

func (h *Host) dirOf(g id.Group) string { return ReplicaDir(h.cfg.DataDir, g) }

// ReplicaDir returns the directory of a group's replica in a data directory.
func ReplicaDir(dataDir string, g id.Group) string {
	if g == id.Mnode {
		return filepath.Join(dataDir, "mnode")
	}
	return filepath.Join(dataDir, "vnode", fmt.Sprintf("vnode%d", g))
}

// createMachine creates a replica's state machine and its log.
func (h *Host) createMachine(ctx context.Context, x record.Entry, g meta.Group) (stateMachine, error) {
	spec := consensus.GroupSpec{Group: g.ID, Replica: x.Replica, Formed: g.State == meta.Formed}
	for _, m := range g.Founders {
		spec.Members = append(spec.Members, consensus.Member{Replica: m.Replica, UUID: m.UUID, Witness: m.Witness})
	}
	sm, err := h.openMachine(x, 0)
	if err != nil {
		return stateMachine{}, err
	}
	if err = h.groups.Create(ctx, spec, sm.StateMachine); err != nil && ctx.Err() == nil && !errors.Is(err, consensus.ErrStopped) {
		err = errors.Join(err, sm.Close())
	}
	if err != nil {
		return stateMachine{}, err
	}
	return sm, nil
}

// removeDir renames dir before deleting it, so that a crash cannot leave a partial store under
// the original name.
func removeDir(dir string) error {
	renamed := dir + ".removed"
	if err := os.RemoveAll(renamed); err != nil {
		return fmt.Errorf("remove %s: %w", renamed, err)
	}
	if err := os.Rename(dir, renamed); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	if err := os.RemoveAll(renamed); err != nil {
		return fmt.Errorf("remove %s: %w", renamed, err)
	}
	return nil
}

// requireMnode returns the local mnode replica, or a *consensus.NotLeaderError if there is none.
func (h *Host) requireMnode() (*mnodeReplica, error) {
	if m := h.localMnode(); m != nil {
		return m, nil
	}
	return nil, &consensus.NotLeaderError{Group: id.Mnode}
}
