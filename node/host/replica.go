package host

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file defines the life cycle of a local replica as a pure state machine, and the set of all
// local replicas. The inputs are the cluster metadata (the View) and the host's durable list of its
// replicas (the Record). reconcile.go performs the steps.
//
// Invariant: a replica that may have voted is never created again under the same ID (R40 in
// docs/internals/quorum.md).

// replicaState is the life cycle state of a local replica.
//
//	absent ── begun ──▶ creating ── opened ──▶ unrecorded ── recorded ──▶ running
//	   ▲                                           ▲                         ▲
//	   │ gone                                      └───────── opened ────────┤
//	   │                                                                     │
//	removing ◀── dropped, from any state               faulty ◀── failed ── stored
//
// At startup, the replicas in the WAL are in state stored. A failed step is retried in every other
// state. A running or faulty replica that a system call has stopped returns to stored (reopen.go). Any
// other stays faulty until the next start or its removal (stopped.go), except that one which the Record never
// marked as created is removed and created again.
type replicaState uint8

const (
	stateAbsent     replicaState = iota
	stateCreating                // being created; not reported yet
	stateUnrecorded              // durable and open, but not yet marked as created in the Record
	stateStored                  // durable, but not yet opened by this process
	stateRunning
	stateFaulty   // was durable, but failed to open or is lost
	stateRemoving // being removed; parts may remain
)

func (s replicaState) String() string {
	return [...]string{"absent", "creating", "unrecorded", "stored", "running", "faulty", "removing"}[s]
}

// replicaEvent is the successful completion of a life cycle step.
type replicaEvent uint8

const (
	eventBegun    replicaEvent = iota // the Record marks it as being created
	eventOpened                       // its state and its log are durable and open
	eventRecorded                     // the Record marks it as created
	eventDropped                      // the Record marks it as being removed
	eventGone                         // it is completely deleted
	eventClosed                       // its state machine is closed after a failure
)

func (e replicaEvent) String() string {
	return [...]string{"begun", "opened", "recorded", "dropped", "gone", "closed"}[e]
}

// replica is the local state of one group. It is a value with pure methods: next returns the
// action that is due, and step applies its result. Host.reconcile performs the actions.
type replica struct {
	record.Entry              // the durable part: Group, Replica, Epoch, Phase, Database and Options
	state        replicaState // refines Phase; kept only in memory
	fault        string       // why it is not running, or why the last step failed
	open         stateMachine // set in stateUnrecorded and stateRunning
	openErr      error        // the result of the last attempt to open the stored replica
	reopenedAt   time.Time    // when reopen last tried that
}

// initialReplica returns the initial state of a replica in the Record. inLog is whether the WAL has it.
func initialReplica(x record.Entry, inLog bool) replica {
	r := replica{Entry: x, state: stateCreating}
	switch {
	case x.Phase == record.PhaseRemoving:
		r.state = stateRemoving
	case inLog:
		r.state = stateStored
	case x.Phase == record.PhaseCreated:
		r.state, r.fault = stateFaulty, "its log is lost, because the WAL was damaged or removed"
	}
	return r
}

// assignedBy returns r with the ID, epoch and options that v assigns to the replica on host self.
func (r replica) assignedBy(v *meta.View, self id.UUID) replica {
	g, _ := v.Group(r.Group)
	m, _ := g.MemberByUUID(self)
	db, _ := v.DatabaseOf(g)
	r.Replica, r.Epoch, r.Database, r.Options = m.Replica, g.Epoch, g.Database, db.Options
	return r
}

// step returns r after event e. It panics if e is invalid in r's state.
func (r replica) step(e replicaEvent) replica {
	switch {
	case e == eventBegun && (r.state == stateAbsent || r.state == stateCreating):
		r.state, r.Phase = stateCreating, record.PhaseCreating
		return r // keep the last fault until an attempt succeeds
	case e == eventOpened && (r.state == stateCreating || r.state == stateStored && r.Phase == record.PhaseCreating):
		r.state = stateUnrecorded
	case e == eventOpened && r.state == stateStored, e == eventRecorded && r.state == stateUnrecorded:
		r.state, r.Phase = stateRunning, record.PhaseCreated
	case e == eventDropped && r.state != stateAbsent:
		r.state, r.Phase, r.open = stateRemoving, record.PhaseRemoving, stateMachine{}
	case e == eventClosed && (r.state == stateRunning || r.state == stateFaulty):
		r.state, r.open = stateStored, stateMachine{}
		return r // keep the fault until it is open
	case e == eventGone && r.state == stateRemoving:
		return absentReplica(r.Group)
	default:
		panic(fmt.Sprintf("replica of group %d: invalid event %v in state %v", r.Group, e, r.state))
	}
	r.fault = ""
	return r
}

// failed returns r after a failed step.
func (r replica) failed(reason string) replica {
	if r.state == stateStored {
		r.state = stateFaulty
	}
	r.fault = reason
	return r
}

// absentReplica returns the state of a group that has no local replica.
func absentReplica(g id.Group) replica { return replica{Entry: record.Entry{Group: g}} }

// action is the next reconciliation step for a replica.
type action uint8

const (
	doNothing     action = iota
	doRemove             // delete it permanently
	doForm               // let it vote
	doReportLost         // it is lost and is never recreated (R40); wait for the mnode to replace it
	doCreate             // create it
	doMarkCreated        // mark it as created in the Record, and start it
)

// next compares r, a replica on host self, with v and returns the action that is due. A replica is
// created only while the metadata awaits it: its group is being created, or it is a joining member.
// It is removed if its group is dropped or no longer lists it. A missing voter of a formed group is
// lost and is not created again, because it would have forgotten its votes and entries (R40).
func (r replica) next(v *meta.View, self id.UUID) action {
	g, known := v.Group(r.Group)
	m, mine := g.MemberByUUID(self)
	viewIsNewer := uint64(v.Index) > r.Epoch // Epoch is the index of the entry that created the group

	// A group that moved away while this host was down may have been removed without it.
	groupRemoved := !known && r.Group < v.NextGroup && viewIsNewer
	dropping := (known && g.State == meta.Dropping) || groupRemoved
	listed := mine && m.Replica == r.Replica
	replaced := known && viewIsNewer && !listed && r.Replica < g.NextReplica
	stays := mine && !m.Leaving
	founds := g.State == meta.Creating && hasEveryUUID(g)
	joins := g.State == meta.Formed && m.Joining
	awaited := stays && (founds || joins)

	switch r.state {
	case stateRemoving:
		return doRemove
	case stateAbsent, stateCreating:
		switch {
		case (dropping || replaced) && r.state == stateCreating:
			return doRemove
		case awaited:
			return doCreate
		case stays && g.State == meta.Formed:
			return doReportLost
		}
	case stateUnrecorded, stateRunning, stateFaulty:
		switch {
		case dropping, replaced:
			return doRemove
		case r.state == stateUnrecorded:
			return doMarkCreated
		case r.state == stateRunning && known && g.State == meta.Formed:
			return doForm
		case r.state == stateFaulty && r.Phase == record.PhaseCreating && awaited:
			return doRemove // it was never reported, so recreating it is safe
		}
	}
	return doNothing
}

// hasEveryUUID reports whether the data directory of every member of g is known.
func hasEveryUUID(g meta.Group) bool {
	return !slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.UUID.IsZero() })
}

// replicas is the set of local replicas. Only the reconciling goroutine modifies it. Other
// goroutines may read it without blocking.
type replicas struct {
	all atomic.Pointer[[]*replica] // sorted by group; copy-on-write; nil if empty
}

// list returns all replicas, sorted by group. The caller must not modify the slice or the replicas.
func (r *replicas) list() []*replica {
	if all := r.all.Load(); all != nil {
		return *all
	}
	return nil
}

// searchReplicas returns the position of g in a sorted list, and whether it is present.
func searchReplicas(list []*replica, g id.Group) (int, bool) {
	return slices.BinarySearchFunc(list, g, func(x *replica, g id.Group) int { return cmp.Compare(x.Group, g) })
}

// get returns the replica of a group, absent if there is none.
func (r *replicas) get(g id.Group) replica {
	all := r.list()
	if i, ok := searchReplicas(all, g); ok {
		return *all[i]
	}
	return absentReplica(g)
}

// due returns the replicas on host self whose next action is a, sorted by group.
func (r *replicas) due(a action, v *meta.View, self id.UUID) []replica {
	var due []replica
	for _, x := range r.list() {
		if x.next(v, self) == a {
			due = append(due, *x)
		}
	}
	for _, g := range v.Groups {
		if _, listed := searchReplicas(r.list(), g.ID); !listed && absentReplica(g.ID).next(v, self) == a {
			due = append(due, absentReplica(g.ID))
		}
	}
	slices.SortFunc(due, func(a, b replica) int { return cmp.Compare(a.Group, b.Group) })
	return due
}

// put replaces the replica of a group. An absent replica is stored only if it has a fault.
func (r *replicas) put(x replica) {
	next := slices.Clone(r.list())
	i, found := searchReplicas(next, x.Group)
	if found {
		next = slices.Delete(next, i, i+1)
	}
	if x.state != stateAbsent || x.fault != "" {
		next = slices.Insert(next, i, &x)
	}
	r.all.Store(&next)
}
