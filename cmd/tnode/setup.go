package main

import (
	"errors"
	"os"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/cli/setup"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// This file defines the flags of tnode init, tnode invite and tnode join. Package cli/setup does the work.

func initCommand() *cli.Command {
	return &cli.Command{
		Name: "init", Usage: "configure and start the first host of a cluster", ArgsUsage: "[HOST [HOST]]",
		Description: "List this host, and then the second one. The command prints the line with which the second host joins.\n" +
			"On a terminal, it asks for the hosts, the arbitrator and TLS if you omit them. " +
			"On a configured host, it changes only what you give.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "arbitrator", Aliases: []string{"a"}, Usage: "`HOST` that runs tarbitrator; HOST,HOST adds a spare"},
			&cli.StringFlag{
				Name: "service-address",
				Usage: "unused `ADDRESS` in the subnet of the data hosts, such as 10.0.0.50/24; " +
					"clients connect to it, and it moves to the other host in a failover",
			},
			&cli.BoolFlag{
				Name: "tls", DisableDefaultText: true,
				Usage: "serve clients with TLS, from a new certificate authority (CA); " +
					"a new cluster does so unless you give --tls=false",
			},
			&cli.StringFlag{Name: "tls-names", Usage: "add `NAMES` or addresses at which clients reach the hosts, separated by commas"},
			&cli.StringFlag{Name: "ca-key", Usage: "`FILE` from which --tls copies the CA; if it is missing, this host's CA is put there"},
			&cli.StringFlag{
				Name:  "enrol-key",
				Usage: "`FILE` with the enrolment key that the arbitrator requires, or - for standard input (see tarbitrator key)",
			},
			&cli.StringFlag{
				Name:  "name",
				Usage: "`NAME` of a new cluster, for the console and alerts; ALTER CLUSTER NAME names an existing one",
			},
			&cli.StringFlag{
				Name: "from",
				Usage: "rebuild a site that has lost all data hosts from the newest backup in `DIR`; " +
					"the hosts and all flags default to the saved ones",
			},
			recoveryKeyFlag("on a terminal, --from asks for it"),
			&cli.BoolFlag{Name: "without-key", Usage: "with --from, restore only the databases and streams"},
		}, setupFlags()...),
		Action: func(c *cli.Context) error { return withSetupExitCode(setupTool(c).Init(c.Context)) },
	}
}

func inviteCommand() *cli.Command {
	return &cli.Command{
		Name: "invite", Usage: "print the command with which another host joins this cluster",
		Description: "Run it as root on any running data host. " +
			"The token admits one host within an hour, and revokes the previous token.\n" +
			"Keep it secret until it is used, because a host has full control of the cluster.",
		Flags:  []cli.Flag{localConfigFlag()},
		Action: withoutArguments(func(c *cli.Context) error { return withSetupExitCode(setupTool(c).Invite(c.Context)) }),
	}
}

func joinCommand() *cli.Command {
	return &cli.Command{
		Name: "join", Usage: "add this host to a cluster, or replace a dead host", ArgsUsage: "HOST TOKEN",
		Description: "tnode init and tnode invite print this command. " +
			"It copies the settings, keys and CA of HOST, and starts this host.\n" +
			"You can repeat it after an interruption. On a member of the cluster, it only updates those files.",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{
				Name:  "replace",
				Usage: "take the place of the dead host with this machine's name; the cluster then refuses its old data directory",
			},
		}, setupFlags()...),
		Action: func(c *cli.Context) error {
			if c.NArg() != 2 {
				return usage(c, errors.New("expected HOST and TOKEN: run tnode invite on a host of the cluster"), false)
			}
			return withSetupExitCode(setupTool(c).Join(c.Context, c.Args().Get(0), c.Args().Get(1)))
		},
	}
}

// setupFlags returns the flags that tnode init and tnode join share.
func setupFlags() []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{
			Name:  "set",
			Value: new(textList),
			Usage: "set any other configuration key, as `KEY=VALUE`; repeat the flag for several",
		},
		&cli.BoolFlag{
			Name:  "no-start",
			Usage: "only write the files; this is the default without systemd, or with another configuration file",
		},
		localConfigFlag(),
	}
}

// setupTool returns the Tool for the command line. A flag that the command lacks has its zero value.
func setupTool(c *cli.Context) *setup.Tool {
	options := setup.Options{
		ConfigFile:     configFile(c.String("config")),
		Hosts:          c.Args().Slice(),
		NoStart:        c.Bool("no-start"),
		Name:           c.String("name"),
		Arbitrator:     c.String("arbitrator"),
		ServiceAddress: c.String("service-address"),
		EnrolKey:       c.String("enrol-key"),
		TLS:            c.Bool("tls"),
		TLSNames:       c.String("tls-names"),
		CAKey:          c.String("ca-key"),
		From:           c.String("from"),
		WithoutKey:     c.Bool("without-key"),
		Replace:        c.Bool("replace"),
		IsSet:          c.IsSet,
	}
	if lines, ok := c.Generic("set").(*textList); ok {
		options.Set = *lines
	}

	return &setup.Tool{
		Options:      options,
		Out:          c.App.Writer,
		Log:          c.App.ErrWriter,
		RecoveryKey:  func() (string, error) { return readRecoveryKey(c) },
		SocketClient: socketClient,
		DialRunning:  func() (*client.Client, conf.Config, error) { return dialLocal(c) },
	}
}

// withSetupExitCode adds an exit code to an error of package setup.
func withSetupExitCode(err error) error {
	if mistake, ok := errors.AsType[*setup.UsageError](err); ok {
		return &exitError{exitUsage, mistake}
	}
	if errors.Is(err, setup.ErrToken) {
		return withExitCode(err)
	}
	return err
}

func recoveryKeyFlag(effect string) cli.Flag {
	return &cli.StringFlag{
		Name:  "recovery-key",
		Usage: "`FILE` with the key that tnode backup schedule has printed; " + effect,
	}
}

func readRecoveryKey(c *cli.Context) (string, error) {
	switch {
	case c.IsSet("recovery-key"):
		return cmdline.ReadPasswordFile(c.String("recovery-key"))
	case term.IsTerminal(int(os.Stdin.Fd())):
		return cmdline.AskPassword(c.Context, "Recovery key: ")
	}
	return "", errors.New("expected the key that tnode backup schedule has printed: add --recovery-key FILE")
}
