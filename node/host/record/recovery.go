package record

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the part of the Record that concerns tnode recover, with which one surviving host
// continues without the others (R35 in docs/internals/quorum.md). The tool saves its plan with
// BeginRecovery, rewrites the WAL and calls EndRecovery. The host refuses to start in between, so a
// recovery takes effect completely or not at all.

// A Recovery records an operator's decision that this host continues alone and abandons the other
// data hosts (R35). Their directories are never admitted again.
type Recovery struct {
	At        time.Time
	On        string               // this host's end point
	Survivor  id.Host              // this host's dnode ID
	Replicas  []command.Renumbered // old and new replica IDs; messages to the old ones are ignored
	Abandoned []id.UUID            `json:"GivenUp"`   // the data directories of the other hosts
	History   meta.History         `json:",omitzero"` // this recovery's number, and the cluster's new origin for HLC timestamps
	// Overrides means that another host had been recovered earlier, and an operator declared it lost.
	// That host has abandoned this one too, so its rejections are ignored if it returns.
	Overrides bool `json:"Over,omitempty"`
	// Done is false while the WAL is being rewritten. The host must not start from a partly
	// recovered directory.
	Done bool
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

// BeginRecovery saves the plan for rewriting the WAL. The host cannot start again until
// EndRecovery has returned.
func (r *Record) BeginRecovery(plan Recovery) error {
	return r.update(func(c *recordData) {
		if c.Recovery != nil {
			plan.Abandoned = append(plan.Abandoned, c.Recovery.Abandoned...)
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
			at := slices.IndexFunc(done.Replicas, func(n command.Renumbered) bool { return n.Group == x.Group && n.From == x.Replica })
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
	if plan, was := r.Recovery(); was && !plan.Done {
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
