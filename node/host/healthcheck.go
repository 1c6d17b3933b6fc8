package host

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file does the I/O of tnode safe, which checks whether a machine can be switched off without
// making a group unavailable. Host.Safe collects fresh metadata and a health report from every data
// host, and status.CheckSafety evaluates them. The check keeps no state, and does not drain or
// reserve the machine.

// safetyCallTimeout is the timeout of each call to another host: its health check plus network time.
const safetyCallTimeout = core.HealthCheckTimeout + time.Second

// Safe checks whether a machine, or a site if one is named, can be switched off now. A positive
// verdict relies only on information gathered during the call. The only errors are those of
// status.FindTarget.
//
// Every round of checks must pass, because a fault during one round can go unseen in it. The
// verdict's Stall, the pause of writes that the shutdown may cause, is the longest of all rounds.
func (h *Host) Safe(ctx context.Context, machine, site string) (status.Verdict, error) {
	v, viewConfirmed := h.refreshView(ctx)
	target, err := status.FindTarget(v, machine, site)
	if err != nil {
		return status.Verdict{}, err
	}

	var verdict status.Verdict
	for range core.SafeRounds {
		reports := h.checkHealth(ctx, v)
		if viewConfirmed { // refresh afterwards, as another operator may have drained a machine meanwhile
			v, viewConfirmed = h.refreshView(ctx)
		}

		longestStall := verdict.Stall
		verdict = status.CheckSafety(v, viewConfirmed, reports, target, slowCallThreshold+maxForwardBackoff)
		if len(verdict.Reasons) > 0 {
			break
		}
		verdict.Stall = max(verdict.Stall, longestStall)
	}
	return verdict, nil
}

// refreshView refreshes and returns the View, and reports whether the mnode leader has confirmed it.
func (h *Host) refreshView(ctx context.Context) (*meta.View, bool) {
	ctx, cancel := context.WithTimeout(ctx, safetyCallTimeout)
	defer cancel()
	_, err := h.Refresh(ctx)
	return h.View(), err == nil
}

// checkHealth runs a health check on all data hosts in parallel. Hosts that fail are omitted.
func (h *Host) checkHealth(ctx context.Context, v *meta.View) core.HealthReports {
	ctx, cancel := context.WithTimeout(ctx, safetyCallTimeout)
	defer cancel()
	reports := core.HealthReports{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, d := range v.CurrentDnodes() {
		calls.Go(func() {
			if report, err := methodHealthCheck.Ask(ctx, h.try, d.UUID, 0, rpc.None{}); err == nil {
				mu.Lock()
				defer mu.Unlock()
				reports[d.UUID] = report
			}
		})
	}
	calls.Wait()
	return reports
}

// serveHealthCheck runs the groups' health check, and adds what only this host knows.
func (h *Host) serveHealthCheck(ctx context.Context, _ id.Group, _ rpc.None) (core.HealthReport, error) {
	var closed map[id.UUID]string
	var ports sync.WaitGroup
	ports.Go(func() { closed = closedPorts(ctx, h.clientURLs()) })
	report, err := h.groups.CheckHealth(ctx)
	ports.Wait()
	if err != nil {
		return core.HealthReport{}, err
	}
	own := h.Report().Health
	own.Unfit = cmp.Or(own.Unfit, report.Unfit)
	own.Links = report.Links
	own.ClosedPorts = closed
	report.HostHealth = own
	return report, nil
}

// unfit returns the part of core.HostHealth.Unfit that the groups do not know.
func (h *Host) unfit(findings []alarm.Finding) string {
	// A refused host serves as soon as it leads the mnode.
	if state := h.Readiness().State; state != Serving && state != Refused {
		return "is not serving (" + state.String() + ")"
	}
	if i := slices.IndexFunc(findings, alarm.CannotTakeOver.In); i >= 0 {
		return "reports " + string(findings[i].Code)
	}
	return ""
}
