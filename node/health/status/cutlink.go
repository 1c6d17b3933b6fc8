package status

import (
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file describes a cut link between the hosts of a pair. Each host then reports HOST_OFFLINE for the
// other one, and names the link. If the other host serves everything, that finding replaces NO_MASTER.
// Without the arbitrator's evidence, the findings are those of a failed host.

const adviseCutLink = "check the cables, the switches and the firewalls between the hosts; keep all three machines running"

// isBehindCutLink reports whether d is offline for no known cause, although the arbitrator hears it.
func (o Overview) isBehindCutLink(d DnodeRow) bool {
	unexplained := d.Status == DnodeOffline && d.Cause == plan.OtherCause && !d.Stale && !d.Abandoned
	return o.sighting.Heard && unexplained && d.ID != o.Self && !d.Learner
}

// servesBehindCutLink reports whether d is behind a cut link, and leads all groups. The arbitrator
// has no vote in a group with one replica, but the host of that replica needs none.
func (o Overview) servesBehindCutLink(d DnodeRow) bool {
	isNotServed := func(g GroupRow) bool {
		alone := len(g.Members) == 1 && g.hasMember(d.ID)
		return g.Status == meta.Formed && !alone && !slices.Contains(o.sighting.Leads, g.Group)
	}
	return o.isBehindCutLink(d) && len(o.sighting.Leads) > 0 && !slices.ContainsFunc(o.allGroups(), isNotServed)
}

// describeCutLink names the link to d and, if one host serves everything, the clients that are affected.
func (o Overview) describeCutLink(d DnodeRow) string {
	text := fmt.Sprintf("the link between %s and %s is cut, but both reach the arbitrator", o.title(o.Self), o.title(d.ID))
	switch {
	case o.servesBehindCutLink(d):
		return text + fmt.Sprintf(": dnode %d serves, so only the clients of this host, dnode %d, are affected", d.ID, o.Self)
	case o.Serves():
		return text + fmt.Sprintf(": dnode %d serves, so only the clients of dnode %d are affected", o.Self, d.ID)
	}
	return text
}

// markCutLink makes this host send the finding that replaces NO_MASTER. The master sends its own, but
// the same fault may have cut it off from the mail server.
func (o Overview) markCutLink(found []alarm.Finding) {
	at := slices.IndexFunc(o.Dnodes, o.servesBehindCutLink)
	if at < 0 {
		return
	}

	for i, f := range found {
		if f.Code == alarm.HostOffline && f.Object == ObjectName(o.Dnodes[at].ID) {
			found[i].ReplacesNoMaster = true
		}
	}
}
