package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/notify"
)

// This file implements tarbitrator doctor. It checks the port and the disk with package cli/doctor,
// and adds the alarms of the arbitrator if one is running.

// minFreeBytes is the free disk space, in bytes, needed for the votes of many clusters.
const minFreeBytes = 64 << 20

// resolveTimeout is the total timeout for the DNS lookups of all hosts.
const resolveTimeout = 5 * time.Second

// doctorCommand returns the command that checks this machine, whether or not an arbitrator runs.
func doctorCommand(onUsageError cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name:         "doctor",
		Usage:        "check this machine for problems and suggest fixes",
		Description:  "The exit code follows the monitoring plugin convention: 0 OK, 1 warning, 2 critical.",
		Flags:        append(flags, &cli.BoolFlag{Name: "json", Usage: "print the output as JSON", DisableDefaultText: true}),
		OnUsageError: onUsageError,
		Action: withTarget(func(c *cli.Context, conf config) error {
			code, err := runDoctor(c.Context, c.App.Writer, conf, c.Bool("json"))
			if err != nil || code == 0 {
				return err
			}
			return cli.Exit("", code)
		}),
	}
}

// runDoctor checks whether this machine is fit to run an arbitrator and prints the findings. It
// returns a monitoring plugin exit code.
func runDoctor(ctx context.Context, w io.Writer, conf config, json bool) (int, error) {
	var list []doctor.Finding
	switch st, err := fetchStatus(ctx, conf.http); {
	case err != nil: // not running, or another program has the port
		stopped := doctor.Finding{
			Check:       "service",
			Level:       doctor.Warning,
			Description: "tarbitrator is not running on this machine",
			Action:      "systemctl enable --now tarbitratord",
		}
		list = append(list, doctor.CheckListen(conf.listen, "--port or --bind"), doctor.ExplainStopped(ctx, conf.unit, stopped))
	default:
		list = append(list, doctor.Finding{Check: "service", Description: statusLine(st)})
		// A damaged file of targets needs no finding here, because ALERT_FAILS reports it.
		if targets, err := readTargets(conf.dataDir); err == nil && !slices.ContainsFunc(targets, notify.Target.GetsAlerts) {
			list = append(list, doctor.Finding{
				Check: "alerts", Level: doctor.Todo, Description: "no alert is sent if all hosts of a cluster are down",
				Action: "tarbitrator alerts add 'smtp://USER@HOST?to=ADDRESS'",
			})
		}
		list = append(list, clusterFindings(ctx, st)...)
	}

	list = append(list, doctor.CheckDisk(conf.dataDir, minFreeBytes)...)
	return int(doctor.Worst(list)), doctor.Print(w, list, json)
}

// clusterFindings returns a finding for each alarm of a running arbitrator, and for each connected data
// host that shares its machine.
func clusterFindings(ctx context.Context, st arbitrator.Status) (list []doctor.Finding) {
	for _, f := range st.Findings() {
		list = append(list, alarmFinding(f))
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	for _, c := range st.Clusters {
		for _, h := range c.Hosts {
			if h.Connected && doctor.OnThisMachine(ctx, h.EndPoint) {
				list = append(list, doctor.SharedMachine(h.EndPoint))
			}
		}
	}
	return list
}

func alarmFinding(f alarm.Finding) doctor.Finding {
	level := doctor.Warning
	if f.Code.Level() == alarm.Critical {
		level = doctor.Critical
	}
	return doctor.Finding{
		Check:       "clusters",
		Level:       level,
		Description: fmt.Sprintf("%s %s: %s", f.Code, f.Object, f.Description),
		Action:      f.Action,
	}
}
