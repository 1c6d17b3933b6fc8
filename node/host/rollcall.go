package host

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
)

const (
	methodRollCall = "host.rollcall" // nothing -> core.Roll, to any host
	// safeWait bounds each wait for another host: its roll call, and the way there.
	safeWait = core.RollCallWithin + time.Second
)

// Safe says whether a machine may be switched off now. Nothing that this host has heard
// before the question counts for a yes. The only error is a name that fits no machine.
func (h *Host) Safe(ctx context.Context, name string) (Verdict, error) {
	v, current := h.newest(ctx)
	machine, err := findMachine(v, name)
	if err != nil {
		return Verdict{}, err
	}
	var verdict Verdict
	for range core.SafeRounds {
		rolls := h.callRolls(ctx, v)
		if current { // last, for another operator may have drained a machine meanwhile
			v, current = h.newest(ctx)
		}
		before := verdict.Stall
		if verdict = judge(v, current, rolls, machine); len(verdict.Reasons) > 0 {
			break
		}
		verdict.Stall = max(verdict.Stall, before)
	}
	return verdict, nil
}

// newest returns the View, and whether the mnode master has confirmed it.
func (h *Host) newest(ctx context.Context) (*mnode.View, bool) {
	ctx, cancel := context.WithTimeout(ctx, safeWait)
	defer cancel()
	_, err := h.Refresh(ctx)
	return h.View(), err == nil
}

// callRolls has all data hosts call the roll at once. Whoever fails to is left out.
func (h *Host) callRolls(ctx context.Context, v *mnode.View) core.Rolls {
	ctx, cancel := context.WithTimeout(ctx, safeWait)
	defer cancel()
	rolls := core.Rolls{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, d := range v.Live() {
		calls.Go(func() {
			var roll core.Roll
			if reply, err := h.try(ctx, d.UUID, 0, methodRollCall, nil); err == nil && json.Unmarshal(reply, &roll) == nil {
				mu.Lock()
				defer mu.Unlock()
				rolls[d.UUID] = roll
			}
		})
	}
	calls.Wait()
	return rolls
}

// serveRollCall adds to the roll what the groups can't know of this host.
func (h *Host) serveRollCall(ctx context.Context, _ id.UUID, _ id.Group, _ []byte) ([]byte, error) {
	roll, err := h.groups.RollCall(ctx)
	if err != nil {
		return nil, err
	}
	damaged := func(f alarm.Finding) bool { return f.Code == alarm.DiskDamaged }
	switch state := h.Readiness().State; {
	case state != Serving:
		roll.Unfit = "does not serve (" + state.String() + ")"
	case slices.ContainsFunc(h.Report().Findings, damaged):
		roll.Unfit = "has a damaged disk"
	}
	return json.Marshal(roll)
}
