package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// adviseRecovery returns the sentences that end the remedy for groups without a leader, or "" if
// tnode recover would help none of them. Only the operator knows whether a missing replica can
// return, so the advice begins with the choice that loses nothing.
func (o Overview) adviseRecovery() string {
	var names []string
	for _, g := range o.allGroups() {
		if g.Status != meta.Formed || g.hasLeader() {
			continue
		}
		for _, n := range o.hostsToAbandon(g) {
			if name := fmt.Sprintf("dnode %d", n); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf(". Nothing is lost if you wait until the data of %s is back. "+
		"Only if that data is permanently lost, and there is no master although all remaining machines run, keep %[1]s switched off and use tnode recover on a survivor: "+
		"it loses the acknowledged writes that were stored only there, and shows that loss before it changes anything; see docs/guides/disaster-recovery.md",
		strings.Join(names, " and "))
}

// hostsToAbandon returns the hosts whose voting replica of g is offline, stopped or lost. It returns
// nil if no voting replica is left to recover from.
func (o Overview) hostsToAbandon(g GroupRow) (missing []id.Host) {
	group, _ := o.View.Group(g.Group)
	survivors := 0
	for _, m := range group.DataMembers() {
		offline := slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.ID == m.Dnode && d.Status != DnodeReady && !d.Connected })
		stopped := slices.ContainsFunc(g.Members, func(r MemberRow) bool { return r.Dnode == m.Dnode && r.Fault != "" })
		switch {
		case m.Joining:
		case offline, stopped, o.View.DirectoryLost(m):
			missing = append(missing, m.Dnode)
		default:
			survivors++
		}
	}
	if survivors == 0 {
		return nil
	}
	return missing
}
