package model

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file holds the steps for run.sited, the cluster with two sites. None of them may change the
// content of the database. The run owns their state.
//
// Invariant: dnode 1 stays in site a and dnode 2 in site b, both with the default role, so every
// group can have a voter in each site. Only dnode 3 changes its site and role.

// placement is the expected configuration of a cluster with two sites.
type placement struct {
	primary   string // empty if there is none
	thirdSite string // of dnode 3; empty in a layout without sites
	thirdRole string // of dnode 3
	twoCopies bool   // database d has DEGRADE NEVER
}

var otherSite = map[string]string{"a": "b", "b": "a"}

var siteSteps = []step{
	{4, (*run).setPrimarySite},
	{6, (*run).switchover},
	{4, (*run).setRole},
	{3, (*run).relabel},
	{5, (*run).setDegrade},
	{4, (*run).loseSite},
	{2, (*run).splitAndSetPrimarySite},
}

// voterOutside reports whether p has a voter outside the primary site, which is not allowed.
func (p placement) voterOutside() bool {
	return p.thirdRole == "VOTER" && p.primary != "" && p.primary != p.thirdSite
}

// place runs a statement that changes the placement to next, or must be refused if next is not
// allowed.
func (r *run) place(next placement, statement string) {
	if next.voterOutside() {
		r.sited.refuses("outside the primary site", "%s", statement)
		return
	}
	r.T.Logf("%s: %s", r.sited.name, statement)
	programs.AwaitSeen(r.T, statement, func() (bool, string) {
		// The pre-checks of a switchover fail for a moment if a host has just stalled.
		_, err := r.sited.Client.Exec(r.T.Context(), statement)
		if err != nil && !strings.Contains(err.Error(), "cannot switch over") {
			r.T.Fatalf("%s: %v", statement, err)
		}
		return err == nil, fmt.Sprint(err)
	})
	r.placement = next
	r.workWhileMoving()
}

// workWhileMoving uses the database while masters and replicas move, and then waits for the placement.
func (r *run) workWhileMoving() {
	r.insert()
	pick(r, []func(){r.deleteFromSuperTable, r.alterColumn, r.dropTable, r.undropTable, r.dropAndUndropSuperTable, r.backup, r.restoreMerge})()
	r.awaitPlacement()
}

// maxQuietPeriod is how long masters that have moved repeatedly may stay outside the primary site.
const maxQuietPeriod = time.Minute

// awaitPlacement starts any process that is down, and waits until the cluster has the expected
// placement, is in sync, and has no master outside the primary site.
func (r *run) awaitPlacement() {
	r.sited.restart()
	programs.AwaitAfter(r.T, maxQuietPeriod, fmt.Sprintf("the placement is %+v", r.placement), func() (bool, string) {
		mode, err := r.sited.Client.ReplicationMode(r.T.Context(), r.sited.gateway.HTTP)
		if err != nil {
			return false, err.Error()
		}
		wrong := func(s client.Site) bool {
			return !s.MayFail || s.Name == r.primary && s.Masters != mode.Groups ||
				r.thirdRole != "LEARNER" && slices.Contains(s.Dnodes, 3) != (s.Name == r.thirdSite)
		}
		// A split is listed for another minute after the new vgroups serve.
		tasks := without(programs.Column(r.T, programs.Query(r.T, r.sited.Client, "SHOW TRANSACTIONS"), "oper"), []string{"split vgroups"})
		return mode.State == "sync" && mode.PrimarySite == r.primary && !mode.Switchover.Moving && len(tasks) == 0 &&
			len(mode.Sites) == 2 && !slices.ContainsFunc(mode.Sites, wrong), fmt.Sprintf("%+v, tasks %v", mode, tasks)
	})
}

func (r *run) setPrimarySite() {
	next := r.placement
	next.primary = pick(r, []string{"a", "a", "b", "b", ""})
	r.place(next, fmt.Sprintf("ALTER CLUSTER PRIMARY SITE '%s'", next.primary))
}

// splitAndSetPrimarySite names the site of dnode 3, which no role forbids, while the vgroups are split.
func (r *run) splitAndSetPrimarySite() {
	r.sited.splitWhile(func() {
		r.primary = r.thirdSite
		r.sited.exec("ALTER CLUSTER PRIMARY SITE '%s'", r.primary)
		r.insert()
	})
}

func (r *run) switchover() {
	if r.primary == "" {
		r.sited.refuses("no primary site", "ALTER CLUSTER SWITCHOVER TO 'b'")
		return
	}
	r.awaitPlacement()
	next := r.placement
	next.primary = otherSite[r.primary]
	r.place(next, fmt.Sprintf("ALTER CLUSTER SWITCHOVER TO '%s'", next.primary))
}

func (r *run) setRole() {
	next := r.placement
	next.thirdRole = pick(r, without([]string{"DEFAULT", "VOTER", "FOLLOWER", "LEARNER"}, []string{r.thirdRole}))
	r.place(next, "ALTER DNODE 3 ROLE "+next.thirdRole)
}

// relabel moves dnode 3 to the other site. Its groups then have both replicas there, and must be spread again.
func (r *run) relabel() {
	next := r.placement
	next.thirdSite = otherSite[r.thirdSite]
	r.place(next, fmt.Sprintf("ALTER DNODE 3 LABELS 'dc=%s'", next.thirdSite))
}

// setDegrade changes the option DEGRADE. A duration only delays writes, so the model ignores it.
func (r *run) setDegrade() {
	value := pick(r, []string{"NEVER", "NEVER", "1s", "DEFAULT"})
	if r.twoCopies = value == "NEVER"; r.twoCopies {
		r.sited.restart()
	}
	r.sited.exec("ALTER DATABASE d DEGRADE %s", value)
}

// loseSite kills the only host of the smaller site. With DEGRADE NEVER, queries and backups must
// still work, but no write may be acknowledged.
func (r *run) loseSite() {
	r.sited.restart()
	r.sited.kill(r.sited.Hosts[map[string]int{"a": 1, "b": 0}[r.thirdSite]])
	if name, t := r.pickTable(r.db.tables); t != nil && r.twoCopies {
		r.backup()
		ctx, cancel := context.WithTimeout(r.T.Context(), time.Second)
		defer cancel()
		// No row has this timestamp, so it does not matter whether the statement takes effect later.
		if _, err := r.sited.Client.Exec(ctx, fmt.Sprintf("DELETE FROM d.%s WHERE ts = %d", name, r.newest.UnixMilli()-1)); err == nil {
			r.T.Fatal("DEGRADE NEVER: a write was acknowledged while a site was down")
		}
	}
	if r.twoCopies && r.sited == r.remote && r.connected() {
		r.insert()
		programs.AwaitSeen(r.T, "the pipe reports that its sink is blocked", func() (bool, string) {
			notes := r.streamNotes()
			return strings.Contains(notes, "at the sink") && strings.Contains(notes, "DEGRADE DEFAULT"), notes
		})
	}
}

// unblockWrites starts a host that is down if DEGRADE NEVER could block the next step without it.
// Before that, an outgoing one-way pipe must deliver all rows, or report that it cannot start a resync.
func (r *run) unblockWrites() {
	if !r.twoCopies || !slices.Contains(r.sited.Hosts, r.sited.down) {
		return
	}
	if r.sited == r.cluster && !r.twoWay() && r.remote.serves() && !r.sinkIsBehind() {
		r.resumePipes()
		programs.AwaitSeen(r.T, "the pipe of a blocked database delivers", func() (bool, string) {
			notes := r.streamNotes()
			equal, difference := r.remote.compare("d", r.db.lines())
			return equal && r.pipeRuns() || strings.Contains(notes, "a resync cannot start"), notes + "\n" + difference
		})
	}
	r.sited.restart()
}

func (r *run) pipeRuns() bool {
	return programs.ColumnHasOnly(r.T, r.Client, "SHOW REPLICATION STREAMS", "status", "RUNNING")
}

func (r *run) streamNotes() string {
	return strings.Join(programs.Column(r.T, programs.Query(r.T, r.Client, "SHOW REPLICATION STREAMS"), "note"), "\n")
}
