package command

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file rewrites the metadata for tnode recover. A Raft group that has permanently lost its
// majority cannot vote to remove the lost members, so the operator forces a new membership on the
// hosts that are left, the survivors. For example, hosts A and B of a group are destroyed:
//
//	before   voters: replica 1 on A, replica 2 on B, replica 3 on C
//	after    voter:  replica 1004 on C, with the data of replica 3
//
// Package plan later adds the missing replicas. The command changes only an unpublished copy of the
// metadata (meta.View), which the caller owns.
//
// Invariant: replica IDs, group IDs and definition numbers are never reused. The survivors may lack the tail of
// every log, so the command skips all that the lost entries may have allocated.

// Recover gives each group one surviving replica as its only voter, after an operator has abandoned
// the other hosts (R35 in docs/internals/quorum.md). It is never proposed. `tnode recover` appends it
// to the log of a stopped survivor, once the others have made the matching membership changes.
type Recover struct {
	MetadataHost id.Host      `json:"Survivor"`   // the host that keeps the metadata
	Survivors    []id.Host    `json:",omitempty"` // all hosts that continue; may omit MetadataHost
	Replicas     []Renumbered // the chosen replicas, by group
	History      meta.History `json:",omitzero"` // the number of this recovery, and the origin ID of later writes
}

// Renumbered gives a surviving replica a new ID, so that abandoned peers, which use the old ID,
// cannot reach it.
type Renumbered struct {
	Group id.Group
	Dnode id.Host    `json:",omitzero"` // its host; zero means Recover.MetadataHost
	From  id.Replica // zero if the entry that added the replica is lost
	To    id.Replica
}

// groupIDGap is the number of group IDs that a recovery skips. If the lost entries allocated even
// more, package plan replaces each new group that the arbitrator refuses.
const groupIDGap = 10000

// apply validates all chosen replicas first, so a rejected command changes nothing.
func (c Recover) apply(v *meta.View, now time.Time) meta.Result {
	if d, ok := v.Dnode(c.MetadataHost); !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.MetadataHost)
	}
	for _, r := range c.Replicas {
		if err := checkRenumber(v, cmp.Or(r.Dnode, c.MetadataHost), r); err != nil {
			return RejectWith(err)
		}
	}

	for _, r := range c.Replicas {
		c.makeSoleVoter(v, r)
	}
	markLearners(v)
	c.cancelOperations(v)

	// The lost entries may have allocated definition numbers and group IDs, which must never be used again.
	v.History = v.History.Later(c.History)
	v.LastDefinition += definitionNumberGap
	v.NextGroup += groupIDGap
	c.alignDatabases(v, now)
	return meta.Result{}
}

// cancelOperations cancels a drain, a switchover, and the splits that have not switched to their new
// vgroups. It also clears a primary site that has no survivor.
func (c Recover) cancelOperations(v *meta.View) {
	for i := range v.Databases { // old and new vgroups may have lost different entries
		if db := &v.Databases[i]; db.Split.BeforeSwitch() {
			endSplit(v, db)
		}
	}

	endSwitchover(v, v.Switchover.Number, "tnode recover was run")
	if c.LostPrimarySite(v) != "" {
		v.Placement.Primary = ""
	}
	v.Drain = meta.Drain{}
}

// LostPrimarySite returns the primary site that c clears because it has no survivor, or "".
func (c Recover) LostPrimarySite(v *meta.View) string {
	site := v.Placement.Primary
	if v.Switchover.Moving { // c rolls it back
		site = v.Switchover.From
	}
	if slices.ContainsFunc(v.Dnodes, func(d meta.Dnode) bool { return c.survives(d.ID) && d.Labels.Site == site }) {
		return ""
	}
	return site
}

func (c Recover) survives(n id.Host) bool {
	return n == c.MetadataHost || slices.Contains(c.Survivors, n)
}

// makeSoleVoter makes r the only voter of its group, and deletes the members on abandoned hosts. Those on
// other survivors and on the arbitrator are marked as leaving, so they are removed only once r leads.
// The host of r is no longer being dropped, and the rules that make it a learner are deleted.
func (c Recover) makeSoleVoter(v *meta.View, r Renumbered) {
	g := mutableGroup(v, r.Group)
	d := mutableDnode(v, cmp.Or(r.Dnode, c.MetadataHost))
	old, _ := g.MemberByUUID(d.UUID)

	members := []meta.Member{{Replica: r.To, Dnode: d.ID, UUID: d.UUID, Created: old.Created}}
	for _, m := range g.Members {
		onArbitrator := m.Witness && !m.UUID.IsZero()
		onOtherSurvivor := m.Dnode != d.ID && c.survives(m.Dnode)
		if onArbitrator || onOtherSurvivor {
			m.Joining, m.Leaving = false, true
			members = append(members, m)
		}
	}

	g.Members, g.NextReplica = members, r.To+1
	d.Dropping = false
	if d.Learner {
		removeLearnerRules(v, *d)
	}
}

// removeLearnerRules deletes every placement rule that would make d a learner, which cannot vote.
func removeLearnerRules(v *meta.View, d meta.Dnode) {
	var rules []meta.Rule
	for _, rule := range v.Placement.Rules {
		if (meta.Placement{Rules: []meta.Rule{rule}}).Role(d) != meta.Learner {
			rules = append(rules, rule)
		}
	}
	v.Placement.Rules = rules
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
func (c Recover) alignDatabases(v *meta.View, now time.Time) {
	for _, d := range v.Definitions {
		if d.Drop { // remove the table's grants now, because queueAlignment may discard the statement
			ForgetTables{Database: d.Database, Tables: []string{d.Table}}.apply(v, now)
		}
	}

	for _, db := range v.Databases {
		v.Definitions = c.queueAlignment(v, v.Definitions, db, v.Piped(db.Name), now)
	}
	for i, t := range v.Trash {
		v.Trash[i].Definitions = c.queueAlignment(v, t.Definitions, t.Database, false, now)
	}
}

// queueAlignment returns the queue pending with an Align definition for db, if db needs one.
//
// Unfinished statements that change a super table are removed, because the newest state may already
// include later statements. If any vgroup has applied one, the others get its effect from the copy.
// Otherwise it is lost. An Align from an earlier recovery is removed too. DELETE and KEEP remain.
func (c Recover) queueAlignment(v *meta.View, pending []meta.Definition, db meta.Database, piped bool, now time.Time) []meta.Definition {
	surviving := slices.DeleteFunc(slices.Clone(db.Groups), func(g id.Group) bool {
		return !slices.ContainsFunc(c.Replicas, func(r Renumbered) bool { return r.Group == g })
	})

	pending = slices.DeleteFunc(slices.Clone(pending), func(d meta.Definition) bool {
		changesSuperTable := d.Table != "" && !d.IsDelete()
		return d.Database == db.Name && (d.IsAlign() || changesSuperTable && len(surviving) > 1)
	})

	if len(surviving) < 2 {
		return pending
	}
	v.LastDefinition++
	return append(pending, meta.Definition{
		Number:   v.LastDefinition,
		Database: db.Name,
		Created:  now,
		Date:     meta.Date{HLCTime: hlc.At(now), Piped: piped},
		Align:    surviving,
	})
}

// checkRenumber returns an error if r is not a valid renumbering of one of the survivor's replicas.
func checkRenumber(v *meta.View, survivor id.Host, r Renumbered) error {
	g := mutableGroup(v, r.Group)
	if g == nil {
		return fmt.Errorf("unknown group %d", r.Group)
	}
	d, known := v.Dnode(survivor)
	if m, _ := g.MemberByUUID(d.UUID); !known || m.Replica != r.From || r.To < g.NextReplica {
		return fmt.Errorf("replica %d of group %d cannot become replica %d, next is %d", r.From, r.Group, r.To, g.NextReplica)
	}
	return nil
}

// replicaIDGap is the distance between a new replica ID and the known ones. It far exceeds the
// number of IDs that the lost part of the log can have allocated.
const replicaIDGap = 1000

// Renumber chooses the new ID for the replica of g on d. stored is its ID in the WAL of d, which
// may be ahead of the metadata.
func Renumber(g meta.Group, d meta.Dnode, stored id.Replica) Renumbered {
	m, _ := g.MemberByUUID(d.UUID)
	return Renumbered{Group: g.ID, Dnode: d.ID, From: m.Replica, To: max(g.NextReplica, stored) + replicaIDGap}
}
