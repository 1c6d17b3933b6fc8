package host

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file measures the network to the hosts of other sites, for tnode doctor. It keeps no state.
//
// Invariant: only members can make the call, and its response is empty, so it cannot amplify
// traffic. A measurement sends less than 2*maxProbeBytes to each of at most maxProbedHosts hosts.

const (
	methodDiscard = "host.discard" // any bytes -> nothing, to any host

	maxProbedHosts   = 4
	linkProbeTimeout = 3 * time.Second // for each host
	roundTripSamples = 5

	// The body doubles until a call takes slowProbe longer than an empty one. A fixed size would
	// either underrate a fast link or delay the heartbeats on a slow one.
	minProbeBytes = 16 << 10
	maxProbeBytes = 8 << 20
	slowProbe     = 25 * time.Millisecond
)

func serveDiscard(context.Context, id.UUID, id.Group, []byte) ([]byte, error) { return nil, nil }

// MeasureSiteLinks measures the connections to the voting hosts of other sites, one after the other.
// The result is empty if this host has no site or is a learner, because no commit waits for a learner.
func (h *Host) MeasureSiteLinks(ctx context.Context) []client.SiteLink {
	v, links := h.View(), []client.SiteLink{}
	self, _ := v.Dnode(h.Dnode())
	if self.Labels.Site == "" || self.Learner {
		return links
	}
	for _, d := range v.CurrentDnodes() {
		if !d.CanHoldReplicas() || d.Labels.Site == "" || d.Labels.Site == self.Labels.Site || len(links) == maxProbedHosts {
			continue
		}
		link := client.SiteLink{EndPoint: d.EndPoint, Site: d.Labels.Site}
		if err := h.measureLink(ctx, d.UUID, &link); err != nil {
			h.log.Info("site link measurement failed", "dnode", d.ID, "err", err)
			link.Error = "the host does not respond"
		}
		links = append(links, link)
	}
	return links
}

// measureLink sets the round trip and the bandwidth of link.
func (h *Host) measureLink(ctx context.Context, target id.UUID, link *client.SiteLink) error {
	ctx, cancel := context.WithTimeout(ctx, linkProbeTimeout)
	defer cancel()
	send := func(size int) (time.Duration, error) {
		body, began := make([]byte, size), time.Now()
		_, err := h.Ask(ctx, target, 0, methodDiscard, body)
		return max(time.Since(began), time.Microsecond), err
	}

	// A busy link or host can only lengthen a round trip, so the shortest sample counts.
	var samples []time.Duration
	for range roundTripSamples {
		took, err := send(0)
		if err != nil {
			return err
		}
		samples = append(samples, took)
	}
	link.RoundTrip = slices.Min(samples)

	// A small message measures mostly the round trip. The size doubles until a message is slow, which spares a
	// narrow link the large ones.
	for size := minProbeBytes; size <= maxProbeBytes; size *= 2 {
		took, err := send(size)
		if err != nil {
			return err
		}
		link.BitsPerSecond = max(link.BitsPerSecond, int64(8*float64(size)/took.Seconds()))
		if took > link.RoundTrip+slowProbe {
			break
		}
	}
	return nil
}
