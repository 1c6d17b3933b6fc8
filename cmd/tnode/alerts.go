package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/alerts"
	"github.com/tarbitrator/tarbitrator/cli/alerts/rules"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/api"
)

func alertsCommand() *cli.Command {
	open := func(c *cli.Context) (alerts.Server, error) {
		cluster, _, err := dialLocal(c)
		return clusterAlerts{rules.Cluster{Client: cluster}}, err
	}
	return alerts.Tool{Flags: []cli.Flag{localConfigFlag()}, Open: open, OnUsage: usage, RuleFlags: rules.Flags()}.Command()
}

// clusterAlerts implements alerts.Server with the cluster's settings.
type clusterAlerts struct{ rules.Cluster }

var _ alerts.Rules = clusterAlerts{}

func (c clusterAlerts) Targets(ctx context.Context) ([]notify.Target, error) {
	stored, err := c.Setting(ctx, conf.AlertTargets)
	if err != nil {
		return nil, err
	}
	return notify.DecodeTargets(stored)
}

func (c clusterAlerts) Update(ctx context.Context, change func([]notify.Target) []notify.Target) error {
	return c.UpdateSetting(ctx, conf.AlertTargets, func(stored string) (string, error) {
		targets, err := notify.DecodeTargets(stored)
		return notify.EncodeTargets(change(targets)), err
	})
}

// Test also records the time for the checklist, if all hosts have sent their messages.
func (c clusterAlerts) Test(ctx context.Context, targets []notify.Target) (results []notify.Result, _ error) {
	response, err := c.PostOnce(ctx, api.AlertTestPath, []byte(notify.EncodeTargets(targets)))
	if err != nil {
		return nil, err
	}
	defer response.Close()
	if err := json.NewDecoder(response).Decode(&results); err != nil {
		return nil, fmt.Errorf("read the results: %w", err)
	}

	// A heartbeat alone does not prove that an alert would reach a person.
	passed := len(results) > 0 && !slices.ContainsFunc(results, notify.Result.Failed)
	onlyHeartbeat := len(targets) == 1 && targets[0].Heartbeat
	if !passed || onlyHeartbeat {
		return results, nil
	}
	if err := c.SetSetting(ctx, conf.AlertsTested, time.Now().UTC().Format(time.RFC3339)); err != nil {
		return nil, fmt.Errorf("the test passed, but recording it failed: %w", err)
	}
	return results, nil
}
