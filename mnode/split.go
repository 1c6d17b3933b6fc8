package mnode

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the replicated state and the commands of a split, and the master's placement of
// the new vgroups. plan_split.go decides when to change the phase, and package node/split copies
// the data. To seal the old vgroups is to block their clients while the last changes are copied.

// A Split is the state of resharding a database into more vgroups (docs/internals/decisions/0015-split.md).
// The leaders of the old vgroups copy their data to the new ones, which stay hidden from clients
// until all of them take over atomically.
//
//	SplitDatabase ──▶ shipping ──▶ sealed ──▶ switched ──▶ over: the old vgroups are dropped
//	                     │  ▲        │ │
//	                     │  └────────┘ │ not done in time
//	                     └─────────────┴─────────────────▶ over: the new vgroups are dropped
//
// Invariant: every step starts a new round and is rejected unless it names the previous round. A
// seal may therefore be lifted once a later round is visible and no switch has happened.
type Split struct {
	Phase  SplitPhase
	Groups []id.Group // hidden vgroups: the new ones, or the old ones after the switch
	Epoch  uint64     // log index of its start
	Round  uint64     // allocated from View.LastDefinition
	Since  time.Time  // start of the round
	Seals  int        `json:",omitempty"` // switch attempts so far
}

// SplitPhase is the stage of a Split.
type SplitPhase uint8

// The phases.
const (
	NoSplit SplitPhase = iota
	Shipping
	Sealed
	Switched
)

func (p SplitPhase) String() string { return [...]string{"over", "shipping", "sealed", "switched"}[p] }

// Filling reports whether there are new vgroups that have not taken over.
func (s Split) Filling() bool { return s.Phase == Shipping || s.Phase == Sealed }

// Shard returns the index of the vgroup that holds a table, given the number of vgroups. It hashes
// the name, which must already be case-folded. The function is part of the data format.
func Shard(table string, vgroups int) int { return int(xxhash.Sum64String(table) % uint64(vgroups)) }

// Siblings returns the shard list that contains g, either db.Groups or db.Split.Groups. It returns
// nil if g does not belong to db.
func (db Database) Siblings(g id.Group) []id.Group {
	for _, groups := range [][]id.Group{db.Groups, db.Split.Groups} {
		if slices.Contains(groups, g) {
			return groups
		}
	}
	return nil
}

// Serves reports whether a vgroup serves clients.
func (v *View) Serves(g Group) bool {
	db, _ := v.Database(g.Database)
	return slices.Contains(db.Groups, g.ID)
}

// SealExpired reports whether the split round in which a serving vgroup of db was sealed has ended.
func (v *View) SealExpired(db Database, round uint64) bool {
	return round <= v.LastDefinition && round != db.Split.Round
}

// The commands of a split.
type (
	// SplitDatabase starts a split and creates the new vgroups.
	SplitDatabase struct {
		Name    string
		Vgroups int
		Hosts   [][]id.Host `json:",omitempty"` // as in CreateDatabase
	}

	// StepSplit moves a split from round Round to phase To.
	StepSplit struct {
		Name  string
		Round uint64
		To    SplitPhase
		Why   string `json:",omitempty"` // reason for a rollback, for logging
	}
)

// check reports whether the split is needed, or an error if it cannot start. It ignores placement.
func (c SplitDatabase) check(v *View) (needed bool, err *Error) {
	db, ok := v.Database(c.Name)
	now := len(db.Groups)
	switch {
	case !ok:
		return false, fail(CodeNoDatabase, "Database not exist: %s", c.Name)
	case db.Split.Filling() && c.Vgroups != len(db.Split.Groups):
		return false, fail(CodeConflict, "Conflict transaction not completed: %s is being split into %d vgroups; see SHOW TRANSACTIONS, and wait or run KILL TRANSACTION", c.Name, len(db.Split.Groups))
	case db.Split.Filling(), c.Vgroups == now:
		return false, nil
	case c.Vgroups < now || c.Vgroups%now != 0 || c.Vgroups > MaxVgroups:
		return false, fail(CodeOptions, "Invalid database options: VGROUPS %d, want a multiple of the %d that %s has, up to %d", c.Vgroups, now, c.Name, MaxVgroups)
	case db.Split.Phase == Switched:
		return false, fail(CodeConflict, "Conflict transaction not completed: %s has just been split; retry when SHOW TRANSACTIONS is empty", c.Name)
	case !db.Ready:
		return false, fail(CodeCreating, "Database in creating status: %s", c.Name)
	case len(v.Groups)+c.Vgroups > maxGroups:
		return false, fail(CodeOptions, "Invalid database options: too many vgroups")
	}
	if i := slices.IndexFunc(v.Databases, func(d Database) bool { return d.Split.Filling() }); i >= 0 { // two splits would count on the same disk space
		return false, fail(CodeConflict, "Conflict transaction not completed: %s is being split, and only one database can be split at a time; see SHOW TRANSACTIONS", v.Databases[i].Name)
	}
	return true, nil
}

func (c SplitDatabase) apply(v *View, now time.Time) Result {
	if needed, err := c.check(v); !needed {
		return Result{Err: err}
	}
	db := mutableDatabase(v, c.Name)
	if len(c.Hosts) != c.Vgroups || !validPlacement(v, c.Hosts, db.Options.Replica) {
		return Result{Err: errStale}
	}
	db.Split = Split{Epoch: uint64(v.Index)}
	for _, hosts := range c.Hosts {
		db.Split.Groups = append(db.Split.Groups, addGroup(v, c.Name, hosts, true, now))
	}
	nextSplitRound(v, db, Shipping, now)
	return Result{}
}

func (c StepSplit) apply(v *View, now time.Time) Result {
	db := mutableDatabase(v, c.Name)
	if db == nil || db.Split.Phase == NoSplit || db.Split.Round != c.Round {
		return reject(CodeConflict, "database %s is not in round %d of a split", c.Name, c.Round)
	}
	switch from := db.Split.Phase; {
	case c.To == NoSplit:
		endSplit(v, db)
		return Result{}
	case from == Shipping && c.To == Sealed && !v.hasPendingDefinition(c.Name):
		db.Split.Seals++
	case from == Sealed && c.To == Shipping:
	case from == Sealed && c.To == Switched:
		db.Groups, db.Split.Groups = db.Split.Groups, db.Groups
		db.Options.Vgroups, db.Grown = len(db.Groups), true
		for i, d := range v.Definitions { // added during the seal, so no vgroup has applied them
			if d.Database == db.Name {
				v.Definitions[i].First = Shard(d.Table, len(db.Groups))
			}
		}
	default:
		return reject(CodeConflict, "the split of %s cannot go from phase %d to %d now", c.Name, from, c.To)
	}
	nextSplitRound(v, db, c.To, now)
	return Result{}
}

func nextSplitRound(v *View, db *Database, to SplitPhase, now time.Time) {
	v.LastDefinition++
	db.Split.Phase, db.Split.Round, db.Split.Since = to, v.LastDefinition, now
}

// endSplit drops the vgroups of a database that serve no client, if there are any.
func endSplit(v *View, db *Database) {
	dropGroups(v, Database{Groups: db.Split.Groups})
	db.Split = Split{}
}

// killSplit cancels the split with this epoch and reports whether it did.
func killSplit(v *View, epoch uint64) bool {
	i := slices.IndexFunc(v.Databases, func(d Database) bool { return d.Split.Filling() && d.Split.Epoch == epoch })
	if i >= 0 {
		endSplit(v, &v.Databases[i])
	}
	return i >= 0
}

// hasPendingDefinition reports whether a statement about a super table of a database is unfinished.
func (v *View) hasPendingDefinition(database string) bool {
	return slices.ContainsFunc(v.Definitions, func(d Definition) bool { return d.Database == database })
}

// During a split, the database occupies twice its disk space.

// splitReserve returns the disk space that a split must leave free on a host with this number of
// replicas. It exceeds the thresholds at which the host empties the trash and then rejects rows
// (node/disk/monitor.go).
func splitReserve(r DiskPressure, replicas int) uint64 {
	return max(r.ReserveBytes, 512<<20+uint64(replicas)*(64<<20))
}

// splitDatabase chooses the hosts of the new vgroups and returns once the split has started.
func (s *Master) splitDatabase(ctx context.Context, request Request, c SplitDatabase) (Result, error) {
	return s.proposePlaced(ctx, request, func(v *View, f *Facts, hosts []id.Host) (_ Command, err error) {
		if needed, _ := c.check(v); needed { // otherwise apply determines the result
			c.Hosts, err = placeSplit(c, v, f, hosts)
		}
		return c, err
	})
}

// placeSplit chooses the hosts as if the old vgroups were gone. It fails if a host is not ready or lacks
// disk space or catalog memory.
func placeSplit(c SplitDatabase, v *View, f *Facts, hosts []id.Host) ([][]id.Host, error) {
	db, _ := v.Database(c.Name)
	why := sealRisk(v, db)
	for _, n := range v.eligibleHosts() {
		if !slices.Contains(hosts, n) { // its free space is unknown, and it would get no share
			why = fmt.Sprintf("dnode %d is not ready, see SHOW DNODES", n)
		}
	}
	if why != "" {
		return nil, fail(CodeConflict, "Conflict transaction not completed: %s cannot be split now: %s", c.Name, why)
	}
	p, parts := f.placer(v, hosts), uint64(c.Vgroups/len(db.Groups))
	var shares []balance.Size
	for _, n := range db.Groups {
		old := f.balanceGroup(v, existingGroup(v, n))
		p.layout.Remove(old)
		shares = append(shares, balance.Size{Bytes: old.Bytes / parts, WrittenPerSecond: old.WrittenPerSecond / parts})
	}
	places, bytes := make([][]id.Host, c.Vgroups), map[id.Host]uint64{}
	for i := range places {
		share := shares[i%len(shares)]
		var err error
		if places[i], err = p.place(balance.Group{Size: share}, db.Options.Replica); err != nil {
			return nil, err
		}
		for _, n := range places[i] {
			bytes[n] += share.Bytes
		}
	}
	for _, n := range hosts {
		share, gets := bytes[n]
		need := share*3/2 + splitReserve(f.Hosts[n].Report.DiskPressure, p.load[n]) // headroom for uneven tables and compaction
		if free := f.Hosts[n].Report.FreeBytes; gets && free > 0 && free < need {
			return nil, fail(CodeConflict, "not enough disk space to split %s: dnode %d needs %d MiB for the new vgroups and has %d MiB free: free up disk space there or add a host, then retry",
				c.Name, n, need>>20, free>>20)
		}
	}
	return places, f.checkSplitCatalog(db, places)
}

// exhaustedResource returns a reason if a host of the new vgroups has exhausted its disk reserve or catalog
// memory, and "" otherwise.
func (p *planner) exhaustedResource(db Database) string {
	for _, n := range db.Split.Groups {
		for _, m := range existingGroup(p.v, n).Data() {
			if r, ok := p.f.Fresh(p.now, m.Dnode); ok && r.FreeBytes > 0 && r.FreeBytes < splitReserve(r.DiskPressure, len(r.Groups)-1) {
				return fmt.Sprintf("dnode %d has only %d MiB left on its disk", m.Dnode, r.FreeBytes>>20)
			} else if ok && r.Quota.overrun() {
				return fmt.Sprintf("the tables on dnode %d exceed its catalogMemory of %d MiB", m.Dnode, r.Quota.MaxCatalogBytes>>20)
			}
		}
	}
	return ""
}

func (s *Master) logSplit(c StepSplit) {
	switch {
	case c.Why == "":
		s.log.Info("database split changed phase", "database", c.Name, "phase", c.To.String())
	case c.To == NoSplit:
		s.log.Error("database split canceled: provide more disk space or catalogMemory, then run ALTER DATABASE again", "database", c.Name, "reason", c.Why)
	default:
		s.log.Warn("switch to new vgroups postponed", "database", c.Name, "reason", c.Why)
	}
}

// replicaCounts returns the number of vgroup replicas on each dnode.
func (v *View) replicaCounts() map[id.Host]int {
	load := map[id.Host]int{}
	for _, g := range v.Groups {
		if g.State == Dropping || g.ID == id.Mnode {
			continue
		}
		for _, m := range g.Data() {
			load[m.Dnode]++
		}
	}
	return load
}
