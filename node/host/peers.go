package host

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/host/verdict"
)

// This file chooses the peers that the network stays connected to, and the addresses at which it
// dials them. A peer is identified by the UUID of its data directory, so its address may change.
// Candidates come from the metadata, the configuration, gossip and the arbitrator. A wrong address
// is harmless, because the handshake verifies the peer's identity.
//
// After startup only reconcileLoop calls applyPeers; other goroutines wake it with HintsChanged.
// Two atomic fields of Host supply further addresses. Each has one writer:
//
//	field             writer              contents
//	memberEndPoints   locateHosts         the other hosts' endpoints, according to the arbitrator
//	seeds             watchForeignHosts   hosts found at firstEp or secondEp while there is no View

// Hints supplies information about other hosts from a side channel, such as gossip.
// Hints may be late, wrong or missing. They speed up status updates and reconnection, and
// correctness never depends on them.
type Hints interface {
	// EndPoint returns the endpoint that u last advertised, or "" if there is none.
	EndPoint(u id.UUID) string
	// Gone returns since when and why u appears to be gone. why is empty if it does not.
	Gone(u id.UUID) (since time.Time, why string)
}

// HintsChanged notifies the host that its Hints have changed.
func (h *Host) HintsChanged() { h.wakeReconcile.Wake() }

// goneReason returns why u appears to have gone after lastContact, or "" if no hint suggests that.
// Contact after a hint refutes the hint.
func (h *Host) goneReason(u id.UUID, lastContact time.Time) string {
	if h.cfg.Hints == nil {
		return ""
	}
	since, why := h.cfg.Hints.Gone(u)
	if !since.After(lastContact) {
		return ""
	}
	return why
}

// Addrs returns the addresses at which d may be dialled, in this order:
//
//  1. The endpoint that d advertises in gossip.
//  2. Its endpoint in the View.
//  3. firstEp, secondEp and memberEndPoints, unless the View assigns them to another host.
//
// The addresses in 3 are guesses. They let hosts find each other after all of them have moved.
func (h *Host) Addrs(d meta.Dnode) []string {
	var list []string
	add := func(ep string) {
		if ep != "" && ep != h.cfg.EndPoint && !slices.Contains(list, ep) {
			list = append(list, ep)
		}
	}
	if h.cfg.Hints != nil {
		add(h.cfg.Hints.EndPoint(d.UUID))
	}
	add(d.EndPoint)
	guesses := []string{h.cfg.FirstEP, h.cfg.SecondEP}
	if others := h.memberEndPoints.Load(); others != nil {
		guesses = append(guesses, *others...)
	}
	for _, ep := range guesses {
		owner, taken := h.View().DnodeAt(ep)
		if !taken || owner.ID == h.Dnode() { // another host may now have this host's old address
			add(ep)
		}
	}
	return list
}

// applyPeers sets the peers that the network stays connected to. They are all other data hosts, or
// the seeds if there is no View yet. verdict.Dials says whether the arbitrator and its spare are peers too.
func (h *Host) applyPeers(v *meta.View) {
	var peers []peer.Peer
	if seeds := h.seeds.Load(); seeds != nil && v.Cluster.ID == 0 {
		peers = slices.Clone(*seeds)
	}
	for _, d := range v.CurrentDnodes() {
		if !d.UUID.IsZero() && d.UUID != h.Self() {
			peers = append(peers, peer.Peer{UUID: d.UUID, Addrs: h.Addrs(d)})
		}
	}

	_, recovered := h.record.Recovery()
	add := func(u id.UUID, endPoint string) {
		if !u.IsZero() && endPoint != "" && !slices.ContainsFunc(peers, func(p peer.Peer) bool { return p.UUID == u }) {
			peers = append(peers, peer.Peer{
				UUID:         u,
				Addrs:        h.arbitratorAddrs(endPoint),
				Arbitrator:   true,
				AdmissionKey: v.EnrolKey(h.cfg.EnrolKey),
				ClusterName:  v.Cluster.Name,
			})
		}
	}

	if verdict.Dials(v, recovered) {
		add(v.Arbitrator.UUID, v.Arbitrator.EndPoint)
		add(v.Spare.UUID, v.Spare.EndPoint)
	}
	for _, arb := range slices.Concat(v.Former, displacedArbitrators(v)) { // until every group uses the new one
		add(arb.UUID, arb.EndPoint)
	}

	h.net.SetPeers(peers)
}

// arbitratorAddrs returns the addresses at which an arbitrator may be dialled: its endpoint in the View,
// and then the configured ones. The View cannot record a new address without the arbitrator's vote.
func (h *Host) arbitratorAddrs(recorded string) []string {
	others := slices.DeleteFunc(conf.Arbitrators(h.cfg.Arbitrator), func(addr string) bool { return addr == recorded })
	return append([]string{recorded}, others...)
}

// displacedArbitrators returns the arbitrator directories that are still voters although another directory
// has answered at the arbitrator's address. If one is restored, it may be the only way to a quorum.
func displacedArbitrators(v *meta.View) (list []meta.Arbitrator) {
	if v.Arbitrator.EndPoint == "" {
		return nil
	}
	for _, g := range v.Groups {
		for _, m := range g.Members {
			is := func(a meta.Arbitrator) bool { return a.UUID == m.UUID }
			votingWitness := m.Witness && !m.Joining && !m.Leaving
			if votingWitness && !is(v.Arbitrator) && !slices.ContainsFunc(v.Former, is) && !slices.ContainsFunc(list, is) {
				list = append(list, meta.Arbitrator{UUID: m.UUID, EndPoint: v.Arbitrator.EndPoint})
			}
		}
	}
	return list
}

// Backoff for asking the arbitrator about disconnected hosts. A host that has only crashed
// soon returns at the same address, so the requests become less frequent.
const (
	minLocateBackoff = 2 * time.Second // doubled up to maxLocateBackoff
	maxLocateBackoff = time.Minute
)

// maxGuessedEndPoints is the most hosts that an honest arbitrator stores for a cluster.
const maxGuessedEndPoints = 64

// locateHosts asks the arbitrator for the addresses of disconnected hosts. The arbitrator
// has a configured address and stores the last endpoint of each host, so two hosts that have both moved
// can find each other through it.
func (h *Host) locateHosts(ctx context.Context) error {
	wait := minLocateBackoff
	for {
		if err := loop.Pause(ctx, wait); err != nil {
			return nil
		}
		v := h.View()
		if !h.anyHostDisconnected(v) {
			wait = minLocateBackoff
			continue
		}
		wait = rate.Backoff{Min: minLocateBackoff, Max: maxLocateBackoff}.Next(wait)
		for _, addr := range h.arbitratorAddrs(v.Arbitrator.EndPoint) {
			a, err := h.lookupArbitrator(ctx, addr)
			if err != nil || a.Cluster != v.Cluster.ID {
				continue // the connection status already shows the problem
			}
			a.Others = a.Others[:min(len(a.Others), maxGuessedEndPoints)]
			if was := h.memberEndPoints.Load(); was == nil || !slices.Equal(*was, a.Others) {
				h.memberEndPoints.Store(&a.Others)
				h.HintsChanged()
			}
			break
		}
	}
}

// anyHostDisconnected reports whether the arbitrator is connected and another data host is not.
func (h *Host) anyHostDisconnected(v *meta.View) bool {
	links := h.linkStates()
	return links.Connected(v.Arbitrator.UUID) && slices.ContainsFunc(v.CurrentDnodes(), func(d meta.Dnode) bool {
		return !d.UUID.IsZero() && d.UUID != h.Self() && !links.Connected(d.UUID)
	})
}

// Others returns the other data hosts that this host is connected to.
func (h *Host) Others() (list []id.UUID) {
	links := h.linkStates()
	for _, d := range h.View().CurrentDnodes() {
		if d.UUID != h.Self() && links.Connected(d.UUID) {
			list = append(list, d.UUID)
		}
	}
	return list
}

// linkStates returns the current reachability of all peers.
func (h *Host) linkStates() status.Links { return status.NewLinks(h.net.Links()) }
