package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/cli/alerts"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/owner"
)

// This file implements the arbitrator's alerts. The command tarbitrator alerts writes the targets to
// a file in the data directory, which the server polls.

const (
	targetsFile   = "alerts"
	alertTestPath = "/alerts/test"
	// watchInterval is the interval between checks for silent clusters. The status of a large fleet is costly.
	watchInterval = 5 * time.Second
)

var targetsMagic = checkfile.Magic([]byte("TARALRT1"))

func readTargets(dataDir string) ([]notify.Target, error) {
	content, err := checkfile.Read(filepath.Join(dataDir, targetsFile), targetsMagic)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, checkfile.ErrCorrupt):
		return nil, fmt.Errorf("read the alert targets: %w: delete the file, and add them again", err)
	case err != nil:
		return nil, fmt.Errorf("read the alert targets: %w", err)
	}
	return notify.DecodeTargets(string(content))
}

// A watcher reports silent clusters. It works on copies of the server's status in its own goroutines,
// so sending never delays a vote.
type watcher struct {
	status   func(context.Context) (arbitrator.Status, error)
	notifier *notify.Notifier
	name     string                        // of this machine in alerts
	alarms   atomic.Pointer[[]alarm.Alarm] // written by run
}

func newWatcher(status func(context.Context) (arbitrator.Status, error), dataDir string, log *slog.Logger) *watcher {
	hostname, _ := os.Hostname() // optional
	w := &watcher{status: status, name: strings.TrimSpace("arbitrator " + hostname)}
	w.alarms.Store(new([]alarm.Alarm))
	w.notifier = &notify.Notifier{
		Program: "tarbitrator", Dir: dataDir, Log: log,
		Targets: func() ([]notify.Target, error) { return readTargets(dataDir) },
		Alarms:  func() []alarm.Alarm { return *w.alarms.Load() },
		Duty:    func() notify.Duty { return notify.Duty{Self: w.name, Leader: w.name} },
		Serving: func() bool { return true },
	}
	return w
}

// Findings implements arbitrator.Alerts.
func (w *watcher) Findings() []alarm.Finding { return w.notifier.Findings(w.name) }

// State implements arbitrator.Alerts.
func (w *watcher) State() peer.Alerting {
	switch targets, err := w.notifier.Targets(); {
	case err != nil, len(w.Findings()) > 0:
		return peer.AlertingFails
	case !slices.ContainsFunc(targets, notify.Target.GetsAlerts):
		return peer.AlertingNoTarget
	}
	return peer.AlertingWorks
}

// Test implements arbitrator.Alerts.
func (w *watcher) Test(ctx context.Context) ([]notify.Result, error) {
	return w.notifier.Test(ctx, nil)
}

// run raises alarms and sends their alerts until ctx ends.
func (w *watcher) run(ctx context.Context) {
	ctx = loop.Align(ctx)
	defer loop.Go(ctx, func(ctx context.Context) { _ = w.notifier.Run(ctx) })() // Run returns nil

	var board alarm.Board
	for range loop.Every(ctx, watchInterval) {
		st, err := w.status(ctx)
		if err != nil {
			return // ctx has ended
		}

		// A cluster with a running host sends its own alerts.
		found := slices.DeleteFunc(st.Findings(), func(f alarm.Finding) bool {
			return f.Code != alarm.ClusterSilent && f.Code != alarm.AlertFails
		})
		board.Step(time.Now(), found)
		w.alarms.Store(new(board.Raised()))
	}
}

// serveTest serves alertTestPath.
func (w *watcher) serveTest(out http.ResponseWriter, r *http.Request) {
	targets, err := notify.ReadTargets(r.Body)
	if err != nil {
		http.Error(out, err.Error(), http.StatusBadRequest)
		return
	}
	results, err := w.notifier.Test(r.Context(), targets)
	if err != nil {
		http.Error(out, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(out).Encode(results) // fails only if the client has disconnected
}

func alertsCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	open := func(c *cli.Context) (alerts.Server, error) {
		conf, err := target(c)
		return localArbitrator{conf}, err
	}
	command := alerts.Tool{Flags: flags, Open: open, OnUsage: usage}.Command()
	command.Usage = "report a cluster whose hosts are all silent, by mail or to a webhook"
	return command
}

// localArbitrator implements alerts.Server.
type localArbitrator struct{ config }

func (localArbitrator) Close() {}

func (a localArbitrator) Targets(context.Context) ([]notify.Target, error) {
	return readTargets(a.dataDir)
}

func (a localArbitrator) Update(_ context.Context, change func([]notify.Target) []notify.Target) error {
	if _, err := owner.Become(a.dataDir); err != nil {
		return err
	}
	targets, err := readTargets(a.dataDir)
	if err != nil {
		return err
	}
	return checkfile.Write(filepath.Join(a.dataDir, targetsFile), targetsMagic, []byte(notify.EncodeTargets(change(targets))))
}

func (a localArbitrator) Test(ctx context.Context, targets []notify.Target) (results []notify.Result, _ error) {
	response, err := callAdmin(ctx, a.config, http.MethodPost, alertTestPath, []byte(notify.EncodeTargets(targets)))
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(response, &results)
	return results, err
}
