package main

import (
	"context"
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/maintenance"
	"github.com/tarbitrator/tarbitrator/client"
)

// This file defines the flags of tnode safe, tnode drain and tnode undrain. Package cli/maintenance
// does the work.

const machineHelp = "MACHINE is a dnode number, an endpoint, a host name, or arbitrator.\n"

func maintenanceFlags() []cli.Flag {
	return append(hostFlags(), &cli.StringFlag{Name: "site", Usage: "instead of MACHINE, all data hosts of this `SITE`"})
}

func safeCommand() *cli.Command {
	return &cli.Command{
		Name: "safe", Usage: "report whether a machine can be shut down safely now, and how long writes would wait",
		ArgsUsage: "MACHINE", Description: machineHelp + "The exit code is 0 for yes and 1 for no.",
		Flags:        append(maintenanceFlags(), &cli.BoolFlag{Name: "json", Usage: "print the output as JSON"}),
		OnUsageError: hostUsage,
		Action:       onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Safe(c.Context, c.Bool("json")) }),
	}
}

func drainCommand() *cli.Command {
	return &cli.Command{
		Name: "drain", Usage: "take a machine out of service for maintenance, and wait until it can be shut down",
		ArgsUsage:   "MACHINE",
		Description: machineHelp + "If the command is interrupted, the machine stays drained; run it again to resume waiting.",
		Flags: append(maintenanceFlags(), &cli.DurationFlag{
			Name:        "timeout",
			DefaultText: "none",
			Usage:       "fail after this `TIME`, such as 10m",
		}),
		OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error {
			if c.Duration("timeout") <= 0 {
				return t.Drain(c.Context)
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			return t.Drain(ctx)
		}),
	}
}

func undrainCommand() *cli.Command {
	return &cli.Command{
		Name: "undrain", Usage: "return a machine to service after maintenance",
		ArgsUsage: "MACHINE", Description: machineHelp + "Another machine can be drained afterwards.",
		Flags: maintenanceFlags(), OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Undrain(c.Context) }),
	}
}

// onMachine returns the action of a command whose single argument is a machine, or --site.
func onMachine(act func(*cli.Context, maintenance.Tool) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		site := c.String("site")
		if site != "" && c.NArg() > 0 {
			return usage(c, errors.New("expected either a machine or --site, not both"), false)
		}
		if site == "" && c.NArg() != 1 {
			return usage(c, errors.New("expected one machine: a dnode number, a host name, or arbitrator"), false)
		}

		config, err := connectionConfig(c)
		if err != nil {
			return err
		}
		cluster, err := client.New(config)
		if err != nil {
			return err
		}
		defer cluster.Close()

		err = act(c, maintenance.Tool{Client: cluster, Hosts: config.EndPoints, Machine: c.Args().First(), Site: site, Out: os.Stdout})
		var refused *client.Error
		switch {
		case errors.Is(err, maintenance.ErrUnsafe):
			return &exitError{exitFailed, nil}
		case errors.As(err, &refused) && refused.Code == client.CodeNoMachine:
			return &exitError{exitUsage, errors.New(refused.Text)}
		}
		return withExitCode(err)
	}
}
