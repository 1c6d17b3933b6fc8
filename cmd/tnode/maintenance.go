package main

import (
	"context"
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/maintenance"
)

const machineHelp = "MACHINE is the number of a dnode, an end point, a host name, or arbitrator. Options stand before it.\n"

func safeCommand() *cli.Command {
	return &cli.Command{
		Name: "safe", Usage: "say whether a machine may be switched off now, and how long writes would wait",
		ArgsUsage: "MACHINE", Description: machineHelp + "The exit code is 0 for yes and 1 for no.",
		Flags:        append(hostFlags(), &cli.BoolFlag{Name: "json", Usage: "print it as JSON, for programs"}),
		OnUsageError: hostUsage,
		Action:       onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Safe(c.Context, c.Bool("json")) }),
	}
}

func drainCommand() *cli.Command {
	return &cli.Command{
		Name: "drain", Usage: "take a machine out for maintenance, and wait until it may be switched off",
		ArgsUsage: "MACHINE", Description: machineHelp + "If it is interrupted the machine stays drained, and the same command waits on.",
		Flags:        append(hostFlags(), &cli.DurationFlag{Name: "timeout", DefaultText: "none", Usage: "fail after this `TIME`, such as 10m"}),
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
		Name: "undrain", Usage: "end the maintenance of a machine",
		ArgsUsage: "MACHINE", Description: machineHelp + "Another machine can be drained afterwards.",
		Flags: hostFlags(), OnUsageError: hostUsage,
		Action: onMachine(func(c *cli.Context, t maintenance.Tool) error { return t.Undrain(c.Context) }),
	}
}

// onMachine makes the action of a command whose argument is a machine.
func onMachine(act func(*cli.Context, maintenance.Tool) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.NArg() != 1 {
			return usage(c, errors.New("name one machine: the number of a dnode, a host name, or arbitrator; options stand before it"), false)
		}
		config, err := connection(c)
		if err != nil {
			return err
		}
		cluster, err := client.New(config)
		if err != nil {
			return err
		}
		defer cluster.Close()
		err = act(c, maintenance.Tool{Client: cluster, Hosts: config.EndPoints, Machine: c.Args().First(), Out: os.Stdout})
		var refused *client.Error
		switch {
		case errors.Is(err, maintenance.ErrUnsafe):
			return &exitError{exitFailed, nil}
		case errors.As(err, &refused) && refused.Code == client.CodeNoMachine:
			return &exitError{exitUsage, errors.New(refused.Text)}
		}
		return reached(err)
	}
}
