package host

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// placementOf returns the part of the metadata that the Raft groups need: the site and rank of each
// data host, and the vgroups whose writes need two copies (the database option DEGRADE). Leaders
// prefer the hosts with the lowest rank. The host passes the result to the groups for every new view.
func placementOf(v *meta.View) consensus.Placement {
	p := consensus.Placement{DegradeAfter: map[id.Group]time.Duration{}}
	severalSites := len(v.Sites()) > 1
	for _, d := range v.CurrentDnodes() {
		if d.UUID.IsZero() {
			continue
		}
		h := consensus.PlacedHost{UUID: d.UUID, Rank: v.LeaderRank(d), Drained: v.Drained(d.ID)}
		if severalSites {
			h.Site = d.Labels.Site
		}
		p.Hosts = append(p.Hosts, h)
	}
	for _, db := range v.TwoCopyDatabases() {
		for _, g := range slices.Concat(db.Groups, db.Split.Groups) {
			p.DegradeAfter[g] = db.DegradeAfter
		}
	}
	p.ShareHeartbeats = len(v.Groups) > 128 // with fewer groups, heartbeats cost little
	return p
}
