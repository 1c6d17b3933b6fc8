package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// replicaState says how far the life of a replica has come on this host.
//
//	absent ── begun ──▶ creating ── opened ──▶ made ── noted ──▶ running
//	   ▲                                        ▲                   ▲
//	   │ gone                                   └────── opened ─────┤
//	   │                                                            │
//	removing ◀── dropped, from everywhere     faulty ◀── failed ── stored
//
// A process begins with what its log holds as stored. Where else a step fails it is tried
// again. A faulty replica waits for the next start, or for its removal; one that was never
// noted is removed and made again.
type replicaState uint8

const (
	stateAbsent   replicaState = iota
	stateCreating              // about to be made; nobody was told of it yet
	stateMade                  // durable and open; this host's record does not say so yet
	stateStored                // durable, and not opened since this process began
	stateRunning
	stateFaulty   // durable once, and not running
	stateRemoving // to be removed, whatever is left of it
)

func (s replicaState) String() string {
	return [...]string{"absent", "creating", "made", "stored", "running", "faulty", "removing"}[s]
}

// replicaEvent is a step in the life of a replica that has succeeded.
type replicaEvent uint8

const (
	begun   replicaEvent = iota // this host's record says that it is about to be made
	opened                      // its state and its log are durable and open
	noted                       // this host's record says that it is made
	dropped                     // this host's record says that it is to be removed
	gone                        // nothing is left of it
)

func (e replicaEvent) String() string {
	return [...]string{"begun", "opened", "noted", "dropped", "gone"}[e]
}

// replica is what this host has of one group. It is a value: next says what is due, and
// step what comes of it. Host.reconcile does the work.
type replica struct {
	replicaRecord
	state replicaState
	fault string  // why it does not run, or why the last step failed
	open  machine // from made to running
}

// atStart is a replica of this host's record when a process begins.
func atStart(x replicaRecord, inLog bool) replica {
	r := replica{replicaRecord: x, state: stateCreating}
	switch {
	case x.Phase == phaseRemoving:
		r.state = stateRemoving
	case inLog:
		r.state = stateStored
	case x.Phase == phaseMade:
		r.state, r.fault = stateFaulty, "the log has lost this replica: it must be replaced, not made again (R40)"
	}
	return r
}

// as is the replica as the cluster's record wants it on the host self.
func (r replica) as(v *mnode.View, self id.UUID) replica {
	g, _ := v.Group(r.Group)
	m, _ := g.On(self)
	db, _ := v.DatabaseOf(g)
	r.Replica, r.Epoch, r.Database, r.Options = m.Replica, g.Epoch, g.Database, db.Options
	return r
}

// step is the replica after an event. One that its state does not know is a bug.
func (r replica) step(e replicaEvent) replica {
	switch {
	case e == begun && (r.state == stateAbsent || r.state == stateCreating):
		r.state, r.Phase = stateCreating, phaseCreating
		return r // the fault of the last try stays until one succeeds
	case e == opened && (r.state == stateCreating || r.state == stateStored && r.Phase == phaseCreating):
		r.state = stateMade
	case e == opened && r.state == stateStored, e == noted && r.state == stateMade:
		r.state, r.Phase = stateRunning, phaseMade
	case e == dropped && r.state != stateAbsent:
		r.state, r.Phase, r.open = stateRemoving, phaseRemoving, machine{}
	case e == gone && r.state == stateRemoving:
		return absent(r.Group)
	default:
		panic(fmt.Sprintf("replica of group %d: %v while it is %v", r.Group, e, r.state))
	}
	r.fault = ""
	return r
}

// failed is the replica after a step that did not succeed.
func (r replica) failed(reason string) replica {
	if r.state == stateStored {
		r.state = stateFaulty
	}
	r.fault = reason
	return r
}

// absent is what a host has of a group that it has nothing of.
func absent(g id.Group) replica { return replica{replicaRecord: replicaRecord{Group: g}} }

// action is what has to be done with a replica next.
type action uint8

const (
	doNothing action = iota
	doRemove         // remove it for ever
	doForm           // let it vote
	doWait           // until the mnode has replaced it: it was lost, and is never made again (R40)
	doCreate         // make it
	doNote           // note that it is made, and start it
)

// next compares a replica of the host self with the cluster's record.
func (r replica) next(v *mnode.View, self id.UUID) action {
	g, known := v.Group(r.Group)
	m, mine := g.On(self)
	// A group that moved away while this host was down may have been removed without it.
	dropping := known && g.State == mnode.Dropping || !known && r.Group < v.NextGroup && uint64(v.Index) > r.Epoch
	// A View from before the replica was made says nothing about it.
	replaced := known && uint64(v.Index) > r.Epoch && (!mine || m.Replica != r.Replica) && r.Replica < g.NextReplica
	stays := mine && !m.Leaving
	awaited := stays && (g.State == mnode.Creating && hasEveryUUID(g) || g.State == mnode.Formed && m.Joining)
	switch r.state {
	case stateRemoving:
		return doRemove
	case stateAbsent, stateCreating:
		switch {
		case (dropping || replaced) && r.state == stateCreating:
			return doRemove
		case awaited:
			return doCreate
		case stays && g.State == mnode.Formed:
			return doWait
		}
	case stateMade, stateRunning, stateFaulty:
		switch {
		case dropping, replaced:
			return doRemove
		case r.state == stateMade:
			return doNote
		case r.state == stateRunning && known && g.State == mnode.Formed:
			return doForm
		case r.state == stateFaulty && r.Phase == phaseCreating && awaited:
			return doRemove // it was never reported, so it has never counted: make it again
		}
	}
	return doNothing
}

func hasEveryUUID(g mnode.Group) bool {
	return !slices.ContainsFunc(g.Members, func(m mnode.Member) bool { return m.UUID.IsZero() })
}

// replicas is everything that this host has of groups. One goroutine at a time changes
// it: the one that reconciles. Others look, and never wait.
type replicas struct {
	all atomic.Pointer[map[id.Group]*replica] // replaced, never changed; nil: none
}

// get returns the replica of a group, absent if there is none.
func (r *replicas) get(g id.Group) replica {
	if all := r.all.Load(); all != nil {
		if x := (*all)[g]; x != nil {
			return *x
		}
	}
	return absent(g)
}

// list returns all replicas by group.
func (r *replicas) list() []replica {
	all := r.all.Load()
	if all == nil {
		return nil
	}
	out := make([]replica, 0, len(*all))
	for _, x := range *all {
		out = append(out, *x)
	}
	slices.SortFunc(out, func(a, b replica) int { return cmp.Compare(a.Group, b.Group) })
	return out
}

// due returns the replicas of the host self with which an action is next, by group.
func (r *replicas) due(a action, v *mnode.View, self id.UUID) []replica {
	all := r.list()
	for _, g := range v.Groups {
		if x := r.get(g.ID); x.state == stateAbsent && x.fault == "" { // else it is listed
			all = append(all, x)
		}
	}
	all = slices.DeleteFunc(all, func(x replica) bool { return x.next(v, self) != a })
	slices.SortFunc(all, func(a, b replica) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// put replaces the replica of a group. An absent one is kept only with its fault.
func (r *replicas) put(x replica) {
	next := map[id.Group]*replica{}
	if all := r.all.Load(); all != nil {
		next = maps.Clone(*all)
	}
	next[x.Group] = &x
	if x.state == stateAbsent && x.fault == "" {
		delete(next, x.Group)
	}
	r.all.Store(&next)
}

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
