package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/migrate"
	"github.com/tarbitrator/tarbitrator/client"
)

// This file defines the flags of tnode migrate. Package cli/migrate does the work.

func migrateCommand() *cli.Command {
	return &cli.Command{
		Name: "migrate", Usage: "copy a database from InfluxDB 1.x, and verify the copy",
		Description: "Run the same command again in the same directory to resume, or to copy the points that have arrived since.\n" +
			"The exit code is 4 if some points were rejected and all others were stored.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "`SOURCE` as influxdb://[USER@]HOST[:PORT]/DATABASE, or influxdbs:// for TLS"},
			&cli.StringFlag{
				Name:  "from-password-file",
				Usage: "`FILE` whose first line is the password of the source's USER; without it, the command prompts",
			},
			&cli.BoolFlag{Name: "dry-run", Usage: "print the tables, counts and obstacles, and change nothing"},
			&cli.BoolFlag{Name: "verify", Usage: "compare every value instead of copying; the next copy repairs the differences"},
			&cli.StringFlag{Name: "since", Usage: "leave out the points before `DATE`, such as 2026-12-01, in UTC"},
			&cli.StringFlag{
				Name:        "database",
				Aliases:     []string{"d"},
				DefaultText: "the source's name",
				Usage:       "`DATABASE` for the default retention policy; others go to DATABASE_POLICY",
			},
		}, hostFlags()...),
		OnUsageError: hostUsage,
		Action:       runMigrate,
	}
}

// migrateHeapBytes keeps the garbage of a large plan from doubling the memory. It is a soft limit.
const migrateHeapBytes = 150 << 20

func runMigrate(c *cli.Context) error {
	job, err := migrateJob(c)
	if err != nil {
		return usage(c, err, false)
	}

	if job.Source.Password, err = readPassword(c, "from-password", job.Source.User != "", "Password for InfluxDB: ", ""); err != nil {
		return err
	}
	config, err := checkedConfig(c)
	if err != nil {
		return err
	}
	config.Copy = true
	if job.Client, err = client.New(config); err != nil {
		return err
	}
	defer job.Client.Close()

	debug.SetMemoryLimit(migrateHeapBytes)
	switch {
	case c.Bool("dry-run"):
		err = migrate.Plan(c.Context, job)
	case c.Bool("verify"):
		err = migrate.Verify(c.Context, job)
	default:
		err = migrate.Copy(c.Context, job)
	}
	if errors.Is(err, migrate.ErrRejected) {
		return &exitError{exitRejected, err}
	}
	return withExitCode(err)
}

// migrateJob checks the flags. Its errors repeat no argument, because that may be a password.
func migrateJob(c *cli.Context) (job migrate.Job, err error) {
	if c.Args().Present() {
		return job, errors.New("expected only flags; passwords are prompted for, or read from files")
	}
	if c.Bool("dry-run") && c.Bool("verify") {
		return job, errors.New("--dry-run cannot be combined with --verify")
	}

	if job.Source, err = migrate.ParseSource(c.String("from")); err != nil {
		return job, fmt.Errorf("--from: %w", err)
	}
	if c.IsSet("since") {
		if job.Since, err = migrate.ParseDay(c.String("since")); err != nil {
			return job, fmt.Errorf("--since: %w", err)
		}
	}

	job.Database = cmp.Or(c.String("database"), job.Source.Database)
	job.Checkpoint = job.Database + ".migration"
	job.Out, job.Log = os.Stdout, os.Stderr
	return job, nil
}
