package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// busyInterval is the report interval while groups or members are changing, because only reports
// show a learner's progress.
const busyInterval = 200 * time.Millisecond

// reportDebounce is how long a report is delayed after a change, so that a burst of changes, such as the
// creation of many groups, causes only one report.
const reportDebounce = 5 * time.Millisecond

// reportLoop sends a status report to the mnode leader every interval, and promptly after a local
// replica changes.
func (h *Host) reportLoop(ctx context.Context) error {
	failing := false
	for {
		changed := h.groups.Changed()
		err := h.report(ctx)
		h.noteRemoval(err)
		if ctx.Err() == nil && failing != (err != nil) {
			failing = err != nil
			if failing {
				h.log.Warn("sending status report to the mnode master failed", "err", err)
			} else {
				h.log.Info("mnode master accepts status reports again")
			}
		}
		interval := h.cfg.Interval
		if unfinished(h.View()) {
			interval = min(interval, busyInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		case <-changed:
			_ = loop.Pause(ctx, reportDebounce) // the next iteration checks ctx
		case <-h.wakeReport:
			_ = loop.Pause(ctx, reportDebounce)
		}
	}
}

// noteRemoval updates the readiness from the result of a report. A host whose reports are
// rejected gets no more updates of users and tables, so it must not serve clients.
func (h *Host) noteRemoval(err error) {
	var coded interface{ SQLCode() uint16 }
	switch {
	case err == nil:
		h.readiness.step(func(r Readiness) Readiness { return r.reported("") })
	case errors.As(err, &coded) && coded.SQLCode() == mnode.CodeRefused:
		h.readiness.step(func(r Readiness) Readiness { return r.reported(err.Error()) })
	}
}

// unfinished reports whether any group in v is being created, dropped or reconfigured.
func unfinished(v *mnode.View) bool {
	return slices.ContainsFunc(v.Groups, func(g mnode.Group) bool {
		return g.State != mnode.Formed || slices.ContainsFunc(g.Members, func(m mnode.Member) bool { return m.Joining || m.Leaving })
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
	asked := time.Now()
	var answer mnode.ReportResponse
	if m, err := h.master(); err == nil {
		if answer, err = m.Report(r); err == nil {
			h.handleReportReply(answer, asked)
			return nil
		}
	}
	body, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	reply, err := h.Forward(ctx, id.Mnode, methodReport, body)
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	if err := json.Unmarshal(reply, &answer); err != nil {
		return fmt.Errorf("report: %w", err)
	}
	h.handleReportReply(answer, asked)
	return nil
}

// handleReportReply processes the mnode leader's response to a report that was sent at the given time.
func (h *Host) handleReportReply(a mnode.ReportResponse, at time.Time) {
	if err := h.adoptEncoded(a.View); err != nil {
		h.log.Error("decoding the view from the mnode master failed", "err", err)
	}
	a.View = nil
	if was := h.told.Load(); a.Reason != "" && (was == nil || was.answer.Reason != a.Reason) {
		h.log.Error("mnode master reports this host as not ready", "reason", a.Reason)
	}
	for i := range a.Tasks {
		a.Tasks[i].Since = at.Add(-a.Tasks[i].For)
	}
	h.told.Store(&reportReply{answer: a, at: at})
	if a.Master != h.Self() {
		h.toldByOther.Store(h.told.Load())
	}
	if m := h.metadata(); m != nil && a.Master != h.Self() {
		m.SeedReports(a.Others, a.Tasks, at)
	}
}

// Report returns this host's current status report.
func (h *Host) Report() mnode.Report {
	self := h.record.Identity()
	r := mnode.Report{
		Dnode: self.Dnode, UUID: self.UUID, EndPoint: h.cfg.EndPoint, Boot: h.record.Lineage().Boot,
		Version: h.cfg.Version, Level: level.Newest, Cores: h.cfg.Cores, Settings: h.cfg.Settings, Secret: self.Number,
		History: h.View().UnrecordedHistory(self.Dnode, h.groups.History()), Done: id.Index(h.done.Load()), Seen: h.View().Index, Clock: time.Now(),
		Balance: h.cfg.Balance.On, URL: h.cfg.URL,
	}
	if h.cfg.FillReport != nil {
		h.cfg.FillReport(&r)
	}
	if arb := h.View().Arbitrator.UUID; h.linked().to(arb) {
		r.Arbitrator, r.ArbitratorSecret = arb, h.secretOf(arb)
	}
	statuses := map[id.Group]consensus.Status{}
	for _, s := range h.groups.Statuses() {
		statuses[s.Group] = s
	}
	for _, x := range h.replicas.list() {
		if x.Phase == phaseCreating {
			continue // not reported until it is sure to survive a restart
		}
		line := mnode.GroupReport{Status: statuses[x.Group], Epoch: x.Epoch, Fault: x.fault, Shipped: h.shippedOf(x.Group)}
		line.Group, line.Self = x.Group, x.Replica // the status is zero if the replica is not running
		if line.Faulty != nil {
			line.Fault = line.Faulty.Error()
		}
		if failed, ok := errors.AsType[*consensus.ApplyError](line.Faulty); ok {
			line.FailedEntry = failed.Index
		}
		if x.state == stateRunning && x.open.shard != nil {
			tables, _ := x.open.shard.Counts()
			line.Tables = int64(tables)
			line.Usage = (*h.meters.Load())[x.Group].usage()
		}
		r.Groups = append(r.Groups, line)
	}
	return r
}

// master returns the local mnode replica, or a *consensus.NotLeaderError if there is none.
func (h *Host) master() (*metadata, error) {
	if m := h.metadata(); m != nil {
		return m, nil
	}
	return nil, &consensus.NotLeaderError{Group: id.Mnode}
}

func (h *Host) serveReport(_ context.Context, from id.UUID, _ id.Group, body []byte) ([]byte, error) {
	var r mnode.Report
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("read report: %w", err)
	}
	if r.UUID != from {
		return nil, errors.New("read report: UUID does not match the sender")
	}
	m, err := h.master()
	if err != nil {
		return nil, err
	}
	answer, err := m.Report(r)
	if err != nil {
		return nil, err
	}
	if h.cfg.Told != nil {
		answer.Told = h.cfg.Told()
	}
	return json.Marshal(answer)
}

// meter is a moving average of one replica's write rate. It is an immutable value.
//
// Invariant: entries that are applied while catching up are not counted, as they were written earlier.
type meter struct {
	last reading
	// Both sums decay at the same rate, so their ratio is unbiased from the first reading.
	bytes, seconds float64
	watched        time.Duration
}

// reading is one sample of a replica's size.
type reading struct {
	at              time.Time
	stored, applied uint64 // as Shard.Size
	upToDate        bool
}

// read returns m updated with r. The average is exponentially weighted, with the same mean sample
// age as a simple average over window.
func (m meter) read(r reading, window time.Duration) meter {
	if span := r.at.Sub(m.last.at); m.last.upToDate && r.upToDate && r.applied >= m.last.applied && span > 0 {
		kept := math.Exp(-2 * span.Seconds() / window.Seconds())
		m.bytes = kept*m.bytes + float64(r.applied-m.last.applied)
		m.seconds = kept*m.seconds + span.Seconds()
		m.watched += span
	}
	m.last = r
	return m
}

func (m meter) usage() mnode.Usage {
	u := mnode.Usage{Bytes: m.last.stored, Watched: m.watched}
	if m.seconds > 0 {
		u.WrittenPerSecond = uint64(math.Round(m.bytes / m.seconds))
	}
	return u
}

// measure samples every replica once per interval. Reports use the latest samples, because
// sampling a store may block on the disk and a report must not.
func (h *Host) measure(ctx context.Context) error {
	for {
		was, meters := *h.meters.Load(), map[id.Group]meter{}
		for g, s := range h.Shards() {
			r := reading{at: time.Now(), upToDate: h.UpToDate(g)}
			r.stored, r.applied = s.Size()
			meters[g] = was[g].read(r, h.cfg.Balance.Window())
		}
		h.meters.Store(&meters)
		if loop.Pause(ctx, h.cfg.Interval) != nil {
			return nil
		}
	}
}

// NoteShipped sets the split progress of vgroup g for status reports. A change of round is
// reported at once, because clients may be waiting for it.
func (h *Host) NoteShipped(g id.Group, s mnode.Shipped) {
	was := h.shippedOf(g)
	if s == (mnode.Shipped{}) {
		h.shipped.Delete(g)
	} else {
		h.shipped.Store(g, s)
	}
	if s.Round != was.Round {
		h.wakeReport.Ring()
	}
}

func (h *Host) shippedOf(g id.Group) mnode.Shipped {
	noted, _ := h.shipped.Load(g)
	s, _ := noted.(mnode.Shipped)
	return s
}

// Others returns the other data hosts that this host is connected to.
func (h *Host) Others() (list []id.UUID) {
	links := h.linked()
	for _, d := range h.View().Live() {
		if d.UUID != h.Self() && links.to(d.UUID) {
			list = append(list, d.UUID)
		}
	}
	return list
}

// URLs returns the client URL of each data host. It is empty for a host without a report.
func (h *Host) URLs() map[id.Host]string {
	urls := map[id.Host]string{}
	reports := h.reported(time.Now())
	for _, d := range h.View().Live() {
		urls[d.ID] = reports[d.ID].report.URL
	}
	urls[h.Dnode()] = h.cfg.URL
	return urls
}

// Quotas returns the last reported limits of each host, however old the report is.
func (h *Host) Quotas() map[id.Host]mnode.Quota {
	quotas := map[id.Host]mnode.Quota{}
	for n, k := range h.reported(time.Now()) {
		quotas[n] = k.report.Quota
	}
	return quotas
}
