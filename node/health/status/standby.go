package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file applies the rules of tnode safe (verdict.go) to the hosts' status reports, which carry the
// results of their background probes. Status, alarms, metrics and the console all use these verdicts.
//
// Invariant: if the loss of one machine would stop a replicated database, Findings has a warning.

// maxReportDelay is how late a report may be and still vouch for its host. An open connection does not.
const maxReportDelay = 5 * time.Second

// isRecent reports whether a host's report still vouches for it. Relaying takes two intervals.
func (in *Inputs) isRecent(h hostStatus) bool {
	return h.hasReport && h.age <= 2*in.Interval+maxReportDelay
}

// isNew reports whether the reports may predate the first election of vgroup g. Its findings would
// otherwise add up to an alarm while databases are being created. A wrong clock only shifts this period.
func (in *Inputs) isNew(g meta.Group) bool {
	if g.ID == id.Mnode || len(g.Founders) == 0 {
		return false
	}
	return in.Now.Sub(g.Founders[0].Created).Abs() < 2*in.Interval+time.Second
}

// withoutNewGroups returns a copy of o that lacks the rows of new vgroups.
func (o Overview) withoutNewGroups() Overview {
	o.Groups = slices.DeleteFunc(slices.Clone(o.Groups), func(g GroupRow) bool { return slices.Contains(o.newGroups, g.Group) })
	return o
}

// healthReports converts the recent status reports into the input of CheckSafety.
func (o Overview) healthReports() core.HealthReports {
	reports := core.HealthReports{}
	for _, r := range o.recent {
		report := core.HealthReport{HostHealth: r.Health, Routine: true, Groups: make(map[id.Group]core.GroupHealth, len(r.Groups))}
		for i := range r.Groups {
			if g := &r.Groups[i]; g.Formed && g.Fault == "" {
				report.Groups[g.Group] = core.GroupHealth{Status: g.Status}
			}
		}
		reports[r.UUID] = report
	}
	return reports
}

// Verdicts returns a verdict for each machine that is ready: the data hosts in order, then the
// arbitrator. Their Stall has no meaning.
func (o Overview) Verdicts() (list []Verdict) {
	reports := o.healthReports()
	for _, m := range machines(o.View) {
		if slices.ContainsFunc(o.machineRows(), func(d DnodeRow) bool { return d.ID == m.ID && d.Status == DnodeReady }) {
			list = append(list, CheckSafety(o.View, o.Master != 0, reports, Target{Machine: m, newGroups: o.newGroups}, 0))
		}
	}
	return list
}

// machineRows returns the rows of the data hosts and of the arbitrator.
func (o Overview) machineRows() []DnodeRow {
	if o.Arbitrator == nil {
		return o.Dnodes
	}
	return append(slices.Clip(o.Dnodes), *o.Arbitrator)
}

// ObjectName returns the name of a dnode, or for zero of the arbitrator, in tables and alarms.
func ObjectName(n id.Host) string {
	if n == 0 {
		return "arbitrator"
	}
	return meta.MachineName(n)
}

// HostTitle adds the address of a data host to name, which ends in that host's ObjectName. All
// headlines use it, because few operators remember which machine has which number.
func HostTitle(name, endPoint string) string { return name + " (" + endPoint + ")" }

// title returns the name of a machine in headlines.
func (o Overview) title(n id.Host) string {
	for _, d := range o.Dnodes {
		if d.ID == n {
			return HostTitle(ObjectName(n), d.EndPoint)
		}
	}
	return ObjectName(n)
}

// addTitles sets the Title of the findings about a data host or one of its replicas.
func (o Overview) addTitles(found []alarm.Finding) {
	endPoints := map[string]string{}  // by alarm object
	departures := map[string]string{} // likewise
	for _, d := range o.Dnodes {
		endPoints[ObjectName(d.ID)] = d.EndPoint
		departures[ObjectName(d.ID)] = o.departure(d)
	}
	for _, g := range o.allGroups() {
		for _, m := range slices.Concat(g.Members, g.Learners) {
			if m.Fault != "" {
				endPoints[replicaObject(g, m)] = endPoints[ObjectName(m.Dnode)]
			}
		}
	}
	for i, f := range found {
		if endPoint := endPoints[f.Object]; endPoint != "" {
			found[i].Title = HostTitle(f.Object, endPoint)
		}
		if f.Code == alarm.HostOffline {
			found[i].Title += " " + departures[f.Object]
		}
	}
}

// departure describes how d went offline, so that an alert distinguishes a failure from planned work.
func (o Overview) departure(d DnodeRow) string {
	switch {
	case o.View.Drained(d.ID):
		return "for maintenance"
	case o.isBehindCutLink(d):
		return "behind a cut link"
	case d.ShutDown:
		return "after a clean shutdown"
	}
	return "unexpectedly"
}

// findNoFailover reports a machine that the cluster cannot lose, unless an earlier finding has the cause.
func (o Overview) findNoFailover(earlier []alarm.Finding, add addFinding) {
	explained := slices.ContainsFunc(earlier, alarm.RisksFailover.In)
	if explained || len(o.View.EligibleHosts()) < 2 {
		return
	}
	var needed, risks []string
	for _, v := range o.Verdicts() {
		if v.Risk != "" {
			needed = append(needed, meta.MachineName(v.Dnode))
			risks = append(risks, v.Risk)
		}
	}
	if len(needed) > 0 {
		add(alarm.NoFailover, "cluster", "service may stop if "+strings.Join(needed, " or ")+" fails", cmp.Or(o.adviseLink(), risks[0]))
	}
}

// adviseLink returns the remedy for a link between ready hosts that fails its probes, or "".
func (o Overview) adviseLink() string {
	for _, from := range o.Dnodes {
		for _, to := range o.Dnodes {
			record, _ := o.View.Dnode(to.ID)
			if from.Health.Links[record.UUID].Result == core.ProbeFailed && to.Status == DnodeReady && !to.Learner {
				return fmt.Sprintf("large frames between dnode %d and dnode %d do not arrive in time: "+
					"check the MTU and the bandwidth of the network between them", from.ID, to.ID)
			}
		}
	}
	return ""
}
