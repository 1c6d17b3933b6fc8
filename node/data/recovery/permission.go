package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file asks the arbitrator for permission to run tnode recover, which lets a stopped host
// continue alone after the other hosts are lost. If two hosts that cannot reach each other were
// both recovered, each would lead every group. An arbitrator therefore permits only one host,
// which acts for all survivors.
//
// The entry point is Fence, step 2 of a recovery (see StoppedHost). It handles these responses:
//
//	Permitted        continue with the next arbitrator, if there is one
//	RetryLater       keep asking: the arbitrator is still checking for other hosts
//	OtherAlive       fail: another host is connected to the arbitrator
//	OtherContinued   ErrSuperseded: another host was recovered first
//	LeftBehind       ErrSuperseded: a group has changed its members without this host
//	unreachable      ErrNoArbitrator
//
// The operator can override the last three (Overrides). All requests run in the caller's goroutine,
// which owns the StoppedHost and reads the responses from StoppedHost.frames.

// ErrSuperseded means that other hosts may have continued without this one. Recovering this host
// too would create two leaders.
var ErrSuperseded = errors.New("other hosts continued without this host")

// arbitrator is an arbitrator whose permission the recovery needs.
type arbitrator struct {
	uuid     id.UUID
	addr     string                // last known endpoint; may be empty
	replicas []peer.WitnessReplica // its replicas, according to this host's WAL
	rank     int                   // 0 is asked first; 1 if it was found at another arbitrator's address
	spare    bool                  // asked last, and only if another one is lost
}

// findArbitrators returns the arbitrators to ask for permission: those that vote in a surviving group,
// the cluster's arbitrator even if no group needs its vote, and any that now answer at their
// addresses. An arbitrator with a new, empty directory can prevent two recoveries as well as its
// predecessor.
//
// A replaced arbitrator is asked while it is in View.Former. Until then another host may not know of
// the replacement, and would ask only that one (R55).
//
// All hosts ask in the same order, so that two hosts never each get permission from half of the
// arbitrators.
func (h *StoppedHost) findArbitrators(ctx context.Context) []arbitrator {
	configured := map[id.UUID]string{} // an arbitrator may have moved since the View recorded it
	for _, addr := range conf.Arbitrators(h.config.Arbitrator) {
		configured[h.identifyArbitrator(ctx, addr)] = addr
	}

	var list []arbitrator
	add := func(a arbitrator) {
		a.addr = cmp.Or(configured[a.uuid], a.addr)
		if !a.uuid.IsZero() && !slices.ContainsFunc(list, func(x arbitrator) bool { return x.uuid == a.uuid }) {
			list = append(list, a)
		}
	}

	for u := range h.witnesses() {
		add(arbitrator{uuid: u, addr: h.addressOf(u), replicas: h.witnessReplicas(u)})
	}
	add(arbitrator{uuid: h.view.Arbitrator.UUID, addr: h.view.Arbitrator.EndPoint})
	for _, a := range h.view.Former {
		add(arbitrator{uuid: a.UUID, addr: a.EndPoint})
	}
	for _, a := range slices.Clone(list) {
		add(arbitrator{uuid: h.identifyArbitrator(ctx, a.addr), addr: a.addr, rank: 1})
	}

	slices.SortFunc(list, func(a, b arbitrator) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), slices.Compare(a.uuid[:], b.uuid[:]))
	})
	// The spare is added after the sort, so that it is asked last.
	add(arbitrator{uuid: h.view.Spare.UUID, addr: h.view.Spare.EndPoint, spare: true})
	return list
}

// identifyArbitrator returns the directory UUID of the arbitrator at addr, or zero if none answers.
func (h *StoppedHost) identifyArbitrator(ctx context.Context, addr string) id.UUID {
	if addr == "" {
		return id.UUID{}
	}
	ctx, cancel := context.WithTimeout(ctx, arbitratorTimeout)
	defer cancel()
	body, _ := json.Marshal(map[string]string{"end_point": h.config.EndPoint()}) // cannot fail for a map of strings
	reply, u, err := h.net.Lookup(ctx, addr, h.enrol, body)
	var response struct{ Witness string }
	if err != nil || json.Unmarshal(reply, &response) != nil {
		return id.UUID{}
	}
	if response.Witness == "" {
		return id.UUID{} // a data host
	}
	h.responded[u] = true // it is alive, even if the operator declares it lost
	return u
}

// witnessReplicas returns an arbitrator's replicas in the groups that have been formed.
func (h *StoppedHost) witnessReplicas(u id.UUID) (list []peer.WitnessReplica) {
	for _, g := range h.groups {
		for _, m := range g.Members {
			if g.Formed && m.Witness && m.UUID == u {
				list = append(list, peer.WitnessReplica{Group: g.Group, Replica: m.Replica})
			}
		}
	}
	return list
}

// Overrides holds the operator's assertions, which relax the checks of Fence.
type Overrides struct {
	ArbitratorLost bool // an arbitrator that does not answer is permanently lost
	OthersLost     bool // any host that continued without this one is also lost
}

// Fence obtains permission for the recovery from every arbitrator. It takes a few seconds, because
// other hosts may be about to connect. The error wraps ErrSuperseded or ErrNoArbitrator if an
// assertion in o could override it. Call Connect first.
func (h *StoppedHost) Fence(ctx context.Context, o Overrides) error {
	if why := h.record.StaleReason(); why != "" && !h.record.Diverged() && !o.OthersLost { // a peer rejected it while it was running
		return fmt.Errorf("%w: this directory was %s", ErrSuperseded, why)
	}
	h.replacesEarlier = h.replacesEarlier || o.OthersLost
	// The arbitrator refuses while any other host is connected to it.
	if err := h.callOthers(ctx, request{Step: stepPause}); err != nil {
		return err
	}
	anyLost := false
	for _, a := range h.arbitrators {
		if a.spare && !anyLost {
			continue // requiring it would make operators pass ArbitratorLost whenever the spare is down
		}
		err := h.askPermission(ctx, a, o.OthersLost)
		if o.ArbitratorLost && errors.Is(err, ErrNoArbitrator) {
			anyLost = true
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// askPermission polls one arbitrator until it grants or denies permission, or times out.
func (h *StoppedHost) askPermission(ctx context.Context, a arbitrator, othersLost bool) error {
	identity := h.record.Identity()
	ask := peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{
		Witness: a.uuid, Dnode: identity.Dnode, At: uint64(time.Now().Unix()), OthersLost: othersLost, Replicas: a.replicas,
	}}
	retry, timeout := time.NewTicker(retryInterval), time.NewTimer(arbitratorTimeout)
	defer retry.Stop()
	defer timeout.Stop()

	for {
		select {
		case <-retry.C:
			// An arbitrator that predates this request closes the connection on receiving it.
			// Ping first, to distinguish such an arbitrator from a dead one.
			m := peer.Message{Kind: peer.KindPing}
			if h.responded[a.uuid] {
				m = ask
			}
			h.net.Send(a.uuid, peer.Beats, []peer.Message{m})
		case f := <-h.frames:
			h.responded[f.from] = true
			i := slices.IndexFunc(f.messages, func(m peer.Message) bool { return m.Kind == peer.KindRecoveryResponse })
			if i < 0 || f.from != a.uuid {
				continue
			}
			switch err := h.permissionError(a, f.messages[i]); {
			case f.messages[i].RecoveryResponse.Permission == peer.RetryLater:
				timeout.Reset(arbitratorTimeout)
			case othersLost && errors.Is(err, ErrSuperseded): // a late response to an earlier request
			default:
				return err
			}
		case <-timeout.C:
			if err := h.checkNotRefused(a.uuid); err != nil {
				return err
			}
			if h.responded[a.uuid] {
				return fmt.Errorf("the arbitrator at %s is running but did not respond to the recovery request%s: check its log",
					a.addr, h.linkError(a.uuid))
			}
			return fmt.Errorf("%w at %s%s", ErrNoArbitrator, a.addr, h.linkError(a.uuid))
		case <-ctx.Done():
			return fmt.Errorf("ask the arbitrator at %s for permission: %w", a.addr, context.Cause(ctx))
		}
	}
}

// checkNotRefused returns an error if arbitrator u is silent because it refuses this directory as stale (R42).
// No override applies to that error.
func (h *StoppedHost) checkNotRefused(u id.UUID) error {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u && errors.Is(l.Cause, peer.ErrOutdated) {
			return fmt.Errorf("the arbitrator refuses this data directory as stale (%w): %s", l.Cause, alarm.SeeSalvage)
		}
	}
	return nil
}

// linkError returns the connection error for u as a parenthesized suffix, or "" if there is none.
func (h *StoppedHost) linkError(u id.UUID) string {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u && l.Err != "" {
			return " (" + l.Err + ")"
		}
	}
	return ""
}

// permissionError converts an arbitrator's response to an error. It returns nil if permission is granted.
func (h *StoppedHost) permissionError(a arbitrator, m peer.Message) error {
	s := m.RecoveryResponse
	other := fmt.Sprintf("dnode %d", s.Dnode)
	if s.Dnode == h.Dnode() {
		other += fmt.Sprintf(" with a different data directory (%s)", s.Directory.Short())
	}

	switch s.Permission {
	case peer.Permitted:
		h.replacesEarlier = h.replacesEarlier || !s.Directory.IsZero()
		return nil
	case peer.OtherAlive:
		if _, known := h.view.DnodeOf(s.Directory); !known {
			return fmt.Errorf("%s is connected to the arbitrator at %s, and joined after this host's last metadata: "+
				"it is not lost, and may have newer data; "+
				"run tnode status there, and back up what it serves; "+
				"a recovery here requires stopping it, and abandons its data", other, a.addr)
		}
		return fmt.Errorf("%s is connected to the arbitrator at %s: it is not lost; "+
			"start this host, and run tnode status (if the other host has just lost power, try again in half a minute)", other, a.addr)
	case peer.OtherContinued:
		return fmt.Errorf("%w: tnode recover allowed %s to continue alone on %s, according to the arbitrator at %s",
			ErrSuperseded, other, time.Unix(int64(s.At), 0).UTC().Format(time.RFC3339), a.addr)
	case peer.LeftBehind:
		return fmt.Errorf("%w: the arbitrator at %s no longer has the vote in group %d that this host's WAL lists, "+
			"so the membership may have changed, unless tarbitrator forget removed this cluster",
			ErrSuperseded, a.addr, m.Group)
	}
	return fmt.Errorf("the arbitrator at %s sent an unknown response (%d): upgrade this program", a.addr, s.Permission)
}
