package mnode

import (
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
