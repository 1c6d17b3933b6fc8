package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// tnode recover lets a cluster continue without its permanently lost hosts. The operator runs it on
// one surviving host, the StoppedHost. This file finds the other survivors, and plans their recovery.
// It runs in the goroutine that owns the StoppedHost. participant.go is the other side of its calls.
//
// Each group continues from the surviving replica with the most up-to-date log, by Raft's election
// rule. That log has every committed entry that any survivor has.
//
// Invariant: a plan is made only from logs that can no longer change, because every survivor has
// saved the decision to recover (stepDecide).

// A survivor is a host that continues, with its latest inventory: the replicas in its data
// directory, and where their logs end.
type survivor struct {
	meta.Dnode
	inventory
}

// callTimeout limits one step on another survivor, which may have to stop and reopen its WAL.
const callTimeout = 30 * time.Second

// Survivors returns the hosts that continue, this one first.
func (h *StoppedHost) Survivors() (list []id.Host) {
	for _, s := range h.survivors {
		list = append(list, s.ID)
	}
	return list
}

// LostPrimarySite returns the primary site that the recovery clears, or "".
func (h *StoppedHost) LostPrimarySite() string {
	return command.Recover{Survivors: h.Survivors()}.LostPrimarySite(h.view)
}

// others returns the survivors without this host.
func (h *StoppedHost) others() []survivor { return h.survivors[1:] }

func (h *StoppedHost) survives(u id.UUID) bool {
	return slices.ContainsFunc(h.survivors, func(s survivor) bool { return s.UUID == u })
}

// findSurvivors adds the reachable hosts to h.survivors, except those that an interrupted run has
// abandoned. A silent host of a surviving site may only be stopped, so it is an error unless the
// operator has listed it in declaredLost.
func (h *StoppedHost) findSurvivors(ctx context.Context, declaredLost []id.Host) error {
	earlier, interrupted := h.record.PendingRecovery()
	var missing []meta.Dnode
	for _, d := range h.Lost() { // every host that is not yet a survivor
		switch {
		case d.UUID.IsZero(), slices.Contains(earlier.Abandoned, d.UUID):
		case h.isReachable(ctx, d):
			h.survivors = append(h.survivors, survivor{Dnode: d})
		case !slices.Contains(declaredLost, d.ID):
			missing = append(missing, d)
		}
	}
	if others := h.others(); len(others) > 0 && len(h.Lost()) == 0 {
		return fmt.Errorf("dnode %d is reachable at %s: it is not lost; start this host, and run tnode status. "+
			"Only if it runs without its data, stop it and repeat this command", others[0].ID, others[0].EndPoint)
	}
	for _, d := range missing {
		sameSite := func(s survivor) bool { return s.Labels.Site == d.Labels.Site }
		siteSurvives := len(h.view.Sites()) > 1 && slices.ContainsFunc(h.survivors, sameSite)
		if interrupted || siteSurvives {
			return fmt.Errorf("dnode %d does not respond at %s, but is expected to survive: start tnode there; "+
				"only if it is permanently lost, add --dnode-is-lost %[1]d", d.ID, d.EndPoint)
		}
	}
	return nil
}

// callOthers performs one step on every other survivor, and stores the inventories that they return.
func (h *StoppedHost) callOthers(ctx context.Context, r request) error {
	body, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode recovery request: %w", err)
	}
	for i, s := range h.others() {
		if h.others()[i].inventory, err = h.call(ctx, s.UUID, body); err != nil {
			return fmt.Errorf("dnode %d at %s did not complete the step %q: %w%s; check its log, and run tnode recover again",
				s.ID, s.EndPoint, r.Step, err, h.linkError(s.UUID))
		}
	}
	return h.checkSurvivors()
}

// call repeats a request until it succeeds, for at most callTimeout.
func (h *StoppedHost) call(ctx context.Context, to id.UUID, body []byte) (result inventory, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for {
		reply, err := h.net.Call(ctx, to, Method, body)
		if err == nil {
			err = json.Unmarshal(reply, &result)
			return result, err
		}
		if loop.Pause(ctx, retryInterval) != nil {
			return result, err
		}
	}
}

// checkSurvivors returns an error if the recovery must be run on another host.
func (h *StoppedHost) checkSurvivors() error {
	for _, s := range h.others() {
		if slices.ContainsFunc(s.Abandoned, h.survives) {
			return fmt.Errorf("dnode %d has abandoned a host that is reachable again: start tnode here; "+
				"if the cluster still does not serve, stop tnode at %s and run tnode recover there", s.ID, s.EndPoint)
		}
		own, _ := h.groupState(id.Mnode)
		if compareLogs(s.Replicas[id.Mnode], replica{RecoveryState: own}) > 0 {
			return fmt.Errorf("dnode %d has newer metadata: start tnode here; "+
				"if the cluster still does not serve, stop tnode at %s and run tnode recover there", s.ID, s.EndPoint)
		}
	}
	return nil
}

// compareLogs returns a positive number if the log of a is more up to date than that of b.
func compareLogs(a, b replica) int {
	return cmp.Or(cmp.Compare(a.Last.Term, b.Last.Term), cmp.Compare(a.Last.Index, b.Last.Index))
}

// newestReplica returns the replica from which g continues, and its host. Among equal logs, the metadata
// stays on this host, and a vgroup prefers a voter. A group that is not formed holds no data.
func (h *StoppedHost) newestReplica(g meta.Group) (best replica, on meta.Dnode, found bool) {
	for _, s := range h.survivors {
		r, has := s.Replicas[g.ID]
		otherEpoch := g.ID != id.Mnode && r.Epoch != g.Epoch
		if !has || g.State != meta.Formed || otherEpoch {
			continue
		}
		order := compareLogs(r, best)
		winsTie := order == 0 && g.ID != id.Mnode && !votes(g, on.UUID)
		if !found || order > 0 || winsTie {
			best, on, found = r, s.Dnode, true
		}
	}
	return best, on, found
}

// votes reports whether directory u holds a data voter of g.
func votes(g meta.Group, u id.UUID) bool {
	m, ok := g.MemberByUUID(u)
	return ok && !m.Joining && !m.Leaving
}

// decide saves the decision on every survivor, and then makes the plan. It returns the plan of an
// interrupted run on this host instead, unless another host has been lost since.
func (h *StoppedHost) decide(ctx context.Context, now time.Time) (record.Recovery, error) {
	plan := record.Recovery{At: now.UTC(), On: h.config.EndPoint(), Self: h.survivors[0].ID, Survivors: h.Survivors()}
	for _, d := range h.Lost() {
		if !d.UUID.IsZero() {
			plan.Abandoned = append(plan.Abandoned, d.UUID)
		}
	}
	if earlier, _ := h.record.PendingRecovery(); earlier.PlannedHere() && slices.Equal(earlier.Survivors, plan.Survivors) {
		return earlier, nil
	}
	if err := h.record.BeginRecovery(plan); err != nil {
		return plan, err
	}
	if err := h.callOthers(ctx, request{Step: stepDecide, Plan: plan}); err != nil {
		return plan, err
	}
	plan.History = h.view.NextHistory()
	for _, s := range h.survivors { // it may have executed a plan that the metadata never recorded
		plan.History.Number = max(plan.History.Number, s.History.Number+1)
	}
	for _, g := range h.view.Groups {
		if r, on, found := h.newestReplica(g); found {
			plan.Replicas = append(plan.Replicas, command.Renumber(g, on, r.Replica))
		}
	}
	return plan, h.record.BeginRecovery(plan) // save it again, now with the chosen replicas
}
