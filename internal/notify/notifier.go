package notify

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// pollInterval is how often the targets and the alarms are read.
const pollInterval = time.Second

// TestTimeout limits Notifier.Test. It is below the default timeout of a client.
const TestTimeout = 25 * time.Second

// Arbitrator names the arbitrator in the alarms and the test results of a cluster.
const Arbitrator = "arbitrator"

// droppedAlert is the object of the alarm about a dropped alert. It names no machine, because the machine's path
// works: another host that stood in for it would repeat its alerts.
const droppedAlert = "dropped alert"

// A Duty determines which alerts this machine sends. Machines are named as in the objects of alarms.
type Duty struct {
	Self        string
	Leader      string // empty if none is known; an arbitrator names itself
	ClusterName string // may be empty
	HelpURL     string // the manual in this machine's console, up to the topic; empty for an arbitrator
	// Notified lists the notified alarms in the last response from another leader. It may be nil.
	Notified   []alarm.Notified
	NotifiedAt time.Time // time of that response
}

// Leads reports whether this machine is the leader.
func (d Duty) Leads() bool { return d.Leader == d.Self }

// A Notifier sends the alerts of one machine. Set the exported fields before calling any method.
// The functions in them are called concurrently. The methods are safe for concurrent use.
//
// The leader passes its list of notified alarms to the other hosts, so the next leader sends only new
// changes. Delivery is at least once: if a leader dies just after sending an alert, it is repeated.
type Notifier struct {
	Program      string                   // "tnode" or "tarbitrator", for remedies
	Dir          string                   // the data directory
	Targets      func() ([]Target, error) // any targets are used even if there is an error
	Alarms       func() []alarm.Alarm     // returns the active alarms
	Past         func() []alarm.Alarm     // if set, returns reports of ended faults, until HasSent confirms them
	Outbox       Outbox                   // nil for an arbitrator
	Duty         func() Duty
	Serving      func() bool   // reports whether heartbeat URLs should be called
	ElectionTime time.Duration // the longest expected duration of an election
	Log          *slog.Logger

	state atomic.Pointer[roster] // written by Run
}

// A roster is the immutable outcome of one call of Notifier.Targets.
type roster struct {
	couriers []*courier
	err      error
}

func (n *Notifier) roster() roster {
	if r := n.state.Load(); r != nil {
		return *r
	}
	return roster{}
}

// find returns the courier of t, or nil.
func (r roster) find(t Target) *courier {
	for _, c := range r.couriers {
		if c.target == t {
			return c
		}
	}
	return nil
}

// Run keeps one courier running for each target until ctx ends. It returns nil.
func (n *Notifier) Run(ctx context.Context) error {
	for range loop.NowAndEvery(ctx, pollInterval) {
		n.reconcile(ctx)
	}
	for _, c := range n.roster().couriers {
		c.stop()
	}
	return nil
}

func (n *Notifier) reconcile(ctx context.Context) {
	targets, err := n.Targets()
	previous, next := n.roster(), roster{err: err}
	for _, c := range previous.couriers {
		if !slices.Contains(targets, c.target) {
			c.stop()
			c.save(false, nil)
		}
	}
	for _, t := range targets {
		c := previous.find(t)
		if c == nil {
			c = newCourier(n, t)
			c.stop = loop.Go(ctx, c.run)
		}
		next.couriers = append(next.couriers, c)
	}
	n.state.Store(&next)
}

// HasSent reports whether some, and whether all, targets for the cluster's alerts have got a, which is an
// element of Past. Without such targets, only all is true.
func (n *Notifier) HasSent(a alarm.Alarm) (some, all bool) {
	r := n.state.Load()
	if r == nil {
		return false, false
	}

	all = r.err == nil
	isReport := func(sent alarm.Notified) bool { return sent.Code == a.Code && sent.Object == a.Object }
	for _, c := range r.couriers {
		sent := c.notifiedLocally.Load()
		if sent != nil && slices.ContainsFunc(*sent, isReport) {
			some = true
		} else if c.target.GetsAlerts() {
			all = false
		}
	}
	return some, all
}

// Notified returns the alarms that all their targets have been notified of, for the next leader. It returns
// nil if this machine has no such record.
func (n *Notifier) Notified() (common []alarm.Notified) {
	lists := map[Target][]alarm.Notified{}
	for _, c := range n.roster().couriers {
		notified := c.notified.Load()
		if notified == nil {
			continue
		}
		lists[c.target] = *notified

		// A target for values has only the warnings about its own alarms, so no single list need be complete.
		if common == nil {
			common = []alarm.Notified{}
		}
		for _, a := range *notified {
			if !slices.ContainsFunc(common, a.IsSame) {
				common = append(common, a)
			}
		}
	}

	for target, notified := range lists {
		common = slices.DeleteFunc(common, func(a alarm.Notified) bool {
			return target.getsAlarm(a.Code, a.Object) && !slices.ContainsFunc(notified, a.IsSame)
		})
	}
	return common
}

// Findings returns an AlertFails finding for the named machine if one of its targets fails, and another
// if it has recently dropped an alert.
func (n *Notifier) Findings(machine string) (found []alarm.Finding) {
	if reasons := n.failures(nil); len(reasons) > 0 {
		found = append(found, alarm.Finding{
			Code: alarm.AlertFails, Object: machine, Description: "it cannot send alerts: " + strings.Join(reasons, "; "),
			Action: "correct the cause, and run " + n.Program + " alerts test; to change a password, add the target again",
		})
	}

	for _, c := range n.roster().couriers {
		if drop := c.recentDrop(); drop != "" {
			return append(found, alarm.Finding{
				Code: alarm.AlertFails, Object: droppedAlert, Description: drop,
				Action: "the log names each dropped alert; check the active alarms, correct the receiver's filter, and run " +
					n.Program + " alerts test",
			})
		}
	}
	return found
}

// failures describes the failures of all couriers but except.
func (n *Notifier) failures(except *courier) (reasons []string) {
	r := n.roster()
	if r.err != nil {
		reasons = append(reasons, r.err.Error())
	}
	for _, c := range r.couriers {
		if err := c.failure(); err != nil && c != except {
			reasons = append(reasons, c.target.Name()+": "+err.Error())
		}
	}
	return reasons
}

// A Result is the outcome of a test message from one machine to one target.
type Result struct {
	From    string `json:"from"`
	Target  string `json:"target,omitempty"`  // its Name; empty if the machine did not run the test
	Error   string `json:"error,omitempty"`   // empty if the message was delivered
	Offline bool   `json:"offline,omitempty"` // the machine was not reachable
}

// Failed reports whether the message was not delivered.
func (r Result) Failed() bool { return r.Error != "" }

// Test sends a test message to each of the targets or, if there are none, to the configured ones.
// For a configured target, the outcome counts like that of an alert, and ends the alarm about a dropped one.
func (n *Notifier) Test(ctx context.Context, targets []Target) (_ []Result, err error) {
	if len(targets) == 0 {
		if targets, err = n.Targets(); err != nil {
			return nil, err
		}
		n.awaitCouriers(ctx, targets)
	}

	limited, cancel := context.WithTimeout(ctx, TestTimeout)
	defer cancel()
	m := testMessage(n.Duty(), "this is a test of the alerts", "nothing")

	results := make([]Result, len(targets))
	var sends sync.WaitGroup
	for i, t := range targets {
		sends.Go(func() {
			results[i] = Result{From: m.From, Target: t.Name()}
			output, err := t.sendWaiting(limited, m)
			if err != nil {
				results[i].Error = strings.TrimSpace(err.Error() + " " + Sanitize(output))
			}
			if c := n.roster().find(t); c != nil && ctx.Err() == nil {
				c.recordDelivery(output, err)
				c.recordDrop("")
			}
		})
	}
	sends.Wait()
	return results, nil
}

// awaitCouriers waits until Run has noticed targets that were just added, so that their outcomes count.
func (n *Notifier) awaitCouriers(ctx context.Context, targets []Target) {
	ctx, cancel := context.WithTimeout(ctx, 2*pollInterval)
	defer cancel()
	lacksCourier := func(t Target) bool { return n.roster().find(t) == nil }
	for slices.ContainsFunc(targets, lacksCourier) {
		if loop.Pause(ctx, pollInterval/10) != nil {
			return
		}
	}
}
