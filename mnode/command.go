package mnode

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// A Command is one change to the metadata, as stored in the log (docs/internals/format/mnode.md). It is
// validated when it is applied, against the state that all replicas have at that entry, so the log
// order resolves conflicts between commands. Every command is listed in kinds.
type Command interface {
	// apply modifies v, which is an unpublished copy, or returns an error and leaves v
	// unchanged. It must not read a clock: now is the proposer's time.
	apply(v *View, now time.Time) Result
}

// Result is the outcome of a command: an error, or the ID that the command allocated.
type Result struct {
	Number uint64 `json:",omitempty"` // dnode, replica or group; 0 if none
	Err    *Error `json:",omitempty"`
}

// Error returns the reason the command was rejected, or nil if it succeeded.
func (r Result) Error() error {
	if r.Err == nil {
		return nil
	}
	return r.Err
}

// The commands.
type (
	// BootstrapCluster is the first command of a cluster.
	BootstrapCluster struct {
		Cluster    id.Cluster
		Name       string
		Secret     peer.Secret
		EndPoint   string
		UUID       id.UUID
		Arbitrator string  // configured end point; empty if none
		Witness    id.UUID // the arbitrator's UUID; zero if it has not responded
		RootHash   string
		Level      level.Level `json:",omitzero"` // feature level of the first host
	}

	// CreateDnode registers the host that will join from EndPoint. Until the host joins, the
	// command may be repeated with a different Proof.
	CreateDnode struct {
		EndPoint string
		Proof    string `json:",omitempty"` // as entered; empty: see AdmitDnode.Vouched
	}

	// AdmitDnode binds a directory to the dnode that was created for EndPoint.
	AdmitDnode struct {
		EndPoint string
		UUID     id.UUID // authenticated UUID of the joining host
		Vouched  bool    `json:",omitempty"` // the host has the joinKey or is on the same machine
	}

	// MoveDnode records the new address of a member.
	MoveDnode struct {
		UUID     id.UUID
		EndPoint string
	}

	// DropDnode starts the removal of a dnode. For a dnode that was dropped automatically, it
	// acknowledges the removal instead.
	DropDnode struct {
		Dnode   id.Host
		Overdue bool `json:",omitempty"` // set by the master after offlineThreshold
	}

	// RemoveDnode completes a DropDnode and turns the dnode into a tombstone.
	RemoveDnode struct{ Dnode id.Host }

	// CreateUser creates an account.
	CreateUser struct {
		Name, Hash string
		Default    bool    `json:",omitempty"` // the password is DefaultPassword
		Account    Account `json:",omitzero"`
	}

	// AlterUser changes the password or the settings of an account.
	AlterUser struct {
		Name    string
		Hash    string  `json:",omitempty"` // empty: unchanged
		Default bool    `json:",omitempty"` // the password is DefaultPassword
		Account Account `json:",omitzero"`
		// EndTokens makes all tokens that were issued for the account permanently invalid.
		EndTokens bool `json:",omitempty"`
	}

	// DropUser removes a user and its grants. root cannot be dropped.
	DropUser struct{ Name string }

	// GrantRights adds privileges to an account.
	GrantRights struct {
		User string
		Grant
	}

	// RevokeRights removes privileges from an account.
	RevokeRights struct {
		User string
		Grant
	}

	// ForgetTables removes all grants on tables that are being dropped. If Grace is set, it saves
	// them for UNDROP.
	ForgetTables struct {
		Database string
		Tables   []string
		Grace    Grace `json:",omitzero"`
	}

	// CreateDatabase reserves the name and creates the vgroups.
	CreateDatabase struct {
		Name    string
		Options Options
		// Hosts lists the hosts of each vgroup. If fewer hosts are available than the replica
		// count, a vgroup starts with one replica on each of them.
		Hosts [][]id.Host `json:",omitempty"`
		// Owner gets READ, WRITE and REPLICATE on it; if empty, no grant is made.
		Owner string `json:",omitempty"`
		// NoReplicate creates it with REPLICATE 0, so that no pipe ever sees it.
		NoReplicate bool `json:"Unpiped,omitempty"`
		// Restored gives it a new RestoreMark.
		Restored bool `json:",omitempty"`
	}

	// PlaceGroup replaces a vgroup that was never formed, and is therefore empty, with a new one
	// on Hosts. Unarbitrated omits the witness, for use when the arbitrator is unreachable.
	PlaceGroup struct {
		Group        id.Group
		Epoch        uint64
		Hosts        []id.Host `json:",omitempty"`
		Unarbitrated bool      `json:",omitempty"`
	}

	// Define starts a super table statement on every vgroup of a database. See Definition for
	// the fields.
	Define struct {
		Database string
		Table    string
		Drop     bool
		Lenient  bool `json:",omitempty"`
		Text     SQL
		First    int
		Grace    Grace  `json:",omitzero"`
		InTrash  bool   `json:",omitempty"`
		Alter    bool   `json:",omitempty"`
		Delete   Moment `json:",omitzero"`
		Merge    []byte `json:"Unite,omitempty"`

		// KeepMinutes is set for ALTER DATABASE ... KEEP, which has no table.
		KeepMinutes int64 `json:",omitempty"`
	}

	// EndDefinition records that every vgroup has applied a definition, or that the first
	// vgroup rejected it.
	EndDefinition struct {
		Number  uint64
		Refusal *Error `json:",omitempty"`
	}

	// DropDatabase frees the name. The vgroups are removed, or with a Grace kept in the trash.
	DropDatabase struct {
		Name  string
		Grace Grace `json:",omitzero"`
	}

	// FormGroup records that every member has confirmed its replica (R40).
	FormGroup struct {
		Group id.Group
		Epoch uint64
	}

	// RemoveGroup deletes a group after every member has removed its replica.
	RemoveGroup struct {
		Group id.Group
		Epoch uint64
	}

	// SetArbitrator records the end point and the directory of the current arbitrator.
	SetArbitrator struct {
		EndPoint   string  // empty: none
		UUID       id.UUID // zero: keep the recorded UUID, if any
		Configured string  `json:",omitempty"` // see Arbitrator.Configured
	}

	// AddMember allocates a replica ID and binds it to a directory (R38). If Dnode is zero, the
	// member is the arbitrator. As is the expected replica ID. If that ID is already allocated,
	// the command is rejected: it was planned from a stale View that lacked a member.
	AddMember struct {
		Group id.Group
		Dnode id.Host
		UUID  id.UUID
		As    id.Replica `json:",omitempty"` // zero, in old logs: any
	}

	// SetVoters records the voters of a group after Raft has applied a membership change.
	// Former voters are marked as leaving.
	SetVoters struct {
		Group  id.Group
		Voters []id.Replica
	}

	// ForgetMember deletes a member that has left its group or never became a voter.
	ForgetMember struct {
		Group   id.Group
		Replica id.Replica
	}

	// RestoreDnode lets the next empty directory that joins from the dnode's end point replace
	// the dnode's directory. The replicas in the old directory are abandoned.
	RestoreDnode struct {
		Dnode id.Host
		Proof string `json:",omitempty"` // see CreateDnode.Proof
	}

	// KeepDnode cancels a RestoreDnode because the original directory has returned.
	KeepDnode struct{ Dnode id.Host }

	// MarkOffline records when a dnode went offline, or with a zero Since that it is back. The
	// time is replicated so that offlineThreshold keeps counting across master changes.
	MarkOffline struct {
		Dnode id.Host
		Since time.Time
	}

	// AlterReplica sets the number of data replicas for every vgroup of a database. Plan then
	// adds or removes replicas.
	AlterReplica struct {
		Name    string
		Replica int
	}
)
