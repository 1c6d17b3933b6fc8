package record

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the part of the Record that concerns tnode recover, with which the surviving hosts
// continue without the others (R35 in docs/internals/quorum.md). The tool saves its plan with
// BeginRecovery, rewrites the WAL and calls EndRecovery. The host runs no replica in between, so a
// recovery takes effect completely or not at all.

// A Recovery records an operator's decision that the survivors continue and abandon the other
// data hosts (R35). Their directories are never admitted again.
type Recovery struct {
	At        time.Time
	On        string               // the end point of the host on which tnode recover ran
	Survivor  id.Host              // this host
	Survivors []id.Host            `json:",omitempty"` // all hosts that continue
	Replicas  []command.Renumbered // the replica from which each group continues; empty until chosen
	Abandoned []id.UUID            `json:"GivenUp"`
	History   meta.History         `json:",omitzero"` // this recovery's number, and the cluster's new origin for HLC timestamps
	// Overrides means that another host had been recovered earlier, and an operator declared it lost.
	// That host has abandoned this one too, so its rejections are ignored if it returns.
	Overrides bool `json:"Over,omitempty"`
	// Done is false while the WAL is being rewritten. The host must not start from a partly
	// recovered directory.
	Done bool
}

// Local reports whether n is a replica on this host.
func (p Recovery) Local(n command.Renumbered) bool { return cmp.Or(n.Dnode, p.Survivor) == p.Survivor }

// PlannedHere reports whether tnode recover has chosen the replicas on this host, which therefore
// keeps the metadata.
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
	if plan, was := r.Recovery(); was && !plan.Done {
		return plan, true
	}
	return Recovery{}, false
}

// Superseded reports whether the last recovery chose another replica instead of e. Then e must not
// run, because such replicas could form a majority of the group's old members.
func (r *Record) Superseded(e Entry) bool {
	plan, _ := r.Recovery()
	return slices.ContainsFunc(plan.Replicas, func(n command.Renumbered) bool { return n.Group == e.Group && e.Replica < n.To })
}

// BeginRecovery saves the plan for rewriting the WAL. The host cannot start again until
// EndRecovery has returned.
func (r *Record) BeginRecovery(plan Recovery) error {
	return r.update(func(c *recordData) {
		if c.Recovery != nil {
			earlier := slices.DeleteFunc(slices.Clone(c.Recovery.Abandoned), func(u id.UUID) bool { return slices.Contains(plan.Abandoned, u) })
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
		c.StaleReason = "" // CheckRecoverable allows this mark only on an abandoned directory
		for i, x := range c.Replicas {
			at := slices.IndexFunc(done.Replicas, func(n command.Renumbered) bool { return n.Group == x.Group && done.Local(n) })
			if at >= 0 {
				c.Replicas[i].Replica = done.Replicas[at].To
			}
		}
	})
}

// CheckRecoverable returns an error if the directory is stale. A directory that was only abandoned by
// another recovery may be recovered with the arbitrator's permission.
func (r *Record) CheckRecoverable() error {
	if why := r.StaleReason(); why != "" && peer.CauseOf(why) != peer.Abandoned {
		return fmt.Errorf("this data directory is stale (%s): it cannot be recovered", why)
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

// IgnoresRejection reports whether this host ignores a rejection by u. It does if u is an
// arbitrator that the operator has overridden, or a directory abandoned by a recovery with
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
	plan, was := r.Recovery()
	if !was || !plan.Done || !slices.Contains(plan.Abandoned, u) {
		return nil
	}
	return fmt.Errorf("%s on %s at %s", peer.AbandonedPrefix, plan.On, plan.At.UTC().Format(time.RFC3339))
}

// History returns the newest recovery history that this host has saved. Each recovery of the
// cluster, on any host, starts a new one.
func (r *Record) History() meta.History { return r.get().History }

// SaveHistory stores the recovery history and the feature level of v. The caller must check that
// the history is newer than the stored one.
func (r *Record) SaveHistory(v *meta.View) error {
	return r.update(func(c *recordData) {
		c.Level = max(c.Level, v.Level)
		c.History = v.History
	})
}
