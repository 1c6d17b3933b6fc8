package main

import (
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file checks every delivery that has taken effect.

// delivery identifies a delivery.
type delivery struct {
	stream op.StreamID
	group  id.Group
	count  uint64
}

// offer counts rows that entered a log other than by shipping.
type offer struct {
	at, from *cluster // from is set if the rows came from a resync
	rows     int64
}

func (m *model) offer(at, from *cluster, rows int64) {
	if rows > 0 {
		m.offers = append(m.offers, offer{at, from, rows})
	}
}

func (m *model) delivered(p *pipe, r replication.DeliveryRequest, done delta.DeliveryResult) {
	w, d := p.sink.w, delivery{r.Stream, r.Group, r.Count}
	if m.deliveries[d] {
		w.failf("P3", "two deliveries of %s have had effect at count %d", p, r.Count)
	}
	if m.deliveries[d] = true; r.ResyncCutoff != 0 {
		m.offer(p.sink, p.source, done.Stored)
	} else {
		p.link.shipped += done.Stored
	}
}

// checkEcho checks P5: among three clusters, a row passes through each pipe at most once, and never
// returns to a cluster that it came from.
func (m *model) checkEcho(p *pipe) {
	var newRows int64
	for _, o := range m.offers {
		if o.at != p.sink && o.from != p.sink {
			newRows += o.rows
		}
	}
	if p.link.shipped > newRows && !m.disturbed {
		p.sink.w.failf("P5", "%s has shipped %d rows, and only %d were new to %s", p, p.link.shipped, newRows, p.sink)
	}
}
