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
)

// machine is the open state machine of a replica.
type machine struct {
	consensus.StateMachine
	shard Shard     // the same, of a vgroup
	meta  *metadata // the same with its master, of the mnode
}

// metadata is this host's replica of the mnode. Whether its master leads, that says itself.
type metadata struct {
	*mnode.Master
	mnode *mnode.Mnode
}

// metadata returns this host's replica of the mnode; nil: it has none.
func (h *Host) metadata() *metadata {
	if r := h.replicas.get(id.Mnode); r.state == stateRunning {
		return r.open.meta
	}
	return nil
}

// leadingMetadata returns this host's replica of the mnode if it is the leader, or nil.
func (h *Host) leadingMetadata() *metadata {
	if m := h.metadata(); m != nil {
		if _, leads := m.mnode.Leads(); leads {
			return m
		}
	}
	return nil
}

// reaches checks that a state machine holds what it made durable once. Without
// that its directory was lost or is another one, and as the log goes on after
// checkpoint, nobody would ever see what is missing.
func reaches(sm consensus.StateMachine, checkpoint id.Index) error {
	if at := max(sm.Applied(), 1); at < checkpoint { // entry 1 is the initial record
		return fmt.Errorf("the data reaches entry %d and was durable up to %d: it was lost, the replica must be replaced", at, checkpoint)
	}
	return nil
}

// openMachine opens the state machine of a replica that is durable up to checkpoint, as the
// log says.
func (h *Host) openMachine(x replicaRecord, checkpoint id.Index) (machine, error) {
	if x.Group == id.Mnode {
		m, err := mnode.Open(h.dirOf(x.Group), checkpoint)
		if err != nil {
			return machine{}, err
		}
		return machine{StateMachine: m, meta: &metadata{mnode.NewMaster(h.masterConfig(), m, masterCalls{h, h.groups}, h.log), m}}, nil
	}
	s, err := h.open(Spec{
		Dir: h.dirOf(x.Group), Group: x.Group, Cluster: h.record.Identity().Cluster,
		Options: x.Options, Checkpoint: checkpoint,
	})
	if err != nil {
		return machine{}, err
	}
	return machine{StateMachine: s, shard: s}, nil
}

func (h *Host) dirOf(g id.Group) string { return ReplicaDir(h.cfg.DataDir, g) }

// ReplicaDir returns the directory of a group's replica in a data directory.
func ReplicaDir(dataDir string, g id.Group) string {
	if g == id.Mnode {
		return filepath.Join(dataDir, "mnode")
	}
	return filepath.Join(dataDir, "vnode", fmt.Sprintf("vnode%d", g))
}

// createMachine makes a replica's state machine and its log.
func (h *Host) createMachine(ctx context.Context, x replicaRecord, g mnode.Group) (machine, error) {
	spec := consensus.GroupSpec{Group: g.ID, Replica: x.Replica, Formed: g.State == mnode.Formed}
	for _, m := range g.Founders {
		spec.Members = append(spec.Members, consensus.Member{Replica: m.Replica, UUID: m.UUID, Witness: m.Witness})
	}
	sm, err := h.openMachine(x, 0)
	if err != nil {
		return machine{}, err
	}
	if err = h.groups.Create(ctx, spec, sm.StateMachine); err != nil && ctx.Err() == nil && !errors.Is(err, consensus.ErrStopped) {
		err = errors.Join(err, sm.Close())
	}
	if err != nil {
		return machine{}, err
	}
	return sm, nil
}

// removeDir removes a directory so that a crash in the middle does not leave
// half a store under its name.
func removeDir(dir string) error {
	doomed := dir + ".removed"
	if err := os.RemoveAll(doomed); err != nil {
		return fmt.Errorf("remove %s: %w", doomed, err)
	}
	if err := os.Rename(dir, doomed); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	if err := os.RemoveAll(doomed); err != nil {
		return fmt.Errorf("remove %s: %w", doomed, err)
	}
	return nil
}
