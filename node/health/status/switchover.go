package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the pre-checks of a switchover, a planned change of the primary site. When the
// switchover starts, the mnode's master makes its own checks, which include all placement rules.

// SwitchoverChecks returns the pre-checks of a switchover to a site. primary is the verdict on
// switching off the current primary site.
func (o Overview) SwitchoverChecks(to string, primary Verdict) []client.Check {
	var unready []string
	for _, s := range o.Sites() { // a learner in a third location may be offline
		for _, d := range o.Dnodes {
			if slices.Contains(s.Dnodes, d.ID) && d.Status != DnodeReady {
				unready = append(unready, fmt.Sprintf("dnode %d (%s) is %s", d.ID, d.EndPoint, d.Status))
			}
		}
	}
	var running, behind []string
	if s := o.View.Switchover; s.Moving {
		running = append(running, fmt.Sprintf("switchover %d to site %s has not ended", s.Number, s.To))
	}
	if r := o.Replication(); r.Mode != consensus.ModeSync {
		behind = append(behind, fmt.Sprintf("group %d is in mode %s: see tnode status", r.Slowest, r.Mode))
	}
	return []client.Check{
		{Name: "site " + to + " has hosts that can take over", Problems: o.takeoverObstacles(to)},
		{Name: "no switchover is running", Problems: running},
		{Name: "all hosts of both sites are ready", Problems: unready},
		{Name: "every group is in sync in both sites", Problems: behind},
		{Name: "every group can commit without site " + primary.Site, Problems: primary.Reasons},
	}
}

// takeoverObstacles lists what keeps the masters out of site to. It does not evaluate rules for a rack.
func (o Overview) takeoverObstacles(to string) (list []string) {
	placement := o.View.Placement
	placement.Primary = to
	var names []string
	for _, s := range o.Sites() {
		names = append(names, s.Name)
		if s.Name == to && o.View.Drain.Site == to {
			list = append(list, "it is drained: run tnode undrain --site "+to)
		}
		for _, n := range s.Dnodes {
			if d := (meta.Dnode{ID: n, Labels: meta.Labels{Site: s.Name}}); s.Name != to && placement.Role(d) == meta.Voter {
				list = append(list, fmt.Sprintf("a rule makes dnode %d in site %s a voter: see tnode placement show", n, s.Name))
			}
		}
	}
	if !slices.Contains(names, to) {
		list = append(list, "the sites are "+strings.Join(names, ", "))
	}
	return list
}
