package plan

import (
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file defines the actions that the planner, Next, returns and mnode.Master executes. Actions
// are immutable values. The master runs at most one action per key at a time, and repeats an action
// for as long as Next returns it.

// An Action is one step for the master to execute. Its key identifies it for deduplication, retries
// and logging.
type Action interface{ Key() string }

// ActionTimeout bounds one attempt at an action. The planner relies on it: an action that was
// started longer ago is no longer running.
const ActionTimeout = 5 * time.Second

// The actions. Each is idempotent. Next observes its effect in the View or in the Facts, which
// hold the hosts' reports and the results of earlier actions.
type (
	// Propose proposes a command.
	Propose struct{ Command command.Command }

	// Enroll asks the arbitrator to create a witness record, or to retire it permanently.
	Enroll struct {
		Enrollment
		Retire bool
	}

	// Change asks the leader of a group to change its members.
	Change struct {
		Group  id.Group
		Leader id.UUID
		Change consensus.Change
	}

	// Transfer asks the leader of a group to transfer leadership to another voter.
	Transfer struct {
		Group  id.Group
		Leader id.UUID
		To     id.Replica
	}

	// BalanceLeader is a Transfer for load balancing. The master records it to avoid retrying, because a
	// failed attempt briefly stalls the group's writes.
	BalanceLeader struct {
		Transfer
		Term id.Term // the term of the current leader
	}

	// ApplyDefinition asks the leader of a vgroup to apply a definition.
	ApplyDefinition struct {
		Group   id.Group
		Request DefinitionRequest
	}

	// ProbeArbitrator queries the UUID of the arbitrator at an end point.
	ProbeArbitrator struct{ EndPoint string }
)

// Key includes all fields of the command, so different commands run concurrently.
func (a Propose) Key() string {
	return fmt.Sprintf("note %s %+v", strings.TrimPrefix(fmt.Sprintf("%T", a.Command), "command."), a.Command)
}

// Key identifies the witness and the operation.
func (a Enroll) Key() string {
	verb := "enroll"
	if a.Retire {
		verb = "retire"
	}
	return fmt.Sprintf("%s replica %d of group %d at arbitrator %s", verb, a.Replica, a.Group, a.Witness.Short())
}

// Key identifies only the group, so a group has one membership change at a time.
func (a Change) Key() string { return fmt.Sprintf("change members of group %d", a.Group) }

// Key identifies the group and the new leader.
func (a Transfer) Key() string {
	return fmt.Sprintf("transfer leadership of group %d to replica %d", a.Group, a.To)
}

// Key identifies the definition and the vgroup.
func (a ApplyDefinition) Key() string {
	return fmt.Sprintf("definition %d in vgroup %d", a.Request.Number, a.Group)
}

// Key identifies the end point.
func (a ProbeArbitrator) Key() string { return "contact arbitrator at " + a.EndPoint }

// A DefinitionRequest is the part of a Definition that is sent to a vgroup.
type DefinitionRequest struct {
	Number  uint64
	Job     uint64 `json:",omitzero"`  // Definition.ID
	Account string `json:",omitempty"` // Definition.Account
	// Floor is the lowest unfinished number. A vgroup may discard its records of lower numbers.
	Floor uint64
	// Lenient tolerates a super table that already exists or is already gone. It is always set
	// except for the first vgroup.
	Lenient bool
	Convert bool `json:",omitempty"` // see meta.Definition
	Text    meta.SQL
	Grace   meta.Grace    `json:",omitzero"`       // how long dropped data stays restorable
	Moment  meta.EvalTime `json:",omitzero"`       // the time and time zone of a DELETE
	Merge   []byte        `json:"Unite,omitempty"` // replaces Text: another cluster's version of the table
	Date    meta.Date     `json:",omitzero"`       // orders the statement among those of other clusters
	Align   []id.Group    `json:",omitempty"`      // replaces Text: vgroups that must agree on their super tables
	Extend  bool          `json:",omitzero"`       // Text is an sql.ExtendStables
	Cancel  bool          `json:",omitzero"`       // Definition.Cancel; set only for the first vgroup
}
