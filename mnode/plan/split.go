package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans a split, which reshards a database into more vgroups. [meta.Split] shows the
// phases. The leader of each old vgroup copies its data to the new vgroups in repeated passes. Once
// a pass is short enough, the planner seals the old vgroups, which blocks clients during a final
// pass. It then switches to the new vgroups, or lifts the seal if the final pass exceeds
// sealTimeout.
//
// db.Groups are the vgroups in service: the old ones before the switch, and the new ones after it.
// Before the switch, the new ones are in db.Split.Groups. p.facts holds the hosts' latest reports.

const (
	taskSplit = string(meta.JobSplit)

	// sealTimeout is how long one switch attempt may block clients. It is less than the time
	// that the master waits for a super table statement.
	sealTimeout = 3 * time.Second
	// MaxLastPass is the maximum duration of each old vgroup's last pass that allows a seal.
	MaxLastPass = sealTimeout / 3
	// maxSealBackoff caps the exponential backoff after a failed switch at about 13 minutes.
	maxSealBackoff = 256 * sealTimeout
	// supersededRetention is how long the old vgroups are kept after the switch, to answer retried
	// statements (R46 in docs/internals/quorum.md).
	supersededRetention = time.Minute
	// maxPinnedRetention is how long running queries can extend that, so that a slow client cannot
	// occupy the disk space indefinitely.
	maxPinnedRetention = 6 * time.Hour
)

// planSplits plans the next step of every split in progress.
func (p *planner) planSplits() {
	for _, db := range p.view.Databases {
		if db.Split.Phase != meta.NoSplit {
			task := splitTask(db, p.now)
			task.Waiting = p.planSplit(db)
			p.tasks = append(p.tasks, task)
		}
	}
}

// splitTask returns the task for the split of db. It has an ID while the split can be cancelled.
func splitTask(db meta.Database, since time.Time) Task {
	t := Task{Group: db.Groups[0], What: taskSplit, Since: since}
	if db.Split.BeforeSwitch() {
		t.ID = db.Split.Epoch
	}
	return t
}

// planSplit plans the next phase of a split and returns the wait reason:
//
//	Shipping  seal once all groups are healthy and the passes are short enough
//	Sealed    switch after the final pass; return to Shipping on a fault or a timeout
//	Switched  drop the old vgroups after supersededRetention, once no query reads them
//
// Before the switch, it cancels the split if a host runs out of disk space or catalog memory.
func (p *planner) planSplit(db meta.Database) (waitReason string) {
	s := db.Split
	step := func(to meta.SplitPhase, why string) {
		p.addAction(Propose{command.StepSplit{Name: db.Name, Round: s.Round, To: to, Why: why}})
	}

	lasted := p.now.Sub(s.Since).Abs() // the clock of another master may be ahead
	if s.Phase == meta.Switched {
		for _, n := range db.Groups {
			if _, _, led := p.facts.leader(p.now, p.view, existingGroup(p.view, n)); !led {
				return fmt.Sprintf("the new vgroup %d has no master: the old vgroups are kept until it has one", n)
			}
		}
		if min(lasted, p.now.Sub(p.facts.MasterSince)) >= supersededRetention {
			if p.isPinned(s) && lasted < maxPinnedRetention {
				return "the old vgroups are kept for queries that began before the switch: see SHOW QUERIES"
			}
			step(meta.NoSplit, "")
		}
		return fmt.Sprintf("%d new vgroups are in service; the old ones are dropped after a minute", len(db.Groups))
	}

	if why := p.exhaustedResource(db); why != "" {
		step(meta.NoSplit, why)
		return why
	}

	blocker := p.switchBlocker(db)
	behind, final := p.shippingStatus(db)
	if s.Phase == meta.Sealed {
		switch {
		case blocker != "":
			step(meta.Shipping, blocker)
		case final:
			step(meta.Switched, "")
		case lasted > sealTimeout:
			step(meta.Shipping, "copying the final changes timed out")
		}
		return "clients are blocked while the final changes are copied"
	}

	pause := rate.Backoff{Min: sealTimeout, Max: maxSealBackoff}.Delay(s.Seals)
	switch {
	case blocker != "", behind != "":
		return cmp.Or(blocker, behind)
	case p.view.Drain != meta.Drain{}:
		return "a machine is drained: the switch waits for tnode undrain"
	case p.view.HasPendingDefinition(db.Name):
		return "a super table statement is still in progress"
	case s.Seals > 0 && lasted < pause:
		return fmt.Sprintf("switch attempt %d was aborted; retrying after %s", s.Seals, pause)
	}
	step(meta.Sealed, "")
	return ""
}

// isPinned reports whether a query still reads the old vgroups of s. It tolerates some missed reports.
func (p *planner) isPinned(s meta.Split) bool {
	for _, h := range p.facts.Hosts {
		if p.now.Sub(h.At) < supersededRetention && slices.Contains(h.Report.PinnedSplits, s.Epoch) {
			return true
		}
	}
	return false
}

// shippingStatus returns the reason an old vgroup is not ready to be sealed, if any, and whether all of
// them have completed their final pass under the current seal.
func (p *planner) shippingStatus(db meta.Database) (behind string, final bool) {
	final = true
	for _, n := range db.Groups {
		report, _, _ := p.facts.leader(p.now, p.view, existingGroup(p.view, n))
		s := report.Shipped
		final = final && s.Final && s.Round == db.Split.Round
		switch {
		case s.Fault != "":
			behind = fmt.Sprintf("vgroup %d is retrying after an error: %s", n, s.Fault)
		case behind == "" && (s.Round != db.Split.Round || s.Took > MaxLastPass):
			behind = fmt.Sprintf("vgroup %d, pass %d: %d of %d tables, %d MiB copied", n, s.Pass, s.Done, s.Tables, s.Bytes>>20)
			if s.Took > MaxLastPass && s.Pass > 1 {
				behind += fmt.Sprintf("; a pass takes %s, and the switch requires at most %s", s.Took.Round(time.Millisecond), MaxLastPass)
			}
		}
	}
	return behind, final
}

// switchBlocker returns the reason a switch is unsafe, or "" if it is safe. It is unsafe if it
// would reduce redundancy, or if one more failure would leave the database sealed.
func (p *planner) switchBlocker(db meta.Database) string {
	if why := sealRisk(p.view, db); why != "" {
		return why
	}
	if site := p.siteMissingFromSuccessors(db); site != "" {
		return fmt.Sprintf("some new vgroups have no replica in site %s yet", site)
	}

	for _, n := range slices.Concat(db.Split.Groups, db.Groups, []id.Group{id.Mnode}) {
		g := existingGroup(p.view, n)
		report, _, led := p.facts.leader(p.now, p.view, g)
		if !led {
			return fmt.Sprintf("vgroup %d has no master yet", n)
		}
		if len(g.DataMembers()) < p.view.DesiredReplicas(g) {
			return fmt.Sprintf("vgroup %d is missing a replica", n)
		}

		w, has := g.Witness()
		needsWitness := len(g.DataMembers())%2 == 0 && p.view.Arbitrator.EndPoint != ""
		if needsWitness && (!has || w.Joining || !p.arbitratorReachable(w)) {
			return fmt.Sprintf("vgroup %d has no available arbitrator", n)
		}
		for _, m := range g.DataMembers() {
			if m.Joining || !inSync(report, m) {
				return fmt.Sprintf("the replica of vgroup %d on dnode %d is not in sync", n, m.Dnode)
			}
		}
	}
	return ""
}

// siteMissingFromSuccessors returns a site that stores an old vgroup of db but not every new one, or "".
// That happens if the site failed while the new vgroups were being created; spread then moves them.
func (p *planner) siteMissingFromSuccessors(db meta.Database) string {
	for _, n := range db.Split.Groups {
		successor := existingGroup(p.view, n)
		if len(p.view.Sites()) <= 2 && !p.view.UnevenAcrossSites(successor) {
			continue
		}
		hosts := meta.HostsOf(successor.DataMembers())
		for _, old := range db.Groups {
			if site := p.vacatedSite(existingGroup(p.view, old), hosts); site != "" {
				return site
			}
		}
	}
	return ""
}

// sealRisk returns a reason if the database would survive the loss of a host but the mnode
// group would not. Only the mnode can lift a seal, so the database could stay sealed indefinitely.
func sealRisk(v *meta.View, db meta.Database) string {
	const minVoters = 3 // voters needed to survive one failure
	if len(existingGroup(v, id.Mnode).Members) < minVoters && len(existingGroup(v, db.Groups[0]).Members) >= minVoters {
		return "the mnode would not survive the loss of a host, which would also block the database: run ALTER CLUSTER SET numOfMnodes 3"
	}
	return ""
}

// existingGroup returns group n, which the caller knows to exist in v.
func existingGroup(v *meta.View, n id.Group) meta.Group {
	g, ok := v.Group(n)
	if !ok {
		panic(fmt.Sprintf("plan: group %d is not in the metadata", n))
	}
	return g
}

// exhaustedResource returns a reason if a host of the new vgroups has exhausted its disk reserve or catalog
// memory, and "" otherwise.
func (p *planner) exhaustedResource(db meta.Database) string {
	for _, n := range db.Split.Groups {
		for _, m := range existingGroup(p.view, n).DataMembers() {
			r, ok := p.facts.FreshReport(p.now, m.Dnode)
			if !ok {
				continue
			}
			if r.FreeBytes > 0 && r.FreeBytes < splitReserve(r.DiskPressure, len(r.Groups)-1) {
				return fmt.Sprintf("dnode %d has only %d MiB left on its disk", m.Dnode, r.FreeBytes>>20)
			}
			if r.Quota.overrun() {
				return fmt.Sprintf("the tables on dnode %d exceed its catalogMemory of %d MiB", m.Dnode, r.Quota.MaxCatalogBytes>>20)
			}
		}
	}
	return ""
}
