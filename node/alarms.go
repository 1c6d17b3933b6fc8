package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/compare"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// This file raises and clears alarms. A finding is a problem seen in one check, and an alarm is a
// finding that has lasted long enough. The alarmMonitor checks in its own goroutine, and publishes
// the active alarms through an atomic pointer. The methods of Node gather the findings of all
// components. notifier.go sends the alerts.

// alarmInterval is the interval between alarm checks.
const alarmInterval = time.Second

// alarmMonitor polls for findings, logs each alarm when it is raised or cleared, and publishes the
// active alarms. The check function supplies the findings; alarm.Board decides how long a finding
// must last to become an alarm.
type alarmMonitor struct {
	check        func() ([]alarm.Finding, status.Overview)
	electionTime time.Duration // the longest expected duration of an election
	log          *slog.Logger
	state        atomic.Pointer[status.AlarmState]
}

// Alarms returns the active alarms, most urgent first.
func (a *alarmMonitor) Alarms() []alarm.Alarm { return a.current().Alarms }

func (a *alarmMonitor) current() status.AlarmState {
	if o := a.state.Load(); o != nil {
		return *o
	}
	return status.AlarmState{}
}

// run checks for alarms every alarmInterval until ctx ends.
func (a *alarmMonitor) run(ctx context.Context) error {
	board := alarm.Board{MaxElectionTime: a.electionTime}
	var catchUp status.CatchUp
	for range loop.NowAndEvery(ctx, alarmInterval) {
		now := time.Now()
		found, overview := a.check()
		mode := overview.WorstMode()
		for _, c := range board.Step(now, found) {
			a.logChange(now, c)
		}
		next := &status.AlarmState{Alarms: board.Raised(), Mode: mode, Since: now, Trend: catchUp.Step(now, overview)}
		if prev := a.state.Load(); prev != nil && prev.Mode == mode {
			next.Since = prev.Since
		}
		a.state.Store(next)
	}
	return nil
}

// logChange logs that an alarm was raised or cleared.
func (a *alarmMonitor) logChange(now time.Time, c alarm.Change) {
	if !c.Raised {
		a.log.Info("alarm cleared", "code", c.Code, "object", c.Object, "duration", now.Sub(c.Since).Round(time.Second))
		return
	}
	log := a.log.Info
	switch c.Level {
	case alarm.Critical:
		log = a.log.Error
	case alarm.Warning:
		log = a.log.Warn
	}
	log("alarm raised", "code", c.Code, "object", c.Object, "description", c.Description, "action", c.Action)
}

// collect writes the alarms as metrics.
func (a *alarmMonitor) collect(t *api.Scrape) {
	list := a.Alarms()
	t.Gauge("tnode_alarm", "1 for each active alarm; docs/reference/alarms.md explains the codes.")
	count := map[alarm.Level]int{}
	for _, x := range list {
		count[x.Level]++
		t.Sample(1, "code", string(x.Code), "level", x.Level.String(), "object", x.Object)
	}
	t.Gauge("tnode_alarms", "Active alarms, by level.")
	for _, level := range []alarm.Level{alarm.Critical, alarm.Warning, alarm.Notice} {
		t.Sample(float64(count[level]), "level", level.String())
	}
}

// findings returns the cluster's current problems and its status as seen from this host.
// A host that was dropped, or has a stale data directory, reports only that condition.
func (n *Node) findings() ([]alarm.Finding, status.Overview) {
	switch r := n.host.Readiness(); r.State {
	case host.Stale:
		code := alarm.StaleDirectory
		if n.diverged.Load() {
			code = alarm.Diverged
		}
		return []alarm.Finding{{Code: code, Object: n.name(), Description: r.Description, Action: r.Action}}, status.Overview{}
	case host.Dropped:
		return []alarm.Finding{{Code: alarm.HostRemoved, Object: n.name(), Description: r.Description, Action: "follow the instructions in the alarm text: until then this host does not serve clients"}}, status.Overview{}
	}
	o := n.overview()
	backups := status.BackupLimits{MaxAge: n.config.BackupMaxAge, FirstWithin: n.config.FirstBackupWithin}
	return slices.Concat(o.Findings(), compare.Findings(o.View), o.BackupFindings(backups, time.Now())), o
}

// overview returns the host's Overview with its Arrivals.
func (n *Node) overview() status.Overview {
	o := n.host.Overview()
	o.Arrivals = n.senders.Arrivals()
	return o
}

// localFindings returns the problems that only this host can detect. They reach the other hosts
// in its status report.
func (n *Node) localFindings() []alarm.Finding {
	found := slices.Concat(n.spaceFindings(), n.damageFindings(), n.clockGuard.Findings(n.name()), n.notifier.findings(n.name()), n.streams.CachedStatus().Findings)
	found = append(found, quotaFindings(n.name(), n.limits, n.catalogQuota.used(), n.vnodeCount())...)
	found = append(found, n.divergedFindings()...)
	found = append(found, n.volatileFindings()...)
	found = append(found, serviceAddressFindings(n.config.ServiceAddress, n.host.View().Leases)...)
	found = append(found, n.address.findings(n.name())...)
	if late := n.lateDrops.Load(); late != nil {
		found = append(found, *late...)
	}
	if n.certificates != nil {
		found = append(found, n.certificates.Findings(n.name())...)
	}
	if n.groups.DiskHung() > 0 {
		found = append(found, alarm.Finding{
			Code: alarm.DiskHung, Object: n.name(), Description: "its disk is not responding: the WAL in " + n.config.DataDir + " cannot be synced",
			Action: "check dmesg and the underlying storage; if the disk does not recover and the other host is healthy, kill this one: the other continues to serve",
		})
	}
	if n.groups.DiskSlow() {
		found = append(found, alarm.Finding{
			Code: alarm.DiskSlow, Object: n.name(), Description: "its disk is slow: syncs in " + n.config.DataDir + " take several times as long as on another host",
			Action: "check dmesg, the health of the disk and other programs that use it; see docs/guides/disks.md#one-disk-is-slow",
		})
	}
	return found
}

// volatileFindings reports volatile storage on this host, and on the arbitrators that it is connected to.
func (n *Node) volatileFindings() (found []alarm.Finding) {
	check := func(object string, s mounts.Storage) {
		if s != mounts.Durable {
			found = append(found, alarm.Finding{
				Code: alarm.VolatileStorage, Object: object, Description: "its data directory is " + s.String(), Action: mounts.VolatileAction,
			})
		}
	}
	check(n.name(), n.storage)
	view := n.host.View()
	for _, l := range n.net.Links() {
		switch l.Remote.UUID {
		case view.Arbitrator.UUID:
			check("arbitrator", l.Storage)
		case view.Spare.UUID:
			check("spare arbitrator", l.Storage)
		}
	}
	return found
}

// name returns this host's name for use in alarms.
func (n *Node) name() string {
	if d := n.host.Dnode(); d != 0 {
		return status.DnodeName(d)
	}
	return "this host"
}
