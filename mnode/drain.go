package mnode

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Drain is a machine that is taken out for maintenance. Zero: none is.
type Drain struct {
	Dnode id.Host `json:",omitzero"` // zero: the arbitrator
	Since time.Time
}

// Drained reports whether a dnode, or with zero the arbitrator, is taken out for
// maintenance.
func (v *View) Drained(n id.Host) bool { return v.Drain != Drain{} && v.Drain.Dnode == n }

// MachineName is what people call a dnode, or with zero the arbitrator.
func MachineName(n id.Host) string {
	if n == 0 {
		return "the arbitrator"
	}
	return fmt.Sprintf("dnode %d", n)
}

// Refusal is what whoever wants to take another machine out is told.
func (d Drain) Refusal() string {
	argument := "arbitrator"
	if d.Dnode != 0 {
		argument = fmt.Sprint(d.Dnode)
	}
	return fmt.Sprintf("%s has been drained since %s UTC, and only one machine may be out at a time: when the work on it is done, run tnode undrain %s",
		MachineName(d.Dnode), d.Since.UTC().Format(time.DateTime), argument)
}

type (
	// DrainMachine takes a dnode, or with zero the arbitrator, out for maintenance, unless
	// another machine is. It may be repeated.
	DrainMachine struct{ Dnode id.Host }

	// UndrainMachine ends that. It may be repeated, and leaves the drain of another machine alone.
	UndrainMachine struct{ Dnode id.Host }
)

func (c DrainMachine) apply(v *View, now time.Time) Result {
	switch err := v.checkMachine(c.Dnode); {
	case err != nil:
		return refuseWith(err)
	case v.Drain == Drain{}:
		v.Drain = Drain{Dnode: c.Dnode, Since: now}
	case !v.Drained(c.Dnode):
		return refuse(CodeConflict, "%s", v.Drain.Refusal())
	}
	return Result{Number: uint64(c.Dnode)}
}

func (c UndrainMachine) apply(v *View, _ time.Time) Result {
	if err := v.checkMachine(c.Dnode); err != nil {
		return refuseWith(err)
	}
	v.undrain(c.Dnode)
	return Result{Number: uint64(c.Dnode)}
}

func (v *View) undrain(n id.Host) {
	if v.Drained(n) {
		v.Drain = Drain{}
	}
}

// checkMachine refuses a machine that the cluster does not have.
func (v *View) checkMachine(n id.Host) error {
	switch d, known := v.Dnode(n); {
	case n == 0 && v.Arbitrator.EndPoint == "":
		return fail(CodeNoDnode, "this cluster has no arbitrator: SHOW DNODES lists its machines")
	case n != 0 && (!known || d.Dropped):
		return fail(CodeNoDnode, "Dnode does not exist: %d", n)
	}
	return nil
}
