package balance

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the result of Plan and Due, and its text in SHOW BALANCE PLAN. All types are
// plain values. Users know a host as a dnode, and a leader as a master.

// Move is one step of a plan.
type Move struct {
	Kind     Kind
	Reason   Reason
	Group    id.Group
	From, To id.Host
	Bytes    uint64 // bytes to copy
	// FromLoad and ToLoad are the loads of both hosts. For a Leader move they are leader loads.
	FromLoad, ToLoad Change
}

// Change is a load before and after a move, as a multiple of the fair share.
type Change struct{ Before, After float64 }

// String formats both loads as percentages.
func (c Change) String() string {
	return fmt.Sprintf("%.0f%% -> %.0f%%", max(100*c.Before, 0), max(100*c.After, 0))
}

// Kind distinguishes leader transfers from replica moves.
type Kind uint8

// The kinds of move, cheapest first.
const (
	Leader  Kind = iota // leadership is transferred to another replica
	Replica             // the data is copied to another host
)

// String returns "leader" or "replica".
func (k Kind) String() string { return [...]string{"leader", "replica"}[k] }

// Reason is the cause of a move.
type Reason uint8

// The reasons.
const (
	LeadsMore   Reason = iota // From leads more than To
	HoldsMore                 // From has more load, mostly by bytes
	WritesMore                // From has more load, mostly by writes
	Exchange                  // From received a heavier replica from To
	EmptyHost                 // To holds nothing
	FullDisk                  // the disk of From is full
	Crowded                   // From shares a rack or site with another replica
	DrainedHost               // From is drained
)

// Why returns a user-visible explanation of the move.
func (m Move) Why() string {
	switch m.Reason {
	case LeadsMore:
		return fmt.Sprintf("dnode %d has more master load than dnode %d", m.From, m.To)
	case HoldsMore:
		return fmt.Sprintf("dnode %d holds more data than dnode %d", m.From, m.To)
	case WritesMore:
		return fmt.Sprintf("dnode %d takes more writes than dnode %d", m.From, m.To)
	case Exchange:
		return fmt.Sprintf("in exchange for a heavier replica of dnode %d", m.To)
	case EmptyHost:
		return fmt.Sprintf("dnode %d is empty", m.To)
	case FullDisk:
		return fmt.Sprintf("the disk of dnode %d is more than %d%% full", m.From, FullPercent)
	case Crowded:
		return fmt.Sprintf("dnode %d shares its rack or site with another replica", m.From)
	}
	return fmt.Sprintf("dnode %d is drained", m.From)
}
