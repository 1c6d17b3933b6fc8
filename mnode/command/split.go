package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands of a split, which reshards a database into more vgroups.
// [meta.Split] shows the phases and their invariant. mnode/plan/split.go decides when to change the
// phase, and package node/split copies the data. To seal the old vgroups is to block their clients
// while the last changes are copied.
//
//	NoSplit ──▶ Shipping (copying) ◀──▶ Sealed ──▶ Switched (new vgroups serve) ──▶ NoSplit
//
// Split.BeforeSwitch means Shipping or Sealed. The commands modify an unpublished View.

// SplitDatabase starts a split and creates the new vgroups.
type SplitDatabase struct {
	Name    string
	Vgroups int
	Hosts   [][]id.Host `json:",omitempty"` // as in CreateDatabase
}

// Check reports whether the split is needed, or an error if it cannot start. It ignores placement.
func (c SplitDatabase) Check(v *meta.View) (needed bool, err *meta.Error) {
	db, ok := v.Database(c.Name)
	current := len(db.Groups)
	switch {
	case !ok:
		return false, meta.Errorf(errcode.NoDatabase, "Database not exist: %s", c.Name)
	case db.Split.BeforeSwitch() && c.Vgroups != len(db.Split.Groups):
		return false, meta.Errorf(errcode.Conflict,
			"Conflict transaction not completed: %s is being split into %d vgroups; "+
				"see SHOW TRANSACTIONS, and wait or run KILL TRANSACTION",
			c.Name, len(db.Split.Groups))
	case db.Split.BeforeSwitch(), c.Vgroups == current:
		return false, nil
	case c.Vgroups < current || c.Vgroups%current != 0 || c.Vgroups > meta.MaxVgroups:
		return false, meta.Errorf(errcode.Options,
			"Invalid database options: VGROUPS %d, want a multiple of the %d that %s has, up to %d",
			c.Vgroups, current, c.Name, meta.MaxVgroups)
	case db.Split.Phase == meta.Switched:
		return false, meta.Errorf(errcode.Conflict,
			"Conflict transaction not completed: %s has just been split; retry when SHOW TRANSACTIONS is empty", c.Name)
	case !db.Ready:
		return false, meta.Errorf(errcode.Creating, "Database in creating status: %s", c.Name)
	case len(v.Groups)+c.Vgroups > maxGroups:
		return false, meta.Errorf(errcode.Options, "Invalid database options: too many vgroups")
	}

	// Two splits would count on the same disk space.
	if i := slices.IndexFunc(v.Databases, func(d meta.Database) bool { return d.Split.BeforeSwitch() }); i >= 0 {
		return false, meta.Errorf(errcode.Conflict,
			"Conflict transaction not completed: "+
				"%s is being split, and only one database can be split at a time; see SHOW TRANSACTIONS",
			v.Databases[i].Name)
	}
	return true, nil
}

func (c SplitDatabase) apply(v *meta.View, now time.Time) meta.Result {
	if needed, err := c.Check(v); !needed {
		return meta.Result{Err: err}
	}

	db := mutableDatabase(v, c.Name)
	if len(c.Hosts) != c.Vgroups || !validPlacement(v, c.Hosts, db.Options.Replica) {
		return meta.Result{Err: ErrStalePlacement}
	}

	db.Split = meta.Split{Epoch: uint64(v.Index)}
	for _, hosts := range c.Hosts {
		db.Split.Groups = append(db.Split.Groups, addGroup(v, c.Name, hosts, true, now))
	}
	nextSplitRound(v, db, meta.Shipping, now)
	return meta.Result{}
}

// StepSplit moves a split to phase To. Each phase change assigns a new Split.Round, and Round must
// be the current one, so a delayed or repeated step is rejected. A step to NoSplit before the switch
// cancels the split.
type StepSplit struct {
	Name  string
	Round uint64
	To    meta.SplitPhase
	Why   string `json:",omitempty"` // reason for a rollback, for logging
}

func (c StepSplit) apply(v *meta.View, now time.Time) meta.Result {
	db := mutableDatabase(v, c.Name)
	if db == nil || db.Split.Phase == meta.NoSplit || db.Split.Round != c.Round {
		return Reject(errcode.Conflict, "database %s is not in round %d of a split", c.Name, c.Round)
	}

	switch from := db.Split.Phase; {
	case c.To == meta.NoSplit:
		endSplit(v, db)
		return meta.Result{}
	case from == meta.Shipping && c.To == meta.Sealed && !v.HasPendingDefinition(c.Name):
		db.Split.Seals++
	case from == meta.Sealed && c.To == meta.Shipping: // lift the seal
	case from == meta.Sealed && c.To == meta.Switched:
		db.Groups, db.Split.Groups = db.Split.Groups, db.Groups
		db.Options.Vgroups, db.Grown = len(db.Groups), true

		for i, d := range v.Definitions { // added during the seal, so no vgroup has applied them
			if d.Database == db.Name {
				v.Definitions[i].First = meta.Shard(d.Table, len(db.Groups))
			}
		}

		// The tables of such a definition may now belong to different vgroups, so no single vgroup can check their
		// names.
		for _, d := range slices.Clone(v.Definitions) {
			if d.Database == db.Name && len(d.Tables) > 1 {
				EndDefinition{Number: d.Number, Refusal: errTablesMoved}.apply(v, now)
			}
		}
	default:
		return Reject(errcode.Conflict, "the split of %s cannot go from phase %d to %d now", c.Name, from, c.To)
	}

	nextSplitRound(v, db, c.To, now)
	return meta.Result{}
}

// nextSplitRound moves a split to another phase. The new round number invalidates every StepSplit
// that was planned before.
func nextSplitRound(v *meta.View, db *meta.Database, to meta.SplitPhase, now time.Time) {
	v.LastDefinition++ // rounds and definitions share this counter
	db.Split.Phase, db.Split.Round, db.Split.Since = to, v.LastDefinition, now
}

// endSplit drops the vgroups of a database that serve no client, if there are any.
func endSplit(v *meta.View, db *meta.Database) {
	dropGroups(v, meta.Database{Groups: db.Split.Groups})
	db.Split = meta.Split{}
}

// killSplit cancels the split that started at log index epoch, unless it has switched. It reports
// whether it canceled one.
func killSplit(v *meta.View, epoch uint64) bool {
	i := slices.IndexFunc(v.Databases, func(d meta.Database) bool { return d.Split.BeforeSwitch() && d.Split.Epoch == epoch })
	if i >= 0 {
		endSplit(v, &v.Databases[i])
	}
	return i >= 0
}
