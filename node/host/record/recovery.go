package record

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the part of the Record that concerns tnode recover, with which the surviving hosts
// continue without the others (R35 in docs/internals/quorum.md). The tool saves its plan with
// BeginRecovery, rewrites the WAL and calls EndRecovery. The host runs no replica in between, so a
// recovery takes effect completely or not at all.
//
// The Record stores two separate values:
//
//	Recovery   the plan of the last recovery that this host survived
//	History    not a list, but the number of the cluster's last recovery and the origin ID that marks
//	           the writes since then; hosts that join later store it too

// A Recovery records an operator's decision that the survivors continue and abandon the other
// data hosts (R35). Their directories are never admitted again.
type Recovery struct {
	At        time.Time
	On        string               // the end point of the host on which tnode recover ran
	Self      id.Host              `json:"Survivor"`   // this host
	Survivors []id.Host            `json:",omitempty"` // all hosts that continue
	Replicas  []command.Renumbered // the replica from which each group continues; empty until chosen
	Abandoned []id.UUID            `json:"GivenUp"`
	History   meta.History         `json:",omitzero"` // the History that begins with this recovery
	// Overrides means that this recovery replaces one on another host. For example, A is recovered
	// and abandons B. Then A is lost, so B is recovered with Overrides set. If A returns, each host
	// rejects the other, and B ignores A's rejection.
	Overrides bool `json:"Over,omitempty"`
	// Done is false while the WAL is being rewritten. The host must not start from a partly
	// recovered directory.
	Done bool
}

// Local reports whether n is a replica on this host.
func (p Recovery) Local(n command.Renumbered) bool { return cmp.Or(n.Dnode, p.Self) == p.Self }

// PlannedHere reports whether tnode recover made the plan on this host. The plan then continues
// from this host's replica of the mnode.
func (p Recovery) PlannedHere() bool {
	return slices.ContainsFunc(p.Replicas, func(n command.Renumbered) bool { return n.Group == id.Mnode && p.Local(n) })
}

// maxAbandoned limits the number of abandoned directories that are stored. The newest are kept.
const maxAbandoned = 64

// Recovery returns the last recovery, and whether there was one.
func (r *Record) Recovery() (Recovery, bool) {
	last := r.get().Recovery
	if last == nil {
		return Recovery{}, false
	}
	return *last, true
}

// PendingRecovery returns the recovery that has begun and not ended, or zero and false.
func (r *Record) PendingRecovery() (Recovery, bool) {
	if plan, ok := r.Recovery(); ok && !plan.Done {
		return plan, true
	}
	return Recovery{}, false
}

// Superseded reports whether the last recovery chose another replica instead of e. Then e must not
// run, because such replicas could form a majority of the group's old members. The chosen replica
// got a new ID above all old ones, so a lower ID identifies them.
func (r *Record) Superseded(e Entry) bool {
	plan, _ := r.Recovery()
	return slices.ContainsFunc(plan.Replicas, func(n command.Renumbered) bool { return n.Group == e.Group && e.Replica < n.To })
}

// BeginRecovery saves the plan for rewriting the WAL. The host cannot start again until
// EndRecovery has returned.
func (r *Record) BeginRecovery(plan Recovery) error {
	return r.update(func(c *recordData) {
		if c.Recovery != nil {
			inPlan := func(u id.UUID) bool { return slices.Contains(plan.Abandoned, u) }
			earlier := slices.DeleteFunc(slices.Clone(c.Recovery.Abandoned), inPlan)
			plan.Abandoned = slices.Concat(plan.Abandoned, earlier)
		}
		plan.Abandoned = plan.Abandoned[:min(len(plan.Abandoned), maxAbandoned)]
		plan.Done = false
		c.Recovery = &plan
	})
}

// EndRecovery records that the WAL has been rewritten, and renumbers the replicas. Its argument
// sets Recovery.Overrides.
func (r *Record) EndRecovery(overrides bool) error {
	return r.update(func(c *recordData) {
		done := *c.Recovery
		done.Done, done.Overrides = true, overrides
		c.Recovery, c.History = &done, c.History.Later(done.History)
		c.DivergedFrom = id.UUID{}
		c.StaleReason = "" // CheckRecoverable allows this mark only on an abandoned or diverged directory
		for i, x := range c.Replicas {
			at := slices.IndexFunc(done.Replicas, func(n command.Renumbered) bool { return n.Group == x.Group && done.Local(n) })
			if at >= 0 {
				c.Replicas[i].Replica = done.Replicas[at].To
			}
		}
	})
}

// CheckRecoverable returns an error if the directory is stale. A directory that was only abandoned by
// another recovery, or has diverged, may be recovered with the arbitrator's permission.
func (r *Record) CheckRecoverable() error {
	if why := r.StaleReason(); why != "" && r.StaleCause() != peer.Abandoned && !r.Diverged() {
		return fmt.Errorf("this data directory is stale (%s): it cannot be recovered, but tnode salvage saves its rows; %s",
			why, alarm.SeeSalvage)
	}
	return nil
}

// CheckRecovered returns an error if a recovery of this directory was interrupted.
func (r *Record) CheckRecovered() error {
	if plan, pending := r.PendingRecovery(); pending {
		return fmt.Errorf("tnode recover was interrupted on %s: run it again to finish the recovery", plan.At.Format(time.RFC3339))
	}
	return nil
}

// IgnoresRejection reports whether this host keeps serving if peer u rejects it as stale. It does if
// u is the arbitrator whose stale mark Trust has cleared, or a host abandoned by a recovery with
// Overrides set.
func (r *Record) IgnoresRejection(u id.UUID) bool {
	if !u.IsZero() && u == r.get().IgnoredArbitrator {
		return true
	}
	plan, _ := r.Recovery()
	return plan.Overrides && r.CheckAbandoned(u) != nil
}

// CheckAbandoned returns an error if a recovery on this host abandoned directory u.
func (r *Record) CheckAbandoned(u id.UUID) error {
	plan, ok := r.Recovery()
	if !ok || !plan.Done || !slices.Contains(plan.Abandoned, u) {
		return nil
	}
	return fmt.Errorf("%s on %s at %s", peer.AbandonedPrefix, plan.On, plan.At.UTC().Format(time.RFC3339))
}

// History returns the number and origin ID of the cluster's last recovery, or zero if none is known.
func (r *Record) History() meta.History { return r.get().History }

// SaveHistory stores the recovery history and the feature level of v. The caller must check that
// the history is newer than the stored one.
func (r *Record) SaveHistory(v *meta.View) error {
	return r.update(func(c *recordData) {
		c.Level = max(c.Level, v.Level)
		c.History = v.History
	})
}
