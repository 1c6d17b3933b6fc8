package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// This file defines the flags of tnode backup and tnode restore. Package cli/backups does
// the work.

func databaseFlag(usage string) cli.Flag {
	return &cli.StringSliceFlag{Name: "database", Aliases: []string{"d"}, Usage: usage}
}

func backupCommand() *cli.Command {
	return &cli.Command{
		Name: "backup", Usage: "back up a running cluster to a new directory, or to standard output (-)",
		ArgsUsage:   "DIR|-",
		Description: "To resume an interrupted backup, run the same command again.",
		Flags: append(hostFlags(),
			databaseFlag("back up only this `DATABASE`; can be repeated"),
			&cli.IntFlag{
				Name:        "keep",
				DefaultText: "DIR is the backup",
				Usage: "add an incremental backup to the series in DIR, and remove all but the newest `N`; " +
					"incomplete backups never displace complete ones",
			},
		),
		Subcommands: []*cli.Command{scheduleCommand(), backupJobCommand(), {
			Name: "verify", Usage: "read a whole backup and verify its integrity", ArgsUsage: "DIR|FILE|-", OnUsageError: usage,
			Flags: []cli.Flag{recoveryKeyFlag("it reveals changed files")},
			Action: func(c *cli.Context) error {
				from, err := onlyArgument(c)
				if err != nil {
					return err
				}
				tool := backups.New(nil, os.Stderr)
				if tool.RecoveryKey, err = givenRecoveryKey(c); err != nil {
					return err
				}
				return tool.Verify(from)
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
		err = errors.New("--keep must be at least 1")
	case series && to == "-":
		err = errors.New("--keep requires a directory; a streamed backup always contains all rows")
	case to == "-" && term.IsTerminal(int(os.Stdout.Fd())):
		err = errors.New("cannot write a backup to a terminal; redirect the output to a file or a program")
	}
	if err != nil {
		return usage(c, err, false)
	}
	if to != "-" {
		if err := mounts.CheckVolume(to); err != nil { // a backup must outlive its container
			return err
		}
	}

	cluster, err := dial(c)
	if err != nil {
		return err
	}
	defer cluster.Close()

	tool, databases := backups.New(cluster, os.Stderr), c.StringSlice("database")
	switch {
	case to == "-":
		return withExitCode(tool.Stream(c.Context, databases, os.Stdout))
	case c.IsSet("keep"):
		return withExitCode(tool.SaveNext(c.Context, databases, to, c.Int("keep")))
	}
	return withExitCode(tool.Save(c.Context, databases, to))
}

func restoreCommand() *cli.Command {
	return &cli.Command{
		Name: "restore", Usage: "restore a backup into a cluster; - reads standard input",
		ArgsUsage:   "DIR|FILE|-",
		Description: "An existing database is changed only with --merge or --overwrite." + whichRecovery,
		Flags: append(hostFlags(),
			databaseFlag("restore only this `DATABASE`; can be repeated"),
			&cli.StringSliceFlag{
				Name:  "table",
				Usage: "restore only this `TABLE`, or all child tables if it is a super table; can be repeated",
			},
			&cli.BoolFlag{
				Name:  "users",
				Usage: "restore missing users with their passwords and grants, instead of rows; existing users are not changed",
			},
			recoveryKeyFlag("with it, changed files are skipped; on a terminal, --users asks for it"),
			&cli.BoolFlag{Name: "without-key", Usage: "with --users, accept accounts that no recovery key authenticates"},
			&cli.StringFlag{
				Name:  "from",
				Usage: "restore only rows at or after `TIME`, such as 2026-12-22T08:00+01:00; the offset is optional in the cluster's zone",
			},
			&cli.StringFlag{Name: "to", Usage: "restore only rows before `TIME`"},
			&cli.StringFlag{Name: "as", Usage: "restore the database as `NAME`, with REPLICATE 0 so that no pipe replicates it"},
			&cli.IntFlag{Name: "replica", DefaultText: "as in the backup", Usage: "create databases with `N` replicas"},
			&cli.BoolFlag{Name: "merge", Usage: "add missing data to an existing database; existing values are not changed"},
			&cli.BoolFlag{Name: "overwrite", Usage: "like --merge, but the values and tags of the backup replace existing ones"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			from, err := onlyArgument(c)
			if err != nil {
				return err
			}
			if c.Bool("merge") && c.Bool("overwrite") {
				return usage(c, errors.New("--merge and --overwrite are mutually exclusive"), false)
			}
			rowFlags := []string{"database", "table", "from", "to", "as", "replica", "merge", "overwrite"}
			if c.Bool("users") && slices.ContainsFunc(rowFlags, c.IsSet) {
				return usage(c, errors.New("--users restores no rows: "+
					"restore the databases first, then run --users without the flags for databases"), false)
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
			if err := checkRangeInCluster(c, cluster); err != nil {
				return err
			}

			tool := backups.New(cluster, os.Stderr)
			if tool.RecoveryKey, err = givenRecoveryKey(c); err != nil {
				return err
			}
			if c.Bool("users") {
				return withExitCode(restoreUsers(c, tool, from))
			}
			return withExitCode(tool.Restore(c.Context, from, backups.Selection{
				Databases: c.StringSlice("database"), Tables: c.StringSlice("table"), As: c.String("as"), Replica: c.Int("replica"),
				Merge: c.Bool("merge"), Overwrite: c.Bool("overwrite"), From: start, To: end,
			}))
		},
	}
}

func restoreUsers(c *cli.Context, tool *backups.Tool, from string) error {
	if c.Bool("without-key") {
		return tool.RestoreUsers(c.Context, from, "", nil)
	}
	return tool.RestoreUsers(c.Context, from, tool.RecoveryKey, func() (string, error) { return readRecoveryKey(c) })
}

// givenRecoveryKey returns the key of --recovery-key, or "" without that flag.
func givenRecoveryKey(c *cli.Context) (string, error) {
	if !c.IsSet("recovery-key") {
		return "", nil
	}
	key, err := readRecoveryKey(c)
	if err == nil && key == "" { // it would pass for no key
		err = fmt.Errorf("read the recovery key: %s is empty", c.String("recovery-key"))
	}
	return key, err
}

// onlyArgument returns the command's single argument, or a usage error.
func onlyArgument(c *cli.Context) (string, error) {
	if c.NArg() != 1 {
		return "", usage(c, errors.New("expected one directory or \"-\""), false)
	}
	return c.Args().First(), nil
}

// retryTimeout is how long a running backup, restore, import or export waits for an unreachable host.
const retryTimeout = time.Minute

// dial returns a client configured by hostFlags. It first checks that a host responds, so that a
// wrong address fails quickly.
func dial(c *cli.Context) (*client.Client, error) {
	config, err := checkedConfig(c)
	if err != nil {
		return nil, err
	}
	return client.New(config)
}

// checkedConfig returns the configuration for dial, once a host has accepted it.
func checkedConfig(c *cli.Context) (client.Config, error) {
	config, err := connectionConfig(c)
	if err != nil {
		return config, err
	}

	first, err := client.New(config)
	if err != nil {
		return config, err
	}
	defer first.Close()
	if _, err := first.Query(c.Context, "SELECT SERVER_VERSION()"); err != nil {
		return config, withExitCode(err)
	}

	// The host has responded, so the address is right. From now on, wait for a host that is briefly unreachable.
	config.Unreachable, config.Timeout = retryTimeout, retryTimeout
	return config, nil
}
