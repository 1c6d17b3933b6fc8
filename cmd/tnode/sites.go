package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/sites"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// This file defines the flags of tnode switchover, tnode placement and tnode drill. Package
// cli/sites does the work.

func switchoverCommand() *cli.Command {
	return &cli.Command{
		Name: "switchover", Usage: "make another site the primary one, and wait until all masters are there",
		Description: "Ctrl-C rolls the switchover back. If a switchover to that site is running, the command attaches to it.\n" +
			"List several hosts with -h, so that it can continue if one fails. The exit code is 1 after a failed check or a rollback.",
		Flags: append(hostFlags(),
			&cli.StringFlag{Name: "to", Usage: "the new primary `SITE`"},
			&cli.BoolFlag{Name: "check", Usage: "only run the pre-checks"},
		),
		OnUsageError: hostUsage,
		Action: sitesAction(clientConfig, func(c *cli.Context, t *sites.Tool) error {
			to := strings.ToLower(c.String("to"))
			if to == "" {
				return usage(c, errors.New("expected --to SITE"), false)
			}
			if c.Bool("check") {
				return t.Check(c.Context, to)
			}
			_, err := t.Switchover(c.Context, to)
			return err
		}),
	}
}

func placementCommand() *cli.Command {
	flags := hostFlags()
	hideBoolDefaults(flags)

	return &cli.Command{
		Name: "placement", Usage: "show or replace the primary site and the roles of hosts", ArgsUsage: "COMMAND", HideHelpCommand: true,
		Action: withoutArguments(cli.ShowSubcommandHelp),
		Subcommands: []*cli.Command{{
			Name: "show", Usage: "print the placement as JSON that apply accepts",
			Flags: flags, OnUsageError: hostUsage, HideHelpCommand: true,
			Action: sitesAction(clientConfig, func(c *cli.Context, t *sites.Tool) error { return t.ShowPlacement(c.Context) }),
		}, {
			Name: "apply", Usage: "replace the placement; if its rules cannot be met, nothing changes", ArgsUsage: "FILE",
			Description: `Example: {"primary_site": "a", "rules": [{"dc": "c", "role": "learner"}]}` +
				"\nA rule selects hosts by dnode, dc or rack. Its role is voter, follower or learner. The first matching rule applies.",
			Flags: flags, OnUsageError: hostUsage, HideHelpCommand: true,
			Action: sitesAction(connectionConfig, func(c *cli.Context, t *sites.Tool) error {
				if c.NArg() != 1 {
					return usage(c, errors.New("expected one file"), false)
				}
				json, err := textfile.ReadFile(c.Args().First())
				if err != nil {
					return fmt.Errorf("read placement: %w", err)
				}
				return t.ApplyPlacement(c.Context, json)
			}),
		}},
	}
}

func drillCommand() *cli.Command {
	return &cli.Command{
		Name: "drill", Usage: "switch over to the other site, or the other host of a pair, and back, and measure the effect on writes",
		Description: "The masters of all databases move. The drill writes only to a database of its own, which it removes afterwards.\n" +
			"If it fails or is interrupted, it restores the original primary site or ends its drain, and the exit code is 1.",
		Flags: append(hostFlags(), &cli.DurationFlag{
			Name:  "max-stall",
			Value: 2 * time.Second,
			Usage: "abort if a write waits longer than this `TIME`",
		}),
		OnUsageError: hostUsage,
		Action: sitesAction(clientConfig, func(c *cli.Context, t *sites.Tool) error {
			if c.Duration("max-stall") <= 0 {
				return usage(c, errors.New("--max-stall must be positive"), false)
			}

			signal.Ignore(syscall.SIGPIPE) // neither a closed pipe nor a lost terminal may prevent the cleanup
			ctx, stop := signal.NotifyContext(c.Context, syscall.SIGHUP)
			defer stop()
			return t.Drill(ctx, c.Duration("max-stall"))
		}),
	}
}

// sitesAction returns the action of a command that uses a sites.Tool. configure is clientConfig,
// which rejects positional arguments, or connectionConfig, which allows them.
func sitesAction(configure func(*cli.Context) (client.Config, error), act func(*cli.Context, *sites.Tool) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		config, err := configure(c)
		if err != nil {
			return err
		}
		cluster, err := client.New(config)
		if err != nil {
			return err
		}
		defer cluster.Close()
		return withExitCode(act(c, &sites.Tool{Client: cluster, Hosts: config.EndPoints, Out: os.Stdout}))
	}
}
