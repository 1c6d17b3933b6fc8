package node

import (
	"cmp"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/history"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file connects the history.Recorder to the other components.

// historyGauges returns an implementation of history.Config.Gauges.
func (n *Node) historyGauges() func() history.Sample {
	var timer oneCopyTimer
	return func() history.Sample {
		usage := n.disk.Usage()
		return history.Sample{UsedBytes: usage.DiskBytes - usage.FreeBytes, OneCopyAge: timer.age(time.Now(), n.groups.Statuses())}
	}
}

// A oneCopyTimer continues consensus.Status.OneCopyAge across elections, at which that age restarts
// although the other replica is still offline. It is not safe for concurrent use.
type oneCopyTimer struct {
	since map[id.Group]time.Time // of the oldest write with one copy
}

// age returns the age of the oldest write with one copy. It returns nil if no such write is known, but
// a group without a master may have one.
func (t *oneCopyTimer) age(now time.Time, groups []consensus.Status) *time.Duration {
	previous := t.since
	t.since = map[id.Group]time.Time{}
	var oldest time.Duration
	unknown := false
	for _, s := range groups {
		since, wasBehind := previous[s.Group]
		switch {
		case s.OneCopyAge > 0:
			stillOffline := wasBehind && s.Mode == consensus.ModeAsync
			if !stillOffline {
				since = now.Add(-s.OneCopyAge)
			}
			t.since[s.Group] = since
			oldest = max(oldest, now.Sub(since))
		case s.Formed && !hasMaster(s):
			unknown = true
			if wasBehind {
				t.since[s.Group] = since
			}
		}
	}
	if unknown && oldest == 0 {
		return nil
	}
	return &oldest
}

func hasMaster(s consensus.Status) bool {
	return slices.ContainsFunc(s.Members, func(m consensus.MemberStatus) bool { return m.Role == consensus.RoleMaster })
}

// dataHosts implements history.Config.Hosts, senders.Config.Hosts and alerts.CrashConfig.Hosts.
func (n *Node) dataHosts() (self id.Host, others map[id.Host]id.UUID) {
	self, others = n.host.Dnode(), map[id.Host]id.UUID{}
	for _, d := range n.host.View().CurrentDnodes() {
		if d.ID != self {
			others[d.ID] = d.UUID
		}
	}
	return self, others
}

// queryHistory returns the response to GET /api/v1/history.
func (n *Node) queryHistory(user string, span time.Duration, end time.Time) client.History {
	h := n.history.Query(span, end)
	all := status.FailoverRows(n.host.Failovers())
	if len(all) == meta.MaxFailovers && all[len(all)-1].At.After(h.From) {
		h.FailoversSince = all[len(all)-1].At
	}
	h.Failovers = slices.DeleteFunc(all, func(f client.Failover) bool {
		return f.At.Before(h.From) || cmp.Or(f.LastContact, f.At).After(h.To)
	})

	status.RestrictPastAlarms(h.Alarms, n.host.View(), user)
	return h
}
