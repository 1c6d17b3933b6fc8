package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/cli/shell"
	"github.com/tarbitrator/tarbitrator/client"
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
		Name: "import", Usage: "insert the lines of a CSV or line protocol file", ArgsUsage: "FILE",
		Description: "The first line of a CSV file names the columns. FILE may be compressed with gzip, and - is standard input.\n" +
			"To resume an interrupted import, run the same command again.\n" +
			"The exit code is 4 if some lines were rejected and all others were stored. It is 1 if most lines overwrite each other.",
		Flags: csvFlags(
			&cli.BoolFlag{
				Name:  "dry-run",
				Usage: "read the whole file, show the schema, the first rows and the summary, and store nothing",
			},
			&cli.BoolFlag{Name: "create", Usage: "create a super table from the columns of the file, or add those that it lacks"},
			&cli.StringFlag{Name: "tags", Usage: "with --create, the comma-separated `COLUMNS` that identify a device"},
			&cli.StringFlag{
				Name:  "format",
				Value: string(csvfile.CSV),
				Usage: "`FORMAT` of the file: csv, taos (CSV from TDengine's shell), or lp (line protocol, without --table)",
			},
			&cli.StringFlag{
				Name:        "encoding",
				DefaultText: "utf-8",
				Usage:       "`ENCODING` of a file without a byte order mark, such as windows-1252, shift_jis or gbk",
			},
			&cli.StringFlag{Name: "time-column", Usage: "`COLUMN` with the time, or several that are joined by spaces, such as Date,Time"},
			&cli.StringFlag{
				Name:  "time-format",
				Usage: "`FORMAT` of times other than ISO 8601: s, ms, us or ns for Unix time, or a pattern such as '%d.%m.%Y %H:%M:%S'",
			},
			&cli.BoolFlag{
				Name:  "allow-unlikely-times",
				Usage: "accept a Unix time that seems to have another unit than --time-format, such as one in January 1970",
			},
			&cli.StringFlag{
				Name:  "timezone",
				Value: "UTC",
				Usage: "time `ZONE` of times without an offset, such as Europe/Berlin or +01:00",
			},
			&cli.GenericFlag{
				Name:  "null",
				Value: new(textList),
				Usage: "`TEXT` that means no value, such as NA; repeat the flag for several",
			},
			&cli.StringFlag{Name: "skip-columns", Usage: "comma-separated `COLUMNS` to omit"},
			&cli.IntFlag{Name: "skip-lines", Usage: "ignore the first `N` lines"},
			&cli.StringFlag{Name: "header", Usage: "comma-separated `NAMES` of the columns, if no line names them"},
			&cli.StringFlag{
				Name:        "rejects",
				DefaultText: "FILE.rejected",
				Usage:       "write rejected lines to `PATH`, and keep the checkpoint and temporary files next to it",
			},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing file of rejected lines"},
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			options, err := importOptions(c)
			if err != nil {
				return usage(c, err, false)
			}

			job, _, err := csvJob(c, options.Syntax)
			if err != nil {
				return err
			}
			defer job.Client.Close()
			if options.DryRun {
				// In a dry run, the report is the command's result.
				job.Log = os.Stdout
			}

			err = csvfile.Import(c.Context, job, options)
			if errors.Is(err, csvfile.ErrRejected) {
				return &exitError{exitRejected, err}
			}
			return withExitCode(err)
		},
	}
}

// textList is a flag that may be repeated. Unlike cli.StringSlice, it does not split -999,0 at the comma.
type textList []string

func (l *textList) Set(s string) error {
	*l = append(*l, s)
	return nil
}

func (l *textList) String() string { return strings.Join(*l, " ") }

func importOptions(c *cli.Context) (o csvfile.Options, err error) {
	list := func(flag string) []string {
		return strings.FieldsFunc(c.String(flag), func(r rune) bool { return r == ',' })
	}
	name := c.Args().First()
	if name == csvfile.Stdin {
		name = "stdin"
	}

	o = csvfile.Options{
		Syntax:      csvfile.Syntax(c.String("format")),
		Encoding:    c.String("encoding"),
		TimeFormat:  c.String("time-format"),
		TimeColumns: list("time-column"),
		SkipColumns: list("skip-columns"),
		Nulls:       *c.Generic("null").(*textList),
		Header:      c.String("header"),
		SkipLines:   c.Int("skip-lines"),
		Create:      c.Bool("create"),
		Tags:        list("tags"),
		DryRun:      c.Bool("dry-run"),
		Rejects:     cmp.Or(c.String("rejects"), name+".rejected"),

		AllowUnlikelyTimes: c.Bool("allow-unlikely-times"),
	}

	if c.IsSet("timezone") {
		if o.Zone, err = csvfile.ParseZone(c.String("timezone")); err != nil {
			return o, fmt.Errorf("--timezone: %w", err)
		}
	}
	return o, o.Check()
}

func exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "write the rows of a table to a CSV file", ArgsUsage: "FILE",
		Description: "FILE appears only when it is complete. To resume an interrupted\n" +
			"export, run the same command again. For a query or standard output, use tnode sql --format csv.",
		Flags: csvFlags(
			&cli.StringFlag{
				Name:  "from",
				Usage: "export only rows at or after `TIME`, such as '2026-12-22 08:00:00'; local time unless it has an offset",
			},
			&cli.StringFlag{Name: "to", Usage: "export only rows before `TIME`"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing FILE"},
			staleFlag(),
		),
		OnUsageError: hostUsage,
		Action: func(c *cli.Context) error {
			from, to, err := timeRange(c)
			if err != nil {
				return usage(c, err, false)
			}
			if c.Args().First() == csvfile.Stdin {
				return usage(c, errors.New("expected the name of a file; for standard output, use tnode sql --format csv"), false)
			}

			job, config, err := csvJob(c, csvfile.CSV)
			if err != nil {
				return err
			}
			defer job.Client.Close()
			export := func() error { return csvfile.Export(c.Context, job, from, to) }
			return withExitCode(shell.Read(c.Context, job.Client, config, job.Log, export))
		},
	}
}

var delimiters = map[string]byte{",": ',', ";": ';', "|": '|', "tab": '\t', "\t": '\t'}

// csvJob reads csvFlags and connects. The caller must close the job's client.
func csvJob(c *cli.Context, syntax csvfile.Syntax) (job csvfile.Job, config client.Config, err error) {
	job = csvfile.Job{
		Table:  sql.TableName{Database: c.String("database"), Name: c.String("table")},
		Format: csvfile.Format{Delimiter: delimiters[c.String("delimiter")], DecimalComma: c.Bool("decimal-comma")},
		Path:   c.Args().First(), Overwrite: c.Bool("overwrite"), Restart: c.Bool("restart"), Log: os.Stderr,
	}

	switch {
	case c.NArg() != 1 || job.Path == "":
		err = errors.New("expected the name of one file")
	case syntax == csvfile.LineProtocol && job.Table.Database != "" && job.Table.Name == "":
		err = sql.CheckDatabaseName(job.Table.Database)
	case syntax == csvfile.LineProtocol:
		err = errors.New("line protocol needs --database, and no --table")
	case job.Table.Database == "" || job.Table.Name == "":
		err = errors.New("--database and --table are required")
	case job.Format.Delimiter == 0:
		err = errors.New("--delimiter must be ',', ';', '|' or 'tab'")
	default:
		err = cmp.Or(sql.CheckDatabaseName(job.Table.Database), sql.CheckTableName(job.Table.Name))
	}
	if err != nil {
		return job, config, usage(c, err, false)
	}

	config, err = checkedConfig(c)
	if err != nil {
		return job, config, err
	}
	config.Import = true
	job.Client, err = client.New(config)
	return job, config, err
}
