package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that start and end a drain, which takes a machine or all hosts of a
// site out of service for maintenance. A machine is a data host (dnode) or the arbitrator. The
// commands change only View.Drain, in an unpublished View that the caller owns.
//
// Invariant: at most one machine or one site is drained at a time.

// DrainMachine drains a dnode, or the arbitrator if Dnode is zero. It is idempotent, and
// fails if another machine is drained.
type DrainMachine struct{ Dnode id.Host }

func (c DrainMachine) apply(v *meta.View, now time.Time) meta.Result {
	switch err := checkMachine(v, c.Dnode); {
	case err != nil:
		return RejectWith(err)
	case v.Drain == meta.Drain{}:
		v.Drain = meta.Drain{Dnode: c.Dnode, Since: now}
	case !v.Drained(c.Dnode):
		return Reject(errcode.Conflict, "%s", v.Drain.ConflictMessage())
	}
	return meta.Result{Number: uint64(c.Dnode)}
}

// UndrainMachine ends a drain. It is idempotent and does not affect other machines.
type UndrainMachine struct{ Dnode id.Host }

func (c UndrainMachine) apply(v *meta.View, _ time.Time) meta.Result {
	if err := checkMachine(v, c.Dnode); err != nil {
		return RejectWith(err)
	}
	if site := v.Drain.Site; site != "" && v.Drained(c.Dnode) {
		return Reject(errcode.Conflict, "dnode %d is drained with its whole site: run tnode undrain --site %s", c.Dnode, site)
	}
	undrain(v, c.Dnode)
	return meta.Result{Number: uint64(c.Dnode)}
}

// undrain ends the drain of dnode n, or of the arbitrator if n is zero, if it is drained.
func undrain(v *meta.View, n id.Host) {
	if v.Drained(n) && v.Drain.Site == "" {
		v.Drain = meta.Drain{}
	}
}

// checkMachine returns an error if the cluster has no dnode n, or no arbitrator if n is zero.
func checkMachine(v *meta.View, n id.Host) error {
	switch d, known := v.Dnode(n); {
	case n == 0 && v.Arbitrator.EndPoint == "":
		return meta.Errorf(errcode.NoDnode, "this cluster has no arbitrator: SHOW DNODES lists its machines")
	case n != 0 && (!known || d.Dropped):
		return meta.Errorf(errcode.NoDnode, "Dnode does not exist: %d", n)
	}
	return nil
}

// DrainSite drains all hosts of a site, or ends that drain if Undo is set. It is idempotent, and
// fails if anything else is drained.
type DrainSite struct {
	Site string
	Undo bool `json:",omitzero"`
}

func (c DrainSite) apply(v *meta.View, now time.Time) meta.Result {
	switch drained := c.Site != "" && v.Drain.Site == c.Site; {
	case drained && c.Undo:
		v.Drain = meta.Drain{}
	case !slices.Contains(v.Sites(), c.Site):
		return Reject(errcode.Invalid, "Invalid parameters: site %.40q has no host that can vote: see SHOW PLACEMENT", c.Site)
	case drained || c.Undo:
	case v.Drain != meta.Drain{}:
		return Reject(errcode.Conflict, "%s", v.Drain.ConflictMessage())
	default:
		v.Drain = meta.Drain{Site: c.Site, Since: now}
	}
	return meta.Result{}
}
