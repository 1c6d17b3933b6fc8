package host

import (
	"fmt"
	"slices"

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
