package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/cmdline"
	"github.com/tarbitrator/tarbitrator/cli/pipe"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file defines the subcommands and flags of tnode pipe, and builds the credentials for the
// source and the sink. Package cli/pipe does the work.

// exitUndecided is the exit code of tnode pipe check when it reaches no verdict, as during concurrent writes.
const exitUndecided = 4

func pipeCommand() *cli.Command {
	both := func(more ...cli.Flag) []cli.Flag {
		return slices.Concat(more, []cli.Flag{&cli.BoolFlag{Name: "both", Usage: "also apply to the opposite direction"}}, sinkFlags())
	}
	return &cli.Command{
		Name:  "pipe",
		Usage: "replicate databases to another cluster, in one direction or both", ArgsUsage: "COMMAND", HideHelpCommand: true,
		Description: "These commands manage pipes; ID is the name of a pipe. " +
			"They connect to the pipe's source:\nthe host on this machine, or the one given with -f.",
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return usage(c, errors.New("unknown command: pipe "+c.Args().First()), false)
			}
			return cli.ShowSubcommandHelp(c)
		},
		Subcommands: []*cli.Command{
			pipeSubcommand(startPipe, &cli.Command{
				Name:      "start",
				Usage:     "start replication and wait for the initial sync; running it again only adds to the pipe",
				ArgsUsage: "[DATABASE...]",
				Description: "Without DATABASE, a new pipe replicates all current and future databases except log and audit.\n" +
					"As root on the sink, the command creates a dedicated account for the pipe; --sink-user root renews it.\n" +
					"With any other --sink-user, the pipe stores that account and its password.",
				Flags: both(toFlag(),
					&cli.StringFlag{
						Name:    "id",
						Aliases: []string{"i"},
						Usage:   "`ID` of the pipe to add to; with -t, it can also name a new pipe",
					},
					&cli.BoolFlag{Name: "all", Usage: "switch a pipe from a list of databases to all databases"},
					&cli.BoolFlag{Name: "users", Usage: "also replicate users and their privileges"},
					&cli.StringFlag{
						Name:  "as-site",
						Usage: "send to a hub as the site `NAME`: into DATABASE_NAME, and without DELETE, DROP and RENAME",
					},
					&cli.BoolFlag{Name: "merge", Usage: "join the sink's own databases, and with --users its accounts, of the same names"},
					&cli.DurationFlag{
						Name:        "interval",
						DefaultText: "1m with --as-site",
						Usage:       "send rows together every `TIME`, such as 1m, to save bytes on a thin link",
					},
					&cli.BoolFlag{Name: "no-wait", Usage: "do not wait for the initial sync"}),
			}),
			pipeSubcommand(func(c *cli.Context, t *pipe.Tool, args []string) error { return t.Status(c.Context, args) },
				&cli.Command{
					Name:      "status",
					Usage:     "show whether each database is being replicated and, if not, why",
					ArgsUsage: "[ID...]",
					Flags:     both(),
				}),
			pipeSubcommand(onDatabases((*pipe.Tool).Diff),
				&cli.Command{
					Name:      "diff",
					Usage:     "show how many entries of each WAL remain to be replicated",
					ArgsUsage: pipeArgsUsage,
					Flags:     both(),
				}),
			pipeSubcommand(onDatabases((*pipe.Tool).Stop),
				&cli.Command{Name: "stop", Usage: "pause one pipe or all pipes; no data is lost", ArgsUsage: pipeArgsUsage, Flags: both()}),
			pipeSubcommand(onDatabases((*pipe.Tool).Restart),
				&cli.Command{
					Name:      "restart",
					Usage:     "resume one pipe or all pipes, and send waiting rows now",
					ArgsUsage: pipeArgsUsage,
					Flags:     both(),
				}),
			pipeSubcommand(checkPipe, &cli.Command{
				Name: "check", Usage: "compare two clusters: settings, users, databases, tables and rows", ArgsUsage: pipeArgsUsage,
				Description: "Exit code: 0 equal, 1 different or a request was rejected, " +
					"3 a cluster is unreachable, 4 undecided, as when rows are changing.",
				Flags: append([]cli.Flag{
					toFlag(),
					&cli.BoolFlag{
						Name:  "fix",
						Usage: "create missing databases and resync missing rows; print SQL statements for the other differences",
					},
					&cli.BoolFlag{
						Name:  "any-order",
						Usage: "report a different column order only as a note; use it if clients name their columns",
					},
				}, sinkFlags()...),
			}),
			pipeSubcommand(skipTask, &cli.Command{Name: "skip", Usage: "skip a task that the sink rejects", ArgsUsage: "ID TASK"}),
			pipeSubcommand(removePipe, &cli.Command{
				Name: "remove", Usage: "remove a pipe; both clusters keep their rows", ArgsUsage: "ID",
				Flags: both(&cli.BoolFlag{Name: "force", Usage: "remove the pipe even if it is not paused"}),
			}),
		},
	}
}

const pipeArgsUsage = "[ID [DATABASE...]]"

type pipeAction func(c *cli.Context, t *pipe.Tool, args []string) error

// pipeSubcommand adds the flags and setup that all tnode pipe subcommands share to command.
func pipeSubcommand(act pipeAction, command *cli.Command) *cli.Command {
	from := &cli.StringFlag{
		Name:    "from",
		Aliases: []string{"f"},
		Usage:   "comma-separated `HOSTS` of the source: a:6030, a:6041 or https://a:6041",
	}
	asJSON := &cli.BoolFlag{Name: "json", Usage: "print the output as JSON"}
	command.Flags = slices.Concat([]cli.Flag{from}, command.Flags, []cli.Flag{asJSON}, hostFlags())
	hideBoolDefaults(command.Flags)
	command.OnUsageError, command.HideHelpCommand = hostUsage, true

	command.Action = func(c *cli.Context) (err error) {
		t := &pipe.Tool{
			Both:     c.Bool("both"),
			AnyOrder: c.Bool("any-order"),
			JSON:     c.Bool("json"),
			Out:      printable.NewWriter(os.Stdout),
			Log:      printable.NewWriter(os.Stderr),
		}
		defer t.Close()
		if t.Source, err = sourceAccess(c); err != nil {
			return err
		}
		if t.Sink, err = sinkAccess(c, t.Source.Config); err != nil {
			return err
		}

		if err = act(c, t, c.Args().Slice()); errors.Is(err, pipe.ErrUnreachable) {
			return &exitError{exitUnreachable, err}
		}
		return err
	}
	return command
}

// onDatabases returns the action of a command whose arguments have the form pipeArgsUsage.
func onDatabases(act func(t *pipe.Tool, ctx context.Context, ids, databases []string) error) pipeAction {
	return func(c *cli.Context, t *pipe.Tool, args []string) error {
		n := min(len(args), 1)
		return act(t, c.Context, args[:n], args[n:])
	}
}

func startPipe(c *cli.Context, t *pipe.Tool, databases []string) error {
	asSite := c.IsSet("as-site")
	switch {
	case asSite && !pipe.IsSiteName(c.String("as-site")):
		return usage(c, errors.New("--as-site needs a name of 1 to 31 lower-case letters, digits and underscores"), false)
	case asSite && len(databases) == 0:
		return usage(c, errors.New("--as-site needs the names of the databases to send"), false)
	case asSite && (t.Both || c.Bool("users")):
		return usage(c, errors.New("--as-site cannot be combined with --both or --users: a hub only receives tables and rows"), false)
	case len(t.Sink.Hosts) == 0 && c.String("id") == "":
		return usage(c, errors.New("specify the sink cluster with -t, or an existing pipe with -i"), false)
	case c.Bool("all") && len(databases) > 0:
		return usage(c, errors.New("specify either databases or --all, not both"), false)
	case t.Both && len(t.Sink.Hosts) > 0 && len(t.Source.Hosts) == 0:
		return usage(c, errors.New("--both requires -f: the address at which the other cluster reaches this one"), false)
	case !sql.IsPipeInterval(c.Duration("interval")):
		return usage(c, errors.New("--interval must be whole seconds up to 30m, or 0 to send rows at once"), false)
	}

	opts := pipe.StartOptions{
		ID: c.String("id"), Databases: databases, All: c.Bool("all"), Users: c.Bool("users"), Merge: c.Bool("merge"),
		Site: c.String("as-site"), Wait: !c.Bool("no-wait"),
	}
	if c.IsSet("interval") {
		opts.Interval = new(c.Duration("interval"))
	}
	return t.Start(c.Context, opts)
}

func checkPipe(c *cli.Context, t *pipe.Tool, args []string) error {
	n := min(len(args), 1)
	switch verdict, err := t.Check(c.Context, args[:n], args[n:], c.Bool("fix")); verdict {
	case pipe.Differs:
		return &exitError{exitFailed, nil}
	case pipe.Undecided:
		return &exitError{exitUndecided, nil}
	default:
		return err
	}
}

func skipTask(c *cli.Context, t *pipe.Tool, args []string) error {
	if len(args) != 2 {
		return usage(c, errors.New("expected a pipe ID and a task, as shown by tnode pipe status"), false)
	}
	return t.Skip(c.Context, args[0], args[1])
}

func removePipe(c *cli.Context, t *pipe.Tool, args []string) error {
	if len(args) != 1 {
		return usage(c, errors.New("expected one pipe ID, as shown by tnode pipe status"), false)
	}
	return t.Remove(c.Context, args[0], c.Bool("force"))
}

func toFlag() cli.Flag {
	return &cli.StringFlag{
		Name:    "to",
		Aliases: []string{"t"},
		Usage:   "`HOSTS` of the sink, in the same form as -f; its other hosts are discovered unless these are URLs",
	}
}

// sinkFlags returns the flags that override the source's credentials and CA for the sink.
func sinkFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "sink-user", Usage: "`USER` on the sink, if different from the source"},
		&cli.BoolFlag{
			Name:  "sink-password",
			Usage: "prompt for the sink password; the source password is sent only to sink hosts given with -t",
		},
		&cli.StringFlag{Name: "sink-password-file", Usage: "`FILE` whose first line is the sink password"},
		&cli.StringFlag{Name: "sink-ca", Usage: "use TLS for the sink, with the CA certificates in `FILE`"},
	}
}

func hostList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// sourceAccess returns the hosts and credentials of the source cluster.
func sourceAccess(c *cli.Context) (a pipe.Access, err error) {
	a.Hosts = hostList(c.String("from"))
	if len(a.Hosts) > 0 {
		if c.IsSet("host") || c.IsSet("port") || c.IsSet("config") {
			return a, usage(c, errors.New("-f specifies the source and cannot be combined with -h, -P or -c"), false)
		}
		if err := c.Set("host", "localhost"); err != nil { // prevents connectionConfig from using the local Unix socket
			return a, err
		}
	}

	if a.Config, err = connectionConfig(c); err != nil {
		return a, err
	}
	a.CA, err = readCAFile(c.String("ca"))
	return a, err
}

// sinkAccess returns the hosts and credentials of the sink. The credentials default to those of the
// source, but a secret password is reused only for hosts that the operator named with -t.
func sinkAccess(c *cli.Context, source client.Config) (a pipe.Access, err error) {
	a = pipe.Access{Hosts: hostList(c.String("to")), Config: source}
	a.ExplicitUser, a.ExplicitCA = c.IsSet("sink-user"), c.IsSet("sink-ca")
	a.Config.User, a.Config.TLS = cmp.Or(c.String("sink-user"), c.String("user")), nil
	if ca := cmp.Or(c.String("sink-ca"), c.String("ca")); ca != "" || c.Bool("tls") || c.IsSet("cert") {
		if a.Config.TLS, err = client.TLS(ca, c.String("cert"), c.String("key")); err == nil {
			a.CA, err = readCAFile(ca)
		}
		if err != nil {
			return a, &exitError{exitUsage, err}
		}
	}

	secret := source.Password != client.DefaultConfig().Password
	needsPassword := secret || c.Bool("sink-password")
	if len(a.Hosts) == 0 && !c.IsSet("sink-password-file") && needsPassword { // the sink may have a different owner
		a.Config.Password = ""
		a.PromptPassword = func(hosts string) (string, error) {
			password, err := cmdline.AskPassword(c.Context, "Password at the sink "+hosts+": ")
			if err != nil {
				return "", fmt.Errorf("sink %s needs its own password; "+
					"the source password is not sent to it: %w (scripts use --sink-password-file)", hosts, err)
			}
			return password, nil
		}
		return a, nil
	}
	a.Config.Password, err = readPassword(c, "sink-password", c.Bool("sink-password"), "Password at the sink: ", source.Password)
	return a, err
}

// readCAFile returns the contents of a CA certificate file, or "" if file is empty.
func readCAFile(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	pem, err := os.ReadFile(file)
	return string(pem), err
}
