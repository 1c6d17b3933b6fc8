package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the metadata part of tnode recover, with which one host resumes service after the
// cluster has permanently lost its quorum. The survivor may lack the tail of every log. The lost
// entries may have allocated replica IDs and numbers of super table statements (definitions), so
// the command advances both counters to avoid reusing any.

// Recover makes one dnode the sole survivor after an operator has abandoned all others (R35 in
// docs/internals/quorum.md). It is never proposed. `tnode recover` appends it to the log of the
// stopped survivor, together with the matching membership change in each group.
type Recover struct {
	Survivor id.Host
	Replicas []Renumbered // the survivor's replicas, by group
	History  meta.History `json:",omitzero"` // the number of this recovery, and the origin ID of later writes
}

// Renumbered gives a surviving replica a new ID, so that abandoned peers, which use the old ID,
// cannot reach it.
type Renumbered struct {
	Group id.Group
	From  id.Replica
	To    id.Replica
}

// apply checks the command, and then takes these steps:
//
//  1. In each listed group, the survivor's replica gets its new ID and becomes the only voter. The
//     other data members are deleted, and the arbitrator's member (the witness) is marked as leaving.
//  2. Splits that have not switched to their new vgroups are cancelled, as are a drain and a pending
//     drop of the survivor.
//  3. The vgroups of each database are made to agree on their super tables (alignDatabases).
func (c Recover) apply(v *meta.View, now time.Time) meta.Result {
	if d, ok := v.Dnode(c.Survivor); !ok || d.Dropped {
		return Reject(meta.CodeNoDnode, "Dnode does not exist: %d", c.Survivor)
	}
	for _, r := range c.Replicas {
		if err := checkRenumber(v, c.Survivor, r); err != nil {
			return RejectWith(err)
		}
	}
	for _, r := range c.Replicas {
		g := mutableGroup(v, r.Group)
		members := slices.Clone(g.Members)
		g.Members = nil
		for _, m := range members {
			switch {
			case m.Replica == r.From:
				m.Replica, m.Joining, m.Leaving = r.To, false, false
				g.Members = append(g.Members, m)
			case m.Witness && !m.UUID.IsZero(): // retire the witness, again if necessary
				m.Joining, m.Leaving = false, true
				g.Members = append(g.Members, m)
			}
		}
		g.NextReplica = r.To + 1
	}
	for i := range v.Databases { // old and new vgroups may have lost different entries
		if db := &v.Databases[i]; db.Split.Filling() {
			endSplit(v, db)
		}
	}
	mutableDnode(v, c.Survivor).Dropping = false
	v.Drain = meta.Drain{}
	v.History = v.History.Later(c.History)
	v.LastDefinition += definitionNumberGap
	c.alignDatabases(v, now)
	return meta.Result{}
}

// definitionNumberGap is the number of definition numbers that a recovery skips. A vgroup ignores
// numbers that it has already applied, and may be ahead of the metadata by a whole outage.
const definitionNumberGap = 1 << 32

// alignDatabases makes the surviving vgroups of each database agree on their super tables. A super
// table statement (a definition) is applied by each vgroup separately, and each log may have lost a
// different tail. For example, vgroup 2 may have applied an ADD COLUMN that vgroup 3 has lost.
//
// Every database with several surviving vgroups, even in the trash, therefore gets an Align
// definition, which copies the newest state of each super table to all of them.
//
// Unfinished statements that change a super table are removed, because the newest state may already
// include later statements. If any vgroup has applied one, the others get its effect from the copy.
// Otherwise it is lost. An Align from an earlier recovery is removed too. DELETE and KEEP remain.
func (c Recover) alignDatabases(v *meta.View, now time.Time) {
	align := func(pending []meta.Definition, db meta.Database, piped bool) []meta.Definition {
		surviving := slices.DeleteFunc(slices.Clone(db.Groups), func(g id.Group) bool {
			return !slices.ContainsFunc(c.Replicas, func(r Renumbered) bool { return r.Group == g })
		})
		pending = slices.DeleteFunc(slices.Clone(pending), func(d meta.Definition) bool {
			changesSuperTable := d.Table != "" && d.Delete == meta.Moment{}
			return d.Database == db.Name && (len(d.Align) > 0 || changesSuperTable && len(surviving) > 1)
		})
		if len(surviving) < 2 {
			return pending
		}
		v.LastDefinition++
		return append(pending, meta.Definition{Number: v.LastDefinition, Database: db.Name, Created: now, Date: meta.Date{HLCTime: hlc.At(now), Piped: piped}, Align: surviving})
	}
	for _, d := range v.Definitions {
		if d.Drop { // remove the table's grants now, because align may discard the statement
			ForgetTables{Database: d.Database, Tables: []string{d.Table}}.apply(v, now)
		}
	}
	for _, db := range v.Databases {
		v.Definitions = align(v.Definitions, db, v.Piped(db.Name))
	}
	for i, t := range v.Trash {
		v.Trash[i].Definitions = align(t.Definitions, t.Database, false)
	}
}

// checkRenumber returns an error if r is not a valid renumbering of one of the survivor's replicas.
func checkRenumber(v *meta.View, survivor id.Host, r Renumbered) error {
	g := mutableGroup(v, r.Group)
	if g == nil {
		return fmt.Errorf("unknown group %d", r.Group)
	}
	mine := slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Replica == r.From && m.Dnode == survivor && !m.Witness })
	if !mine || r.To < g.NextReplica {
		return fmt.Errorf("replica %d of group %d cannot become replica %d, next is %d", r.From, r.Group, r.To, g.NextReplica)
	}
	return nil
}

// replicaIDGap is the distance between a new replica ID and the known ones. It far exceeds the
// number of IDs that the lost part of the log can have allocated.
const replicaIDGap = 1000

// NewRecover returns the command that makes the dnode with this directory the sole survivor. It
// includes only formed groups, because a group that was being created holds no data.
func NewRecover(v *meta.View, directory id.UUID) (Recover, error) {
	d, ok := v.DnodeOf(directory)
	if !ok || d.Dropped {
		return Recover{}, fmt.Errorf("the metadata has no dnode with this data directory (%s)", directory.Short())
	}
	c := Recover{Survivor: d.ID}
	for _, g := range v.Groups {
		if m, mine := g.On(directory); mine && g.State == meta.Formed && !m.Leaving {
			c.Replicas = append(c.Replicas, Renumbered{Group: g.ID, From: m.Replica, To: g.NextReplica + replicaIDGap})
		}
	}
	return c, nil
}
