package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func databaseFlag(usage string) cli.Flag {
	return &cli.StringSliceFlag{Name: "database", Aliases: []string{"d"}, Usage: usage}
}

func backupCommand() *cli.Command {
	return &cli.Command{
		Name: "backup", Usage: "take a backup of a running cluster into a new directory, or - for standard output",
		ArgsUsage:   "DIR|-",
		Description: "Options stand before DIR. If it is interrupted, the same command goes on.",
		Flags: append(hostFlags(),
			databaseFlag("only this `DATABASE`; may be given several times"),
			&cli.StringFlag{Name: "base", Usage: "share the days that have not changed with the `EARLIER` backup; each stays whole without the other"},
			&cli.IntFlag{Name: "keep", DefaultText: "DIR is the backup", Usage: "add a backup to the series in DIR, with the newest as its base, and remove all but the newest `N`; incomplete backups do not push out complete ones"},
		),
		Subcommands: []*cli.Command{{
			Name: "verify", Usage: "read all of a backup and check it", ArgsUsage: "DIR|FILE|-", OnUsageError: usage,
			Action: func(c *cli.Context) error {
				from, err := onlyArgument(c)
				if err != nil {
					return err
				}
				return backups.New(nil, os.Stderr).Verify(from)
			},
		}},
		OnUsageError: hostUsage,
		Action:       takeBackup,
	}
}

func takeBackup(c *cli.Context) error {
	to, err := onlyArgument(c)
	if err != nil {
		return err
	}
	switch series := c.IsSet("keep"); {
	case series && c.Int("keep") < 1:
		err = errors.New("--keep takes 1 or more")
	case series && c.IsSet("base"):
		err = errors.New("--keep finds the base by itself: leave --base out")
	case to == "-" && (series || c.IsSet("base")):
		err = errors.New("a stream has all rows: --base and --keep are for directories")
	case to == "-" && term.IsTerminal(int(os.Stdout.Fd())):
		err = errors.New("a backup is no text for a terminal: send it to a file or a program")
	}
	if err != nil {
		return usage(c, err, false)
	}
	cluster, err := dial(c)
	if err != nil {
		return err
	}
	defer cluster.Close()
	tool, databases := backups.New(cluster, os.Stderr), c.StringSlice("database")
	switch {
	case to == "-":
		return reached(tool.Stream(c.Context, databases, os.Stdout))
	case c.IsSet("keep"):
		return reached(tool.SaveNext(c.Context, databases, to, c.Int("keep")))
	}
	return reached(tool.Save(c.Context, databases, to, c.String("base")))
}

func restoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", Usage: "put a backup back into a cluster, - for standard input",
		ArgsUsage:   "DIR|FILE|-",
		Description: "Options stand before DIR. A database that exists is left alone without --merge or --overwrite.",
		Flags: append(hostFlags(),
			databaseFlag("only this `DATABASE` of the backup; may be given several times"),
			&cli.StringSliceFlag{Name: "table", Usage: "only this `TABLE`, or all that are made of this super table; may be given several times"},
			&cli.BoolFlag{Name: "users", Usage: "restore no rows, but the missing users with their passwords and grants; existing users are not changed"},
			&cli.StringFlag{Name: "from", Usage: "only rows at or after `TIME`, such as '2026-12-22 08:00:00'; local time unless it has an offset"},
			&cli.StringFlag{Name: "to", Usage: "only rows before `TIME`"},
			&cli.StringFlag{Name: "as", Usage: "call the database `NAME`, and create it with REPLICATE 0 so that no pipe ships it"},
			&cli.IntFlag{Name: "replica", Usage: "create databases with `N` replicas instead of as many as they had"},
			&cli.BoolFlag{Name: "merge", Usage: "add what an existing database lacks; no existing value is changed"},
			&cli.BoolFlag{Name: "overwrite", Usage: "like --merge, but the values and tags of the backup replace existing ones"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			from, err := onlyArgument(c)
			if err != nil {
				return err
			}
			if c.Bool("merge") && c.Bool("overwrite") {
				return usage(c, errors.New("--merge or --overwrite, not both"), false)
			}
			if c.Bool("users") && slices.ContainsFunc([]string{"database", "table", "from", "to", "as", "replica", "merge", "overwrite"}, c.IsSet) {
				return usage(c, errors.New("--users restores no rows: restore the databases first, then run it without their options"), false)
			}
			start, end, err := timeRange(c)
			if err != nil {
				return usage(c, err, false)
			}
			cluster, err := dial(c)
			if err != nil {
				return err
			}
			defer cluster.Close()
			tool := backups.New(cluster, os.Stderr)
			if c.Bool("users") {
				return reached(tool.LoadUsers(c.Context, from))
			}
			return reached(tool.Load(c.Context, from, backups.Choice{
				Databases: c.StringSlice("database"), Tables: c.StringSlice("table"), As: c.String("as"), Replica: c.Int("replica"),
				Merge: c.Bool("merge"), Overwrite: c.Bool("overwrite"), From: start, To: end,
			}))
		},
	}
}

// timeRange reads --from and --to. A flag that is not set gives the zero time.
func timeRange(c *cli.Context) (from, to time.Time, err error) {
	for flag, t := range map[string]*time.Time{"from": &from, "to": &to} {
		if c.IsSet(flag) {
			ts, err := sql.ParseTime(c.String(flag), time.Local, sql.Nanosecond)
			if err != nil {
				return from, to, fmt.Errorf("--%s: %w", flag, err)
			}
			*t = sql.Nanosecond.Time(ts)
		}
	}
	if !to.IsZero() && !from.Before(to) {
		err = errors.New("--from must be earlier than --to")
	}
	return from, to, err
}

// onlyArgument returns the command's single argument, or a usage error.
func onlyArgument(c *cli.Context) (string, error) {
	if c.NArg() != 1 {
		return "", usage(c, errors.New("name one directory, or -; options stand before it"), false)
	}
	return c.Args().First(), nil
}

// patience is how long a running backup or restore waits for an unreachable host.
const patience = time.Minute

// dial returns a client configured by hostFlags. It first checks that a host responds, so that a
// wrong address fails quickly.
func dial(c *cli.Context) (*client.Client, error) {
	config, err := connection(c)
	if err != nil {
		return nil, err
	}
	first, err := client.New(config)
	if err != nil {
		return nil, err
	}
	defer first.Close()
	if _, err := first.Query(c.Context, "SELECT SERVER_VERSION()"); err != nil {
		return nil, reached(err)
	}
	config.Unreachable, config.Timeout = patience, patience
	return client.New(config)
}
