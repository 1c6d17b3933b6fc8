package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file defines the flags of tnode import and tnode export. Package cli/csvfile does the work.

func csvFlags(more ...cli.Flag) []cli.Flag {
	return append(append(hostFlags(),
		&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` of the table"},
		&cli.StringFlag{Name: "table", Usage: "`TABLE` or super table, spelled as SHOW lists it"},
		&cli.StringFlag{Name: "delimiter", Value: ",", Usage: "`CHARACTER` between fields: ',', ';', '|' or 'tab'"},
		&cli.BoolFlag{Name: "decimal-comma", Usage: "numbers are written as 1,5 instead of 1.5"},
		&cli.BoolFlag{Name: "restart", Usage: "start from the beginning instead of resuming an interrupted run"},
	), more...)
}

func importCommand() *cli.Command {
	return &cli.Command{
		Name: "import", Usage: "insert the lines of a CSV file into an existing table", ArgsUsage: "FILE",
		Description: "The first line names the columns; for a super table, also tbname and the tags.\n" +
			"To resume an interrupted import, run the same command again.\n" +
			"The exit code is 4 if some lines were rejected and all others were stored.",
		Flags: csvFlags(
			&cli.StringFlag{Name: "timezone", Value: "UTC", Usage: "time `ZONE` of times without an offset, such as Europe/Berlin"},
			&cli.StringFlag{Name: "rejects", DefaultText: "FILE.rejected", Usage: "write rejected lines to `PATH`, and keep the checkpoint next to it"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing file of rejected lines"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			zone, err := time.LoadLocation(c.String("timezone"))
			if err != nil {
				return usage(c, fmt.Errorf("--timezone: %w", err), false)
			}
			job, err := csvJob(c)
			if err != nil {
				return err
			}
			defer job.Client.Close()
			err = csvfile.Import(c.Context, job, zone, cmp.Or(c.String("rejects"), job.Path+".rejected"))
			if errors.Is(err, csvfile.ErrRejected) {
				return &exitError{exitRejected, err}
			}
			return withExitCode(err)
		},
	}
}

func exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "write the rows of a table to a CSV file", ArgsUsage: "FILE",
		Description: "FILE appears only when it is complete. To resume an interrupted\n" +
			"export, run the same command again. For a query or standard output, use tnode sql --format csv.",
		Flags: csvFlags(
			&cli.StringFlag{Name: "from", Usage: "export only rows at or after `TIME`, such as '2026-12-22 08:00:00'; local time unless it has an offset"},
			&cli.StringFlag{Name: "to", Usage: "export only rows before `TIME`"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing FILE"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			from, to, err := timeRange(c)
			if err != nil {
				return usage(c, err, false)
			}
			job, err := csvJob(c)
			if err != nil {
				return err
			}
			defer job.Client.Close()
			return withExitCode(csvfile.Export(c.Context, job, from, to))
		},
	}
}

var delimiters = map[string]byte{",": ',', ";": ';', "|": '|', "tab": '\t', "\t": '\t'}

// csvJob reads csvFlags and connects. The caller must close the job's client.
func csvJob(c *cli.Context) (job csvfile.Job, err error) {
	job = csvfile.Job{
		Table:  sql.TableName{Database: c.String("database"), Name: c.String("table")},
		Format: csvfile.Format{Delimiter: delimiters[c.String("delimiter")], DecimalComma: c.Bool("decimal-comma")},
		Path:   c.Args().First(), Overwrite: c.Bool("overwrite"), Restart: c.Bool("restart"), Log: os.Stderr,
	}
	switch {
	case c.NArg() != 1 || job.Path == "" || job.Path == "-":
		err = errors.New("expected the name of one file")
	case job.Table.Database == "" || job.Table.Name == "":
		err = errors.New("--database and --table are required")
	case job.Format.Delimiter == 0:
		err = errors.New("--delimiter must be ',', ';', '|' or 'tab'")
	default:
		err = cmp.Or(sql.CheckDatabaseName(job.Table.Database), sql.CheckTableName(job.Table.Name))
	}
	if err != nil {
		return job, usage(c, err, false)
	}
	job.Client, err = dial(c)
	return job, err
}
