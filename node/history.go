package node

import (
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// This file connects the history.Recorder to the other components. It keeps no state.

// historyGauges implements history.Recorder.Gauges.
func (n *Node) historyGauges() client.Sample {
	usage, view := n.disk.Usage(), n.host.View()
	sample := client.Sample{UsedBytes: usage.DiskBytes - usage.FreeBytes}
	for _, s := range n.groups.Statuses() {
		if s.Role == consensus.RoleMaster {
			sample.LagEntries += uint64(voterLag(s, view))
		}
	}
	return sample
}

// dataHosts implements history.Recorder.Hosts and senders.Config.Hosts.
func (n *Node) dataHosts() (self id.Host, others map[id.Host]id.UUID) {
	self, others = n.host.Dnode(), map[id.Host]id.UUID{}
	for _, d := range n.host.View().CurrentDnodes() {
		if d.ID != self {
			others[d.ID] = d.UUID
		}
	}
	return self, others
}

// recentHistory returns the response to GET /api/v1/history.
func (n *Node) recentHistory() client.History {
	return client.History{Points: n.history.Points(), Failovers: status.FailoverRows(n.host.Failovers())}
}
