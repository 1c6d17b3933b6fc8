package mnode

import (
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// Command is one change of the metadata, as it stands in the log
// (docs/format/mnode.md). It is checked when it is applied, against the state
// that all replicas have at that entry: two commands that contradict each
// other are settled by the order of the log. Every command is listed in kinds.
type Command interface {
	// apply changes v, a copy that nobody else sees, or refuses and leaves it
	// as it was. It reads no clock: now is what the proposer's clock said.
	apply(v *View, now time.Time) Result
}

// Result is what a command did: a refusal, or the number that it handed out.
type Result struct {
	Number uint64 `json:",omitempty"` // dnode, replica or group; 0 if none
	Err    *Error `json:",omitempty"`
}

// Error returns the refusal, nil if there was none.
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
		Arbitrator string  // as configured, empty if none
		Witness    id.UUID // zero if it has not answered
		RootHash   string
		Level      level.Level `json:",omitzero"` // of its program: the first host is all there are
	}

	// CreateDnode admits the host that will report from EndPoint. Until it has come
	// the command may be repeated, with another Proof.
	CreateDnode struct {
		EndPoint string
		Proof    string `json:",omitempty"` // as typed; empty: whoever vouches for the host decides
	}

	// AdmitDnode binds a directory to the dnode that was created for EndPoint.
	AdmitDnode struct {
		EndPoint string
		UUID     id.UUID // proved by whoever asks to join
		Vouched  bool    `json:",omitempty"` // it has the hosts' joinKey, or is on the same machine
	}

	// MoveDnode notes that a member answers at another address now.
	MoveDnode struct {
		UUID     id.UUID
		EndPoint string
	}

	// DropDnode starts to remove a dnode. Of one that the cluster has dropped by
	// itself, it acknowledges that.
	DropDnode struct {
		Dnode   id.Host
		Overdue bool `json:",omitempty"` // the master's decision, after offlineThreshold
	}

	// RemoveDnode ends it: the dnode becomes a tombstone.
	RemoveDnode struct{ Dnode id.Host }

	// CreateUser, AlterUser and DropUser keep the accounts.
	CreateUser struct {
		Name, Hash string
		Default    bool    `json:",omitempty"` // the password is DefaultPassword
		Account    Account `json:",omitzero"`
	}

	// AlterUser gives a user another password, or other settings.
	AlterUser struct {
		Name    string
		Hash    string  `json:",omitempty"` // empty: as it is
		Default bool    `json:",omitempty"` // it is that of DefaultPassword
		Account Account `json:",omitzero"`
		// EndTokens makes all tokens that were issued for the account permanently invalid.
		EndTokens bool `json:",omitempty"`
	}

	// DropUser removes a user with its grants. root stays.
	DropUser struct{ Name string }

	// GrantRights adds to what an account may do.
	GrantRights struct {
		User string
		Grant
	}

	// RevokeRights takes it away again.
	RevokeRights struct {
		User string
		Grant
	}

	// ForgetTables ends all grants on tables that are being dropped. With a Grace it saves them for UNDROP.
	ForgetTables struct {
		Database string
		Tables   []string
		Grace    Grace `json:",omitzero"`
	}

	// CreateDatabase reserves the name and makes the vgroups.
	CreateDatabase struct {
		Name    string
		Options Options
		// Hosts are those of each vgroup. If fewer answer than it is to have replicas,
		// it begins with one on each of them.
		Hosts [][]id.Host `json:",omitempty"`
		// Owner gets READ, WRITE and REPLICATE on it; if empty, no grant is made.
		Owner string `json:",omitempty"`
		// Unpiped creates it with REPLICATE 0, so that no pipe ever sees it.
		Unpiped bool `json:",omitempty"`
		// Restored gives it a new RestoreMark.
		Restored bool `json:",omitempty"`
	}

	// PlaceGroup makes a vgroup anew that was never formed, and so holds nothing: on
	// hosts that answer, and without the arbitrator if that does not.
	PlaceGroup struct {
		Group        id.Group
		Epoch        uint64
		Hosts        []id.Host `json:",omitempty"`
		Unarbitrated bool      `json:",omitempty"`
	}

	// Define has every vgroup of a database carry out a statement about a super
	// table; Definition says what the fields are.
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
		Unite    []byte `json:",omitempty"`

		// KeepMinutes makes it ALTER DATABASE ... KEEP, which is about no table.
		KeepMinutes int64 `json:",omitempty"`
	}

	// EndDefinition says that every vgroup has, or that the first has refused.
	EndDefinition struct {
		Number  uint64
		Refusal *Error `json:",omitempty"`
	}

	// DropDatabase frees the name. The vgroups are removed, or with a Grace kept in the trash.
	DropDatabase struct {
		Name  string
		Grace Grace `json:",omitzero"`
	}

	// FormGroup says that every member has confirmed its replica (R40).
	FormGroup struct {
		Group id.Group
		Epoch uint64
	}

	// RemoveGroup says that every member has removed its replica.
	RemoveGroup struct {
		Group id.Group
		Epoch uint64
	}

	// SetArbitrator notes which arbitrator is in force, and which directory
	// answers there.
	SetArbitrator struct {
		EndPoint   string  // empty: none
		UUID       id.UUID // zero: the one that is known, if any
		Configured string  `json:",omitempty"` // as Arbitrator.Configured
	}

	// AddMember gives out a replica id and binds it to a directory (R38). With
	// Dnode zero the member is the arbitrator. As is the id that it is to get: if
	// that was given out meanwhile, the plan was made from an older record and has
	// counted one member too few.
	AddMember struct {
		Group id.Group
		Dnode id.Host
		UUID  id.UUID
		As    id.Replica `json:",omitempty"` // zero, in old logs: any
	}

	// SetVoters notes a membership change that Raft has applied: these are the
	// group's voters now; a former one is leaving.
	SetVoters struct {
		Group  id.Group
		Voters []id.Replica
	}

	// ForgetMember strikes out a member that is leaving and gone, or one that
	// never came to vote.
	ForgetMember struct {
		Group   id.Group
		Replica id.Replica
	}

	// RestoreDnode gives the dnode's place to the next empty directory that
	// reports from its end point. What it had is gone.
	RestoreDnode struct {
		Dnode id.Host
		Proof string `json:",omitempty"` // as that of CreateDnode
	}

	// KeepDnode takes that back: the dnode's own directory has come.
	KeepDnode struct{ Dnode id.Host }

	// MarkOffline notes since when nobody has heard of a dnode, or with the zero
	// time that it is there again: the time that offlineThreshold bounds outlives
	// a master.
	MarkOffline struct {
		Dnode id.Host
		Since time.Time
	}

	// AlterReplica says how many data replicas every vgroup of a database shall
	// have. Getting there is left to the plan.
	AlterReplica struct {
		Name    string
		Replica int
	}
)
