package node

import (
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/history"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// This file connects the history.Recorder to the other components. It keeps no state.

// historyGauges implements history.Config.Gauges.
func (n *Node) historyGauges() history.Sample {
	var age time.Duration
	for _, s := range n.groups.Statuses() {
		age = max(age, s.OneCopyAge)
	}
	usage := n.disk.Usage()
	return history.Sample{UsedBytes: usage.DiskBytes - usage.FreeBytes, OneCopyAge: &age}
}

// dataHosts implements history.Config.Hosts and senders.Config.Hosts.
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
	h.Failovers = status.FailoverRows(n.host.Failovers())
	status.RestrictPastAlarms(h.Alarms, n.host.View(), user)
	return h
}
