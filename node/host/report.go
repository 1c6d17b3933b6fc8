package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/host/reportcodec"
)

// This file sends this host's status reports to the leader of the metadata group (the mnode), and
// receives them on the leader. A report describes the host and each of its replicas. The response
// brings newer metadata and the reports of the other hosts. Only reportLoop writes Host.lastReply
// and Host.lastRemoteReply. It publishes immutable values, so any goroutine may read them.

// busyInterval is the report interval while groups or members are changing, because only reports
// show a learner's progress.
const busyInterval = 200 * time.Millisecond

// reportDebounce returns how long a report is delayed after a change, so that a burst of changes
// causes only one report. Every response describes all groups, so the delay grows with their number.
// That keeps the share of CPU time for reports constant.
func reportDebounce(groups int) time.Duration {
	return max(5*time.Millisecond, time.Duration(groups)*time.Millisecond)
}

// reportLoop sends a status report to the mnode leader every interval, and promptly after a local
// replica changes.
func (h *Host) reportLoop(ctx context.Context) error {
	failing := false
	for {
		changed := h.groups.Changed()
		err := h.report(ctx)
		h.stopIfRejected(err)
		if ctx.Err() == nil && failing != (err != nil) {
			failing = err != nil
			if failing {
				h.log.Warn("sending status report to the mnode master failed", "err", err)
			} else {
				h.log.Info("mnode master accepts status reports again")
			}
		}
		if err != nil && h.noMaster(time.Now()) {
			h.fetchReports(ctx)
		}
		interval := h.cfg.Interval
		debounce := min(interval, reportDebounce(len(h.View().Groups)))
		if groupsChanging(h.View()) {
			interval = min(interval, max(busyInterval, debounce))
		}
		interval = loop.UntilTick(ctx, interval)
		due := time.Now().Add(interval)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		case <-changed:
		case <-h.wakeReport:
		}
		_ = loop.Pause(ctx, min(debounce, time.Until(due))) // the next iteration checks ctx
	}
}

// stopIfRejected handles the result of a report. A host whose reports are rejected gets no more
// updates of users and tables, so it must not serve clients.
func (h *Host) stopIfRejected(err error) {
	var coded interface{ SQLCode() uint16 }
	if errors.As(err, &coded) && coded.SQLCode() == errcode.NotAdmitted {
		h.setRetired(true)
		h.readiness.step(func(r Readiness) Readiness { return r.rejected(err.Error()) })
	}
}

// groupsChanging reports whether any group in v is being created, dropped or reconfigured.
func groupsChanging(v *meta.View) bool {
	return slices.ContainsFunc(v.Groups, func(g meta.Group) bool {
		return g.State != meta.Formed || slices.ContainsFunc(g.Members, meta.Member.Changing)
	})
}

// report sends one status report and processes the response.
func (h *Host) report(ctx context.Context) error {
	if h.View().Cluster.ID == 0 {
		return nil // the mnode is not known yet: see finishBootstrap and fetchView
	}
	ctx, cancel := context.WithTimeout(ctx, h.cfg.Interval)
	defer cancel()
	r := h.Report()
	sentAt := time.Now()
	if m, err := h.requireMnode(); err == nil { // on any error, Forward finds the leader
		if answer, err := m.Report(r); err == nil {
			h.handleReportReply(answer, sentAt)
			return nil
		}
	}
	answer, err := h.sendReport(ctx, r)
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	h.handleReportReply(answer, sentAt)
	return nil
}

// sendReport sends r to the mnode leader, and returns the response.
func (h *Host) sendReport(ctx context.Context, r plan.Report) (mnode.ReportResponse, error) {
	body, err := reportcodec.EncodeReport(reportcodec.Binary, r)
	if err != nil {
		return mnode.ReportResponse{}, err
	}
	reply, err := h.Forward(ctx, id.Mnode, methodReport, body)
	if err != nil {
		return mnode.ReportResponse{}, err
	}
	return reportcodec.DecodeResponse(reply)
}

// fetchReports asks the connected hosts for their reports while no mnode leader relays them.
// Otherwise the status would keep showing the leaders from before the outage.
func (h *Host) fetchReports(ctx context.Context) {
	var reports []plan.ReceivedReport
	for _, d := range h.View().CurrentDnodes() {
		if d.UUID == h.Self() || !h.linkStates().Connected(d.UUID) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, h.cfg.Interval/2)
		body, err := h.Ask(ctx, d.UUID, id.Mnode, methodOwnReport, nil)
		cancel()
		if err != nil {
			continue // the next round asks again
		}
		if r, err := decodeReport(d.UUID, body); err == nil {
			reports = append(reports, plan.ReceivedReport{Report: r, At: time.Now()})
		}
	}
	h.fetchedReports.Store(&reports)
}

func (h *Host) serveOwnReport(context.Context, id.UUID, id.Group, []byte) ([]byte, error) {
	return reportcodec.EncodeReport(reportcodec.JSON, h.Report().ForDisplay())
}

// handleReportReply processes the mnode leader's response to a report that was sent at the given time.
func (h *Host) handleReportReply(a mnode.ReportResponse, at time.Time) {
	if err := h.adoptEncoded(a.View); err != nil {
		h.log.Error("adopting the view from the mnode master failed", "err", err)
	}
	a.View = nil
	if was := h.lastReply.Load(); a.Reason != "" && (was == nil || was.response.Reason != a.Reason) {
		h.log.Error("mnode master reports this host as not ready", "reason", a.Reason)
	}
	for i := range a.Tasks {
		a.Tasks[i].Since = at.Add(-a.Tasks[i].Age)
	}
	h.lastReply.Store(&reportReply{response: a, at: at})
	h.setRetired(h.successor.Load() != nil)
	h.readiness.step(func(r Readiness) Readiness { return r.reported(a.Unready) })
	if a.Master != h.Self() {
		h.lastRemoteReply.Store(h.lastReply.Load())
	}
	if m := h.localMnode(); m != nil && a.Master != h.Self() {
		m.SeedReports(a.Others, a.Tasks, at)
	}
}

// Report returns this host's current status report.
func (h *Host) Report() plan.Report {
	self := h.record.Identity()
	r := plan.Report{
		Dnode: self.Dnode, UUID: self.UUID, EndPoint: h.cfg.EndPoint, Boot: h.record.Lineage().Boot,
		Version: h.cfg.Version, Level: level.Newest, Cores: h.cfg.Cores, Settings: h.cfg.Settings().Shared, Secret: self.SecretNumber,
		History: plan.UnrecordedHistory(h.View(), self.Dnode, h.groups.History()),
		Done:    id.Index(h.reconciledIndex.Load()), Seen: h.View().Index,
		Balance: h.cfg.Balance.On, URL: h.cfg.URL, Labels: h.cfg.Labels, Health: h.groups.Health(),
	}
	if h.View().History.Number < h.record.History().Number {
		r.Seen, r.Done = 0, 0 // these indexes may be in a part of the log that a recovery has lost
	}

	if h.cfg.FillReport != nil {
		h.cfg.FillReport(&r)
	}
	r.Health.Unfit = cmp.Or(h.unfit(r.Findings), r.Health.Unfit)
	if closed := h.closedPorts.Load(); closed != nil {
		r.Health.ClosedPorts = *closed
	}
	if h.leadingMnode() != nil {
		r.UnwritableFor = 0 // no host can replace it, and its proposals fail with the cause
	}
	if since := h.failingSince.Load(); since != nil {
		r.UnwritableFor = max(r.UnwritableFor, time.Since(*since))
	}

	if arb := h.View().Arbitrator.UUID; h.linkStates().Connected(arb) {
		r.Arbitrator, r.ArbitratorSecret = arb, h.secretOf(arb)
	}
	if spare := h.View().Spare.UUID; h.linkStates().Connected(spare) {
		r.Spare, r.SpareSecret = spare, h.secretOf(spare)
	}

	replicas := h.replicas.list()
	r.Groups = slices.Grow(r.Groups, len(replicas))
	for _, x := range replicas {
		if x.Phase == record.PhaseCreating {
			continue // not reported until it is sure to survive a restart
		}

		status, _ := h.groups.Status(x.Group)
		group := plan.GroupReport{Status: status, Epoch: x.Epoch, Fault: x.fault, Shipped: h.splitProgress(x.Group)}
		group.Group, group.Self = x.Group, x.Replica // the status is zero if the replica is not running
		if group.Faulty != nil && group.Fault == "" {
			group.Fault = group.Faulty.Error()
		}
		if obstacle := h.replacementObstacle(x); obstacle != nil && group.Fault != "" {
			group.Fault += "; it is not replaced: " + obstacle.Error()
		}
		if failed, ok := errors.AsType[*consensus.ApplyError](group.Faulty); ok {
			group.FailedEntry = failed.Index
		}

		if x.state == stateRunning && x.open.shard != nil {
			tables, _ := x.open.shard.Counts()
			group.Tables = int64(tables)
			group.Usage = (*h.meters.Load())[x.Group].usage()
		}
		r.Groups = append(r.Groups, group)
	}
	return r
}

func decodeReport(from id.UUID, body []byte) (plan.Report, error) {
	r, err := reportcodec.DecodeReport(body)
	if err != nil {
		return r, fmt.Errorf("read report: %w", err)
	}
	if r.UUID != from {
		return r, errors.New("read report: UUID does not match the sender")
	}
	return r, nil
}

func (h *Host) serveReport(_ context.Context, from id.UUID, _ id.Group, body []byte) ([]byte, error) {
	r, err := decodeReport(from, body)
	if err != nil {
		return nil, err
	}
	m, err := h.requireMnode()
	if err != nil {
		return nil, err
	}
	answer, err := m.Report(r)
	if err != nil {
		return nil, err
	}
	if h.cfg.Notified != nil {
		answer.Notified = h.cfg.Notified()
	}
	return reportcodec.EncodeResponse(answer)
}

// SetSplitProgress sets the split progress of vgroup g for status reports. A change of round is
// reported at once, because clients may be waiting for it.
func (h *Host) SetSplitProgress(g id.Group, s plan.SplitProgress) {
	was := h.splitProgress(g)
	if s == (plan.SplitProgress{}) {
		h.splits.Delete(g)
	} else {
		h.splits.Store(g, s)
	}
	if s.Round != was.Round {
		h.wakeReport.Wake()
	}
}

func (h *Host) splitProgress(g id.Group) plan.SplitProgress {
	noted, _ := h.splits.Load(g)
	s, _ := noted.(plan.SplitProgress)
	return s
}

// ReportSoon triggers a status report before the next interval. It does not block.
func (h *Host) ReportSoon() { h.wakeReport.Wake() }

// reportReply is a response of the mnode leader to a status report, with the time of the request.
type reportReply struct {
	response mnode.ReportResponse
	at       time.Time
}

// secretOf returns the number of the secret with which peer u authenticated.
func (h *Host) secretOf(u id.UUID) uint32 {
	for _, l := range h.net.Links() {
		if l.Remote.UUID == u {
			return l.Secret
		}
	}
	return 0
}
