package host

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// lastReports returns the last report of each host. The reports come from the mnode leader's
// memory, directly if this host leads, or else from the leader's last response.
func (h *Host) lastReports(now time.Time) map[id.Host]hostStatus {
	out := map[id.Host]hostStatus{}
	if t := h.lastReply.Load(); t != nil {
		for _, x := range t.response.Others {
			out[x.Report.Dnode] = hostStatus{report: x.Report, hasReport: true, unready: x.Unready, age: now.Sub(t.at) + x.Ago}
		}
	}
	if m := h.leadingMetadata(); m != nil {
		for n, x := range m.Facts().Hosts {
			out[n] = hostStatus{report: x.Report, hasReport: true, unready: x.Unready, age: now.Sub(x.At)}
		}
	}
	return out
}

// remarks returns the mnode leader's remarks on hosts and its pending tasks, directly if this
// host leads, or else from the leader's last response.
func (h *Host) remarks() (map[id.Host]mnode.DnodeProblem, []mnode.Task) {
	var list []mnode.DnodeProblem
	var tasks []mnode.Task
	if m := h.leadingMetadata(); m != nil {
		list, tasks = m.DnodeProblems(), m.Tasks()
	} else if t := h.lastReply.Load(); t != nil && !h.noMaster(time.Now()) {
		list, tasks = t.response.DnodeProblems, t.response.Tasks
	}
	out := map[id.Host]mnode.DnodeProblem{}
	for _, r := range list {
		out[r.Dnode] = r
	}
	return out, tasks
}

// masterOf returns the mnode leader, or zero if none is known.
func (h *Host) masterOf(now time.Time, v *mnode.View) id.Host {
	var master id.UUID
	if s, ok := h.groups.Status(id.Mnode); ok {
		master = s.Leader
	} else if t := h.lastReply.Load(); t != nil && now.Sub(t.at) < 3*h.cfg.Interval {
		master = t.response.Master
	}
	if master.IsZero() {
		return 0
	}
	d, _ := v.DnodeOf(master)
	return d.ID
}

// noMaster reports whether this host's reports have gone unanswered for three intervals.
func (h *Host) noMaster(now time.Time) bool {
	t := h.lastReply.Load()
	return t == nil || now.Sub(t.at) > 3*h.cfg.Interval
}

// isStale reports whether this host rejects directory u as stale.
func (h *Host) isStale(u id.UUID) bool { return h.cfg.Stale != nil && h.cfg.Stale(u) != nil }

// Failovers returns the known leader changes, newest first. It does not block, and the caller
// owns the slice.
func (h *Host) Failovers() []mnode.Failover {
	list := slices.Clone(h.View().Failovers)
	slices.Reverse(list)
	return list
}

// URLs returns the client URL of each data host. It is empty for a host without a report.
func (h *Host) URLs() map[id.Host]string {
	urls := map[id.Host]string{}
	reports := h.lastReports(time.Now())
	for _, d := range h.View().Live() {
		urls[d.ID] = reports[d.ID].report.URL
	}
	urls[h.Dnode()] = h.cfg.URL
	return urls
}

// Quotas returns the last reported limits of each host, however old the report is.
func (h *Host) Quotas() map[id.Host]mnode.Quota {
	quotas := map[id.Host]mnode.Quota{}
	for n, k := range h.lastReports(time.Now()) {
		quotas[n] = k.report.Quota
	}
	return quotas
}

// FullMembers maps each vgroup that has an in-sync replica on another host that rejects rows to
// such a host. It is cheap if no host rejects rows.
func (h *Host) FullMembers() map[id.Group]id.Host {
	if !h.anyDiskFull() {
		return nil
	}
	o, full := h.Overview(), map[id.Group]id.Host{}
	for _, d := range o.Dnodes {
		for _, g := range o.Groups {
			if d.ID != o.Self && d.stopsRows(g) {
				full[g.Group] = d.ID
			}
		}
	}
	return full
}

// anyDiskFull reports whether any host's last report has RejectsRows set.
func (h *Host) anyDiskFull() bool {
	for _, k := range h.lastReports(time.Now()) {
		if k.report.RejectsRows {
			return true
		}
	}
	return false
}

// An AlertDuty determines which host sends alert notifications: the mnode leader, or every host if
// there is no leader.
type AlertDuty struct {
	Master id.Host // the mnode leader; zero if none is known
	Self   id.Host
	// Notified lists the notified alarms in the last response from another leader. It may be nil.
	Notified   []alarm.Notified
	NotifiedAt time.Time // time of that response
}

// AlertDuty returns the current notification duty. It does not block.
func (h *Host) AlertDuty() AlertDuty {
	d := AlertDuty{Master: h.masterOf(time.Now(), h.View()), Self: h.Dnode()}
	if t := h.lastRemoteReply.Load(); t != nil {
		d.Notified, d.NotifiedAt = t.response.Notified, t.at
	}
	return d
}
