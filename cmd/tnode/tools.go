package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/demo"
	"github.com/tarbitrator/tarbitrator/cli/shell"
	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
)

// This file defines the flags of tnode sql, tnode status and tnode demo. The packages cli/shell,
// cli/status and cli/demo do the work.

func sqlCommand() *cli.Command {
	return &cli.Command{
		Name: "sql", Usage: "run SQL statements from the command line or interactively",
		Flags: append(hostFlags(),
			&cli.StringFlag{
				Name:    "statement",
				Aliases: []string{"s"},
				Usage:   "run this `SQL` and exit; separate statements with semicolons",
			},
			&cli.StringFlag{
				Name:    "file",
				Aliases: []string{"f"},
				Usage:   "run the statements in `FILE` and exit; the first error stops them",
			},
			&cli.StringFlag{Name: "format", Value: string(shell.FormatTable), Usage: "`FORMAT` of results: table, vertical, csv or json"},
			&cli.StringFlag{
				Name:  "timezone",
				Usage: "`ZONE`, such as Europe/Berlin, of results, days and times without an offset; csv then omits the offset",
			},
			&cli.StringFlag{Name: "delimiter", Value: ",", Usage: "for csv: `CHARACTER` between fields: ',', ';', '|' or 'tab'"},
			&cli.BoolFlag{Name: "decimal-comma", Usage: "for csv: write numbers as 1,5 instead of 1.5"},
			&cli.BoolFlag{Name: "raw-text", Usage: "for csv: put no apostrophe before a text that a spreadsheet would run, such as =1+1"},
			&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` for unqualified table names"},
			staleFlag(),
			&cli.StringFlag{
				Name: "reconnect",
				Usage: "`OPTIONS` for failover to a second cluster, separated by &: slaveClusterHost=HOSTS, " +
					"slaveClusterPort=6041, enableAutoReconnect=true, reconnectIntervalMs=2000, reconnectRetryCount=3",
			},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			config, err := clientConfig(c)
			if err != nil {
				return err
			}
			config.Database, config.PingFirst = c.String("database"), true
			config.TimeZone = c.String("timezone")
			if _, err := timezone.Load(config.TimeZone); err != nil || config.TimeZone == "Local" {
				return usage(c, fmt.Errorf("--timezone needs a name such as Europe/Berlin or UTC, not %q", config.TimeZone), false)
			}
			if c.IsSet("host") {
				config.Unreachable = addressTakeoverTime
			}
			if err := readReconnect(c, &config.Reconnect); err != nil {
				return usage(c, fmt.Errorf("--reconnect: %w", err), false)
			}

			s, err := shell.New(config, os.Stdin, os.Stdout)
			if err != nil {
				return usage(c, err, false)
			}
			return runShell(c, s)
		},
	}
}

// addressTakeoverTime is how long the shell keeps trying to connect to a host given with -h. That may
// be a service address, which no host has for about three seconds after a failure.
const addressTakeoverTime = 5 * time.Second

// historyFile is the name of the shell's history in the home directory.
const historyFile = ".tnode_history"

// runShell runs s on the input that the flags select.
func runShell(c *cli.Context, s *shell.Shell) error {
	if err := readFormat(c, s); err != nil {
		return usage(c, err, false)
	}

	switch {
	case c.IsSet("statement") && c.IsSet("file"):
		return usage(c, errors.New("-s and -f are mutually exclusive"), false)
	case c.IsSet("statement"):
		return withExitCode(s.Execute(c.Context, c.String("statement")))
	case c.IsSet("file"):
		script, err := os.Open(c.String("file"))
		if err != nil {
			return fmt.Errorf("read statements: %w", err)
		}
		defer script.Close()
		return withExitCode(s.ExecuteFile(c.Context, script.Name(), script))
	}

	if home, err := os.UserHomeDir(); err == nil {
		s.HistoryFile = filepath.Join(home, historyFile)
	}
	return withExitCode(s.Interact(c.Context))
}

// readFormat applies --format and the flags of CSV to s.
func readFormat(c *cli.Context, s *shell.Shell) (err error) {
	s.Format = shell.Format(c.String("format"))
	if !s.Format.Valid() {
		return errors.New("--format must be table, vertical, csv or json")
	}
	for _, name := range []string{"delimiter", "decimal-comma", "raw-text"} {
		if c.IsSet(name) && s.Format != shell.FormatCSV {
			return fmt.Errorf("--%s needs --format csv", name)
		}
	}

	s.CSV.DecimalComma, s.CSV.RawText = c.Bool("decimal-comma"), c.Bool("raw-text")
	if s.CSV.Delimiter, err = csvformat.ParseDelimiter(c.String("delimiter")); err != nil {
		return fmt.Errorf("--delimiter %w", err)
	}
	return nil
}

// readReconnect parses --reconnect into r. Setting the flag enables reconnection.
func readReconnect(c *cli.Context, r *client.Reconnect) error {
	r.Enabled = c.IsSet("reconnect")
	if r.Enabled && !c.IsSet("host") {
		return errors.New("specify the hosts of the first cluster with -h")
	}
	return r.Set(c.String("reconnect"))
}

func statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "show one host's view of the cluster: members, data redundancy and recommended actions",
		Description: "With --check, the exit code follows the monitoring plugin convention:\n" +
			"0 OK, 1 warning, 2 critical, 3 unknown (no reachable host, wrong password or invalid flag).",
		Flags: append(hostFlags(),
			&cli.BoolFlag{Name: "json", Usage: "print the output as JSON"},
			&cli.BoolFlag{Name: "check", Usage: "print a summary line and the alarms, for monitoring"},
		),
		OnUsageError: func(c *cli.Context, err error, sub bool) error {
			// The flags could not be parsed, so c does not know whether --check was given.
			return withCheckCode(slices.Contains(os.Args, "--check"), hostUsage(c, err, sub))
		},
		Action: func(c *cli.Context) error {
			config, err := clientConfig(c)
			if err != nil {
				return withCheckCode(c.Bool("check"), err)
			}

			if c.Bool("check") {
				return &exitError{int(status.Check(c.Context, config, os.Stdout)), nil}
			}
			show := status.Print
			if c.Bool("json") {
				show = status.JSON
			}
			err = show(c.Context, config, os.Stdout)
			if errors.Is(err, context.DeadlineExceeded) {
				return &exitError{exitUnreachable, fmt.Errorf("no response within %v: %w", config.TryTimeout, err)}
			}
			return withExitCode(err)
		},
	}
}

// withCheckCode gives err the monitoring exit code status.Unknown if checkMode is true.
func withCheckCode(checkMode bool, err error) error {
	if checkMode {
		return &exitError{int(status.Unknown), err}
	}
	return err
}

func demoCommand() *cli.Command {
	return &cli.Command{
		Name: "demo", Usage: "run an arbitrator and two hosts on this machine, and kill them in turn", ArgsUsage: "[SCENARIO]",
		Description: "Other scenarios:\n" +
			"  grow    add two hosts under load, and show how the data is rebalanced\n" +
			"  pair    connect two clusters with pipes, write to both, and kill one temporarily\n" +
			"  single  like pair, but each cluster is a single host\n" +
			"  sites   run two hosts in each of two sites, kill the primary site, and then switch over\n" +
			"  hub     send the rows of three ships to a hub, cut the link of one, and query across all",
		Flags: []cli.Flag{
			&cli.BoolFlag{
				Name:  "keep",
				Usage: "leave the cluster running, with live data unless the scenario has pipes, and suggest commands to try",
			},
		},
		Action: func(c *cli.Context) error {
			scenario := demo.Scenario(c.Args().First())
			if c.NArg() > 1 || !scenario.Valid() {
				return usage(c, errors.New("expected at most one of grow, pair, single, sites and hub"), false)
			}
			err := demo.Run(c.Context, demo.Config{Scenario: scenario, Keep: c.Bool("keep"), Out: os.Stdout})
			if c.Context.Err() != nil {
				return &exitError{exitFailed, nil} // interrupted by the user; no message needed
			}
			return err
		},
	}
}

// demoWriterCommand is the process that tnode demo --keep leaves running.
func demoWriterCommand() *cli.Command {
	return &cli.Command{
		Name: "demo-writer", Usage: "write live data to the hosts of a demo until DIR is removed", ArgsUsage: "DIR HOST...", Hidden: true,
		Action: func(c *cli.Context) error { return demo.WriteLiveData(c.Context, c.Args().First(), c.Args().Tail()) },
	}
}
