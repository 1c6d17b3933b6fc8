package alerts

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// methodTest runs notify.Notifier.Test on one host.
const methodTest rpc.JSON[[]notify.Target, []notify.Result] = "alerts.test"

// Host is a Sender's interface to its host. *host.Host implements it.
type Host interface {
	View() *meta.View
	Dnode() id.Host
	// AlertDuty returns which host is responsible for alerts.
	AlertDuty() notify.Duty
	// ClusterServes reports whether all databases can be read and written through this host.
	ClusterServes() bool
	Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)
	Handle(method string, h rpc.Handler)
}

// SenderConfig configures a Sender. All fields are required.
type SenderConfig struct {
	Host    Host
	Net     Net
	Monitor *Monitor
	Outbox  notify.Outbox
	DataDir string
	HelpURL string                           // see notify.Duty
	Command func(*meta.View) (string, error) // returns the program that receives alerts, or ""
	Log     *slog.Logger
}

// A Sender is the notify.Notifier of a data host. It takes its targets from the cluster's settings.
// It is safe for concurrent use.
type Sender struct {
	*notify.Notifier
	config SenderConfig
}

// NewSender returns a Sender, and registers its call between hosts.
func NewSender(c SenderConfig) *Sender {
	s := &Sender{config: c}
	s.Notifier = &notify.Notifier{
		Program: "tnode", Dir: c.DataDir, Targets: s.targets, Alarms: c.Monitor.observedAlarms, Duty: s.duty, Serving: c.Host.ClusterServes,
		Outbox: c.Outbox, ElectionTime: c.Monitor.ElectionTime, Log: c.Log,
	}
	c.Host.Handle(methodTest.Serve(s.serveTest))
	return s
}

// targets returns this host's targets. The View is cached on disk, so they are known without a master.
func (s *Sender) targets() ([]notify.Target, error) {
	view := s.config.Host.View()
	targets, err := notify.DecodeTargets(view.Setting(conf.AlertTargets))
	command, commandErr := s.config.Command(view)
	if command != "" {
		targets = append(targets, notify.Target{Command: command})
	}
	return targets, cmp.Or(err, commandErr)
}

func (s *Sender) duty() notify.Duty {
	duty := s.config.Host.AlertDuty()
	duty.HelpURL = s.config.HelpURL
	return duty
}

// TestAll runs notify.Notifier.Test on all hosts in parallel. If targets is empty and the cluster has
// targets of its own, an arbitrator in use tests its own too. It is never sent a target.
func (s *Sender) TestAll(ctx context.Context, targets []notify.Target) []notify.Result {
	ctx, cancel := context.WithTimeout(ctx, notify.TestTimeout+2*time.Second)
	defer cancel()
	view := s.config.Host.View()
	dnodes := view.CurrentDnodes()
	results := make([][]notify.Result, len(dnodes)+2) // the last are for the arbitrator and its spare
	var calls sync.WaitGroup
	configured, _ := s.targets() // testOn reports the error
	testsConfigured := len(targets) == 0 && len(configured) > 0
	if testsConfigured && view.NeedsArbitrator() && view.Arbitrator.EndPoint != "" {
		calls.Go(func() { results[len(dnodes)] = s.testArbitrator(ctx, view.Arbitrator.UUID, notify.Arbitrator) })
		if view.HasSpare() {
			calls.Go(func() { results[len(dnodes)+1] = s.testArbitrator(ctx, view.Spare.UUID, "spare arbitrator") })
		}
	}
	for i, d := range dnodes {
		calls.Go(func() { results[i] = s.testOn(ctx, d, targets) })
	}
	calls.Wait()
	return slices.Concat(results...)
}

func (s *Sender) testOn(ctx context.Context, d meta.Dnode, targets []notify.Target) (results []notify.Result) {
	var err error
	if d.ID == s.config.Host.Dnode() {
		results, err = s.Notifier.Test(ctx, targets)
	} else {
		results, err = methodTest.Ask(ctx, s.config.Host.Ask, d.UUID, id.Mnode, targets)
	}
	if err != nil {
		return notTested(status.DnodeName(d.ID), err)
	}
	return results
}

// notTested returns the result of a machine that did not run the test.
func notTested(machine string, err error) []notify.Result {
	if errors.Is(err, peer.ErrUnreachable) {
		return []notify.Result{{From: machine, Error: "it is offline", Offline: true}}
	}
	return []notify.Result{{From: machine, Error: err.Error()}}
}

func (s *Sender) serveTest(ctx context.Context, _ id.Group, targets []notify.Target) ([]notify.Result, error) {
	return s.Notifier.Test(ctx, targets)
}
