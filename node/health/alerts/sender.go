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
	Monitor *Monitor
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
		Program: "tnode", Dir: c.DataDir, Targets: s.targets, Alarms: c.Monitor.Alarms, Duty: s.duty, Serving: c.Host.ClusterServes,
		ElectionTime: c.Monitor.ElectionTime, Log: c.Log,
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

// TestAllHosts runs notify.Notifier.Test on all hosts in parallel.
func (s *Sender) TestAllHosts(ctx context.Context, targets []notify.Target) []notify.Result {
	ctx, cancel := context.WithTimeout(ctx, notify.TestTimeout+2*time.Second)
	defer cancel()
	dnodes := s.config.Host.View().CurrentDnodes()
	results := make([][]notify.Result, len(dnodes))
	var calls sync.WaitGroup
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
	switch {
	case errors.Is(err, peer.ErrUnreachable):
		return []notify.Result{{From: status.DnodeName(d.ID), Error: "it is offline", Offline: true}}
	case err != nil:
		return []notify.Result{{From: status.DnodeName(d.ID), Error: err.Error()}}
	}
	return results
}

func (s *Sender) serveTest(ctx context.Context, _ id.Group, targets []notify.Target) ([]notify.Result, error) {
	return s.Notifier.Test(ctx, targets)
}
