package command

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that set the primary site, the roles of hosts and the option DEGRADE,
// and those of a switchover. They change only an unpublished View that the caller owns. Leaders then
// move by themselves (consensus/core/preference.go), and package plan moves the replicas.
//
// The primary site is where leaders belong, and a switchover is a supervised change of it. Rules give
// each host a role, which is not the Raft state of the same name:
//
//	meta.Voter      votes, and is preferred as leader
//	meta.Follower   also votes, but leads only while no meta.Voter can
//	meta.Learner    holds additional replicas that never vote
//
// Invariant: Dnode.Learner and Member.Learner always agree with View.Placement; see markLearners.

// maxRules limits Placement.Rules.
const maxRules = 256

// SetPlacement replaces the primary site and all rules. If they cannot be met, it changes nothing.
type SetPlacement struct{ Placement meta.Placement }

func (c SetPlacement) apply(v *meta.View, _ time.Time) meta.Result {
	if s := v.Switchover; s.Moving {
		return Reject(errcode.Conflict, "a switchover to site %s is in progress: wait for it, or run KILL TRANSACTION %d", s.To, s.Number)
	}

	after := v.Clone()
	after.Placement = c.Placement
	after.Placement.Rules = append([]meta.Rule(nil), c.Placement.Rules...)
	markLearners(after)
	if err := cmp.Or(checkRules(after), checkVoterHosts(v, after), checkLeaderHosts(after), checkSitesRemain(v, after)); err != nil {
		return RejectWith(err)
	}

	*v = *after
	return meta.Result{}
}

// SetPrimarySite changes the primary site without the checks and the rollback of a switchover. An
// empty Site means none.
type SetPrimarySite struct{ Site string }

func (c SetPrimarySite) apply(v *meta.View, now time.Time) meta.Result {
	return SetPlacement{meta.Placement{Primary: c.Site, Rules: v.Placement.Rules}}.apply(v, now)
}

// SetRole replaces the rules for one dnode with a single rule that precedes all others. An empty
// Role only removes them.
type SetRole struct {
	Dnode id.Host
	Role  meta.Role
}

func (c SetRole) apply(v *meta.View, now time.Time) meta.Result {
	if d, ok := v.Dnode(c.Dnode); !ok || d.Dropped {
		return Reject(errcode.NoDnode, "Dnode does not exist: %d", c.Dnode)
	}

	p := v.Placement
	p.Rules = slices.DeleteFunc(slices.Clone(p.Rules), func(r meta.Rule) bool { return r.Dnode == c.Dnode })
	if c.Role != "" {
		p.Rules = slices.Insert(p.Rules, 0, meta.Rule{Dnode: c.Dnode, Role: c.Role})
	}
	return SetPlacement{p}.apply(v, now)
}

// markLearners updates the Learner flags after a change of rules or labels. A voting member on a new
// learner host is not marked: it must first be replaced (View.MustLeave).
func markLearners(v *meta.View) {
	for i, d := range v.Dnodes {
		v.Dnodes[i].Learner = v.Placement.Role(d) == meta.Learner
	}
	for _, g := range v.Groups {
		for i, m := range g.Members {
			d, _ := v.Dnode(m.Dnode)
			g.Members[i].Learner = m.Joining && d.Learner // a joining member is not yet a voter
		}
	}
}

// checkRules returns an error for a malformed rule. A rule may match no host, so that it can be set
// before a learner joins.
func checkRules(v *meta.View) error {
	if n := len(v.Placement.Rules); n > maxRules {
		return meta.Errorf(errcode.Invalid, "Invalid parameters: %d placement rules, at most %d", n, maxRules)
	}

	for i, r := range v.Placement.Rules {
		labels := meta.Labels{Site: r.Site, Rack: r.Rack}
		parsed, err := meta.ParseLabels(labels.String())
		switch {
		case r.Role != meta.Voter && r.Role != meta.Follower && r.Role != meta.Learner:
			return meta.Errorf(errcode.Invalid, "Invalid parameters: rule %d has the role %.40q, want voter, follower or learner",
				i+1, r.Role)
		case r == meta.Rule{Role: r.Role}:
			return meta.Errorf(errcode.Invalid, "Invalid parameters: rule %d needs a dnode, dc or rack", i+1)
		case err != nil || parsed != labels:
			return meta.Errorf(errcode.Invalid,
				"Invalid parameters: dc and rack of rule %d must have up to 32 lower-case letters, digits, dots and dashes", i+1)
		case r.Dnode >= v.NextDnode:
			return meta.Errorf(errcode.NoDnode, "Dnode does not exist: %d, in rule %d", r.Dnode, i+1)
		}
	}
	return nil
}

// checkVoterHosts returns an error if a change turns so many hosts into learners that the rest
// cannot hold the voting members of some group, or cannot keep half of them in each of two sites.
func checkVoterHosts(before, after *meta.View) error {
	hosts := after.EligibleHosts()
	if !slices.ContainsFunc(before.EligibleHosts(), func(n id.Host) bool { return !slices.Contains(hosts, n) }) {
		return nil
	}

	inSite := map[string]int{}
	for _, n := range hosts {
		inSite[after.SiteOf(n)]++
	}

	sites := before.Sites()
	for _, g := range before.Groups {
		name, need := "database "+g.Database, before.DesiredReplicas(g)
		if g.ID == id.Mnode {
			name, need = "the metadata", min(len(g.DataMembers()), 2)
		}
		if len(hosts) < need {
			return meta.Errorf(errcode.OutOfDnodes, "more dnodes are needed: %s needs %d that are not learners, and %d would remain",
				name, need, len(hosts))
		}
		for _, site := range sites {
			if len(sites) == 2 && !before.UnevenAcrossSites(g) && inSite[site] < need/2 {
				return meta.Errorf(errcode.OutOfDnodes,
					"more dnodes are needed: %s needs %d in site %s, not counting learners, and %d would remain",
					name, need/2, site, inSite[site])
			}
		}
	}
	return nil
}

// checkLeaderHosts returns an error unless some host has the role meta.Voter, and all such hosts
// are in the primary site.
func checkLeaderHosts(v *meta.View) error {
	p, voters := v.Placement, 0
	if p.Primary != "" && !slices.Contains(v.Sites(), p.Primary) {
		return meta.Errorf(errcode.Invalid, "Invalid parameters: site %.40q has no host that can vote: see SHOW PLACEMENT", p.Primary)
	}

	for _, d := range v.Dnodes {
		if !d.CanHoldReplicas() || p.Role(d) != meta.Voter {
			continue
		}
		if p.Outside(d) {
			return meta.Errorf(errcode.Conflict,
				"a rule makes dnode %d a voter outside the primary site %s: "+
					"remove it with ALTER DNODE %[1]d ROLE DEFAULT or tnode placement apply",
				d.ID, p.Primary)
		}
		voters++
	}

	if voters == 0 {
		return meta.Errorf(errcode.Conflict,
			"no host would have the role voter: remove a follower or learner rule; see tnode placement show")
	}
	return nil
}

// checkSitesRemain returns an error if a change takes the last voting host from a site that is
// primary or drained, or that a database needs for its second copy.
func checkSitesRemain(before, after *meta.View) error {
	sites := after.Sites()
	for _, site := range before.Sites() {
		remedy := ""
		switch {
		case slices.Contains(sites, site):
		case site == after.Placement.Primary:
			remedy = "choose another with ALTER CLUSTER PRIMARY SITE"
		case site == after.Drain.Site:
			remedy = "run tnode undrain --site " + site
		case len(sites) < 2 && len(before.Sites()) > 1:
			if needy := after.TwoCopyDatabases(); len(needy) > 0 {
				remedy = "accept copies in one site with ALTER DATABASE " + needy[0].Name +
					" DEGRADE DEFAULT, after UNDROP if it was dropped"
			}
		}
		if remedy != "" {
			return meta.Errorf(errcode.Conflict,
				"site %s is still needed, and would lose its last voting host: first add another host there, or %s", site, remedy)
		}
	}
	return nil
}

// BeginSwitchover makes To the primary site, and has the master supervise the change. Repeating it
// during that switchover has no effect.
type BeginSwitchover struct{ To string }

// Check returns the error with which v would reject c, or nil. It does not modify v.
func (c BeginSwitchover) Check(v *meta.View) error { return c.apply(v.Clone(), time.Time{}).Error() }

func (c BeginSwitchover) apply(v *meta.View, now time.Time) meta.Result {
	from := v.Placement.Primary
	switch s := v.Switchover; {
	case s.Moving && s.To == c.To:
		return meta.Result{Number: s.Number}
	case c.To == "":
		return Reject(errcode.Invalid, "Invalid parameters: a switchover needs the name of a site")
	case from == "":
		return Reject(errcode.Conflict, "the cluster has no primary site to switch from: set one with ALTER CLUSTER PRIMARY SITE")
	}

	if result := (SetPrimarySite{c.To}).apply(v, now); result.Err != nil {
		return result
	}
	v.Switchover = meta.Switchover{Number: uint64(v.Index), From: from, To: c.To, Moving: true}
	return meta.Result{Number: v.Switchover.Number}
}

// EndSwitchover completes a switchover, or rolls it back if Failure is set.
type EndSwitchover struct {
	Number  uint64
	Failure string `json:",omitempty"`
}

func (c EndSwitchover) apply(v *meta.View, _ time.Time) meta.Result {
	endSwitchover(v, c.Number, c.Failure)
	return meta.Result{}
}

// endSwitchover ends the switchover with this number, and reports whether it was in progress.
func endSwitchover(v *meta.View, number uint64, failure string) bool {
	s := &v.Switchover
	if !s.Moving || s.Number != number {
		return false
	}

	s.Moving, s.Failure = false, failure
	if failure != "" {
		v.Placement.Primary = s.From
	}
	return true
}

// SetDegrade sets the option DEGRADE: how long a database refuses writes before it acknowledges
// them with one copy. Zero never refuses them.
type SetDegrade struct {
	Database string
	After    time.Duration
}

func (c SetDegrade) apply(v *meta.View, _ time.Time) meta.Result {
	if db, ok := v.Database(c.Database); ok && c.After != 0 && db.Options.Replica < 2 {
		return Reject(errcode.Replica,
			"Invalid replica: %s has one replica, so it could never store a second copy: run ALTER DATABASE %[1]s REPLICA 2 first",
			c.Database)
	}
	return changeDatabase(v, c.Database, func(db *meta.Database) { db.DegradeAfter = c.After })
}
