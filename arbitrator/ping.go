package arbitrator

import "github.com/tarbitrator/tarbitrator/consensus/peer"

// ping answers at once a host that asks whether the arbitrator is there. One that names a
// record asks whether that could vote (R48), and is answered as a vote is: after a sync.
func (m *Machine) ping(r *Received, msg *peer.Message) {
	if cl := m.clusters[r.Cluster]; cl != nil && msg.Ping.Election > 0 {
		cl.election = min(msg.Ping.Election, longestElection)
	}
	if msg.Group == 0 {
		m.send(r.Cluster, r.From, peer.Message{Kind: peer.KindPong, Ping: msg.Ping})
		return
	}
	if rep := m.identify(r, msg); rep != nil {
		rep.changed = mustSync
		m.settle(rep, nil)
		m.answer(rep, r.From, peer.Message{Kind: peer.KindPong, Group: msg.Group, From: msg.To, To: msg.From, Ping: msg.Ping})
	}
}
