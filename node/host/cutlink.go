package host

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file tells a cut link between the hosts of a pair from the failure of the other host. Only the
// arbitrator can see the difference. The result affects only messages.

const (
	methodSighting rpc.Direct[peer.SightingRequest, peer.Sighting] = peer.CallSighting

	// sightingInterval lets the first response arrive before HOST_OFFLINE is raised.
	sightingInterval = time.Second
	// maxSightingAge exceeds the pause between the campaigns of a host that has no master.
	maxSightingAge = 5 * time.Second
	// eagerSightings is how long every interval has a request, whatever the responses were.
	eagerSightings = 10 * time.Second
)

// sightingBackoff applies while the arbitrator does not hear the other host either. Each request opens a
// connection, and a host may be down for weeks.
var sightingBackoff = rate.Backoff{Min: sightingInterval, Max: time.Minute}

// watchCutLink updates h.sighting while this host does not hear the other host of its pair.
func (h *Host) watchCutLink(ctx context.Context) error {
	var lostAt, due time.Time // when this host noticed the silence, and when it asks next
	var backoff time.Duration
	for range loop.NowAndEvery(ctx, sightingInterval) {
		other, now := h.silentPartner(), time.Now()
		if other.IsZero() {
			h.sighting.Store(nil)
			lostAt, due, backoff = time.Time{}, time.Time{}, 0
			continue
		}

		// Only a message from after the loss counts. A host that has just died would otherwise seem to run.
		if lostAt.IsZero() {
			lostAt = now
			continue
		}
		if now.Before(due) {
			continue
		}

		call, cancel := context.WithTimeout(ctx, lookupTimeout)
		request := peer.SightingRequest{Host: other, Within: min(now.Sub(lostAt), maxSightingAge)}
		seen, err := methodSighting.Call(call, h.net.CallArbitrator, h.View().Arbitrator.UUID, request)
		cancel()
		if err != nil {
			seen = peer.Sighting{} // the alarms must then assume that the host has failed
		}
		h.sighting.Store(&seen)

		if seen.Heard || now.Sub(lostAt) < eagerSightings {
			backoff = 0
		} else {
			backoff = sightingBackoff.Next(backoff)
			due = now.Add(backoff)
		}
	}
	return nil
}

// silentPartner returns the other host of a pair if this host receives nothing from it, and zero otherwise.
func (h *Host) silentPartner() id.UUID {
	view := h.View()
	pair := view.EligibleHosts()
	own := slices.Index(pair, h.Dnode())
	if len(pair) != 2 || own < 0 {
		return id.UUID{}
	}

	other, _ := view.Dnode(pair[1-own])

	// The state of a link would not do: it can stay LinkUp while a lost connection is dialled again.
	isHeard := func(l peer.Link) bool { return l.Remote.UUID == other.UUID && !l.Silent }
	if slices.ContainsFunc(h.net.Links(), isHeard) {
		return id.UUID{}
	}
	return other.UUID
}
