package notify

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

const (
	// takeoverDelay is how long a host must be responsible for the cluster's alerts before it sends
	// them. Until then its information is incomplete, and the previous leader may still be sending.
	takeoverDelay = 5 * time.Second
	// probeInterval is the interval between checks of a server. Mail servers limit the rate of logins.
	probeInterval = 5 * time.Minute
	// minProbeBackoff is the delay after the first failed check. It grows to probeInterval.
	minProbeBackoff   = 10 * time.Second
	heartbeatInterval = time.Minute
	// toleratedFailures is how many probes or heartbeats in a row may fail without an alarm, so that
	// a brief outage of the uplink sends no alert.
	toleratedFailures = 3
)

// A courier sends the alerts for one target, and checks the path to it.
//
//	   ┌──── probes fail ────▶ unreachable ── probe or delivery succeeds ──┐
//	working ◀──────────────────────────────────────────────────────────────┤
//	   └─── delivery fails ──▶ undelivered ─────── delivery succeeds ──────┘
//
// A probe cannot prove that a server accepts messages, so it does not end the state undelivered.
// Neither does a restart: an empty marker file records that state.
type courier struct {
	n      *Notifier
	target Target
	log    *slog.Logger
	stop   func() // owned by Notifier.Run

	notified atomic.Pointer[[]alarm.Notified] // snapshot of clusterLedger; nil unless the target gets those alerts

	mu          sync.Mutex
	unreachable error
	undelivered error

	// ---- owned by run ----
	clusterLedger    alarm.Ledger // alerts that one host sends for the cluster
	localLedger      alarm.Ledger // alerts that every host sends
	responsibleSince time.Time    // zero unless this host sends the alerts of clusterLedger
	adoptedAt        time.Time    // older lists of other leaders are not copied into clusterLedger
	nextCheck        time.Time
	backoff          time.Duration // zero unless the last check failed
	failedProbes     int           // in a row
	values           valueQueue

	marked bool // the marker file exists; owned by keepMarker while that runs
}

func newCourier(n *Notifier, t Target) *courier {
	c := &courier{n: n, target: t, log: n.Log.With("target", t.Name()), adoptedAt: time.Now()}
	c.clusterLedger.MaxElectionTime = n.ElectionTime
	c.localLedger.MaxElectionTime = n.ElectionTime
	if _, err := os.Stat(c.markerPath()); err == nil {
		c.marked = true
		c.undelivered = errors.New("the last delivery before the restart failed")
	}
	return c
}

func (c *courier) run(ctx context.Context) {
	// The marker has its own goroutine, so that a hung disk does not block the alert about that disk.
	defer loop.Go(ctx, c.keepMarker)()
	for range loop.NowAndEvery(ctx, pollInterval) {
		if c.target.Heartbeat {
			c.beat(ctx)
			continue
		}
		for c.sendPending(ctx) && ctx.Err() == nil { // sending can be slow, so check again at once
		}
		c.checkPath(ctx)
	}
}

// beat calls the heartbeat URL if that is due.
func (c *courier) beat(ctx context.Context) {
	if time.Now().Before(c.nextCheck) || !c.n.Serving() {
		return
	}
	c.nextCheck = time.Now().Add(heartbeatInterval)
	_, err := c.target.send(ctx, message{})
	c.recordProbe(ctx, err) // a missed call loses no alert
	if err == nil {
		c.recordDelivery("", nil)
	}
}

// sendPending sends the most urgent pending alert of each ledger, and reports whether there was one.
// The leader is responsible for the cluster's alerts. While it cannot send, the other hosts are too.
func (c *courier) sendPending(ctx context.Context) (attempted bool) {
	duty, active := c.n.Duty(), c.n.Alarms()
	leads := duty.Leads()
	standsIn := !leads && hasAlarm(active, duty.Leader, alarm.AlertFails)
	if duty.Notified != nil && duty.NotifiedAt.After(c.adoptedAt) { // even if that leader has just died
		c.adoptedAt = duty.NotifiedAt
		if !standsIn {
			c.clusterLedger.Adopt(duty.Notified)
		}
	}
	switch {
	case !leads && !standsIn:
		c.responsibleSince = time.Time{}
	case c.responsibleSince.IsZero():
		c.responsibleSince = time.Now()
	case time.Since(c.responsibleSince) >= takeoverDelay:
		raised := slices.DeleteFunc(slices.Clone(active), duty.isPathFailure)
		attempted = c.target.GetsAlerts() && c.sendNext(ctx, &c.clusterLedger, raised)
		attempted = c.sendValueAlert(ctx) || attempted
	}
	if !c.target.GetsAlerts() {
		return attempted
	}
	c.notified.Store(new(c.clusterLedger.Notified()))
	return c.sendNext(ctx, &c.localLedger, c.localAlarms(duty, active)) || attempted
}

// isPathFailure reports whether a is the failure of this machine's targets, or of those of a host that
// shares its duty. For a cluster, the failure of its arbitrator is an alarm like any other.
func (d Duty) isPathFailure(a alarm.Alarm) bool {
	if a.Code != alarm.AlertFails {
		return false
	}
	return a.Object == d.Self || a.Object != Arbitrator
}

// localAlarms returns the alarms that cannot be left to the leader: those that explain why there is
// none, and the failures of other paths.
func (c *courier) localAlarms(duty Duty, active []alarm.Alarm) (local []alarm.Alarm) {
	leaderless := duty.Leader == ""
	for _, a := range active {
		include := leaderless && alarm.ExplainsNoMaster.In(a.Finding)
		if duty.isPathFailure(a) {
			include = a.Object != duty.Self || len(c.n.failures(c)) > 0
		}
		if include {
			local = append(local, a)
		}
	}
	// The findings of a host vanish when it stops reporting, which does not mean that its path works.
	for _, sent := range c.localLedger.Notified() {
		silent := leaderless || hasAlarm(active, sent.Object, alarm.HostOffline, alarm.HostDown)
		if sent.Code == alarm.AlertFails && silent {
			local = append(local, alarm.Alarm{Finding: alarm.Finding{Code: sent.Code, Object: sent.Object}})
		}
	}
	return local
}

func hasAlarm(active []alarm.Alarm, object string, codes ...alarm.Code) bool {
	return slices.ContainsFunc(active, func(a alarm.Alarm) bool { return a.Object == object && slices.Contains(codes, a.Code) })
}

// sendNext sends the most urgent pending alert of l, and reports whether there was one.
func (c *courier) sendNext(ctx context.Context, l *alarm.Ledger, raised []alarm.Alarm) bool {
	next := l.Next(time.Now(), raised)
	if len(next) == 0 {
		return false
	}
	if c.deliver(ctx, newMessage(next, c.n.Duty())) {
		l.Done(next)
		c.log.Info("alert sent", "code", next[0].Code, "object", joinObjects(next), "raised", next[0].Raised)
	} else {
		l.Failed(time.Now(), next)
	}
	return true
}

// checkPath probes the target if that is due. If a delivery has failed and no alert is left to retry,
// it sends a message instead.
func (c *courier) checkPath(ctx context.Context) {
	retriesForCluster := !c.responsibleSince.IsZero() && (c.clusterLedger.RetryPending() || c.values.backoff > 0)
	if retriesForCluster || c.localLedger.RetryPending() || time.Now().Before(c.nextCheck) {
		return
	}
	if c.isUndelivered() {
		c.deliver(ctx, testMessage(c.n.Duty(), "alerts are delivered again; earlier ones may have been lost", "run "+c.n.Program+" status"))
	} else {
		c.recordProbe(ctx, c.target.probe(ctx))
	}
	pause := probeInterval
	if c.target.Command != "" {
		pause = 0 // its probe is one system call
	}
	if c.failedProbes == 0 && !c.isUndelivered() {
		c.backoff = 0
	} else {
		c.backoff = rate.Backoff{Min: minProbeBackoff, Max: probeInterval}.Next(c.backoff)
		pause = c.backoff
	}
	c.nextCheck = time.Now().Add(pause)
}

func (c *courier) recordProbe(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		c.failedProbes = 0
	} else {
		c.failedProbes++
		if c.failedProbes == 1 {
			c.log.Warn("check of an alert target failed", "err", err)
		}
		if usesNetwork := c.target.Command == ""; usesNetwork && c.failedProbes <= toleratedFailures {
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreachable = err
}

// deliver sends m, records the outcome, and reports whether it succeeded.
func (c *courier) deliver(ctx context.Context, m message) bool {
	output, err := c.target.send(ctx, m)
	if ctx.Err() == nil { // a shutdown is not a failure of the target
		c.recordDelivery(output, err)
	}
	return err == nil
}

func (c *courier) recordDelivery(output string, err error) {
	if err != nil && !c.isUndelivered() {
		c.log.Error("alert not sent; retrying", "err", err, "output", output)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreachable, c.undelivered = nil, err
}

// failure returns why the target cannot get alerts, or nil.
func (c *courier) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.undelivered, c.unreachable)
}

func (c *courier) isUndelivered() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.undelivered != nil
}

func (c *courier) markerPath() string {
	return filepath.Join(c.n.Dir, "undelivered-"+c.target.Name())
}

// keepMarker updates the marker file until ctx ends.
func (c *courier) keepMarker(ctx context.Context) {
	for range loop.Every(ctx, pollInterval) {
		c.saveMarker(c.isUndelivered())
	}
	c.saveMarker(c.isUndelivered())
}

func (c *courier) saveMarker(undelivered bool) {
	if undelivered == c.marked {
		return
	}
	c.marked = undelivered
	var err error
	if undelivered {
		err = checkfile.Replace(c.markerPath(), nil)
	} else {
		err = os.Remove(c.markerPath())
	}
	if err != nil {
		c.log.Warn("saving the state of an alert target failed", "err", err)
	}
}
