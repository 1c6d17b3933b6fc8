package balance

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Move is one step of a plan.
type Move struct {
	Kind     Kind
	Reason   Reason
	Group    id.Group
	From, To id.Host
	Bytes    uint64 // that are copied
	// The loads of both hosts; for a Leader, by what they lead.
	FromLoad, ToLoad Change
}

// Change is a load before and after a move, as a multiple of the fair share.
type Change struct{ Before, After float64 }

func (c Change) String() string {
	return fmt.Sprintf("%.0f%% -> %.0f%%", max(100*c.Before, 0), max(100*c.After, 0))
}

// Kind says what moves.
type Kind uint8

// The kinds, the cheap one first.
const (
	Leader  Kind = iota // another replica leads
	Replica             // the data is copied to another host
)

func (k Kind) String() string { return [...]string{"leader", "replica"}[k] }

// Reason says why something moves.
type Reason uint8

// The reasons.
const (
	LeadsMore   Reason = iota // From leads more than To
	HoldsMore                 // From has more load, mostly by bytes
	WritesMore                // From has more load, mostly by writes
	Exchange                  // From was given a larger one by To
	EmptyHost                 // To holds nothing
	FullDisk                  // that of From
	Crowded                   // M1
	DrainedHost               // From is
)

// Why says the reason in words.
func (m Move) Why() string {
	switch m.Reason {
	case LeadsMore:
		return fmt.Sprintf("dnode %d leads more than dnode %d", m.From, m.To)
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
