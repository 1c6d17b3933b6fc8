package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/split"
)

func importCommand() *cli.Command {
	return &cli.Command{
		Name: "import", Usage: "insert the lines of CSV files, workbooks or line protocol", ArgsUsage: "FILE...",
		Description: "A header names the columns. A FILE may be compressed with gzip or be a ZIP archive, and - is standard input.\n" +
			"All files are checked before any is stored. To resume an interrupted import, run the same command again.\n" +
			"The exit code is 4 if some lines were rejected and all others were stored. It is 1, and nothing is stored, " +
			"if a file is ambiguous or two lines give one cell different values.",
		Flags: csvFlags(
			&cli.BoolFlag{
				Name:  "dry-run",
				Usage: "read the whole file, show the schema, the first rows and the summary, and store nothing",
			},
			&cli.BoolFlag{Name: "create", Usage: "create a super table from the columns of the file, or add those that it lacks"},
			&cli.StringFlag{Name: "tags", Usage: "with --create, the comma-separated `COLUMNS` that identify a device; '' for one device"},
			&cli.StringFlag{Name: "text", Usage: "with --create, the comma-separated `COLUMNS` that hold texts, even such as 1234"},
			&cli.BoolFlag{Name: "keep-last", Usage: "let a line correct the values of an earlier one with the same device and time"},
			&cli.GenericFlag{Name: "sheet", Value: new(textList), Usage: "`NAME` of the sheet of a workbook; repeat the flag for several"},
			&cli.StringFlag{
				Name:  "format",
				Value: string(scan.CSV),
				Usage: "`FORMAT` of the file: csv, taos (CSV from TDengine's shell), or lp (line protocol, without --table)",
			},
			&cli.StringFlag{
				Name:        "encoding",
				DefaultText: "utf-8",
				Usage:       "`ENCODING` of a file without a byte order mark, such as windows-1252, shift_jis or gbk",
			},
			&cli.StringFlag{Name: "time-column", Usage: "`COLUMN` with the time, or several that are joined by spaces, such as Date,Time"},
			&cli.StringFlag{
				Name: "time-format",
				Usage: "`FORMAT` of times that import does not detect: s, ms, us or ns for Unix time, " +
					"or a pattern such as '%d.%m.%Y %H:%M:%S'",
			},
			&cli.BoolFlag{
				Name:  "allow-unlikely-times",
				Usage: "accept a Unix time that seems to have another unit than --time-format, such as one in January 1970",
			},
			&cli.StringFlag{
				Name:        "timezone",
				DefaultText: "the zone in the header, or UTC if that is the cluster's zone",
				Usage:       "time `ZONE` of times without an offset, such as Europe/Berlin or +01:00",
			},
			&cli.GenericFlag{
				Name:  "null",
				Value: new(textList),
				Usage: "`TEXT` that means no value, such as -999; repeat the flag for several",
			},
			&cli.GenericFlag{
				Name:  "true",
				Value: new(textList),
				Usage: "`WORD` that means true or 1, such as Running; repeat the flag for several",
			},
			&cli.GenericFlag{Name: "false", Value: new(textList), Usage: "`WORD` that means false or 0, such as Stopped"},
			&cli.GenericFlag{Name: "set", Value: new(textList), Usage: "`TAG=VALUE` for all lines of a file that lacks the tag"},
			&cli.StringFlag{Name: "columns-as", Usage: "store each value as a row of its own, with the name of its column in `TAG`"},
			&cli.StringFlag{
				Name:  "split",
				Usage: "`COLUMN=PATTERN` that cuts the names of signals into tags and a column, such as 'signal=Dairy.{unit}.{field}'",
			},
			&cli.StringFlag{Name: "skip-columns", Usage: "comma-separated `COLUMNS` to omit"},
			&cli.IntFlag{Name: "skip-lines", Usage: "ignore the first `N` lines, instead of finding the header"},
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
		Paths:       c.Args().Slice(),
		Sheets:      *c.Generic("sheet").(*textList),
		Syntax:      scan.Syntax(c.String("format")),
		Encoding:    c.String("encoding"),
		TimeFormat:  c.String("time-format"),
		TimeColumns: list("time-column"),
		SkipColumns: list("skip-columns"),
		Nulls:       *c.Generic("null").(*textList),
		True:        *c.Generic("true").(*textList),
		False:       *c.Generic("false").(*textList),
		Set:         *c.Generic("set").(*textList),
		ColumnsAs:   c.String("columns-as"),
		Header:      c.String("header"),
		SkipLines:   c.Int("skip-lines"),
		Create:      c.Bool("create"),
		Tags:        list("tags"),
		Text:        list("text"),
		KeepLast:    c.Bool("keep-last"),
		DryRun:      c.Bool("dry-run"),
		Rejects:     cmp.Or(c.String("rejects"), name+".rejected"),

		SkipLinesGiven:     c.IsSet("skip-lines"),
		TagsGiven:          c.IsSet("tags"),
		DecimalGiven:       c.IsSet("decimal-comma"),
		AllowUnlikelyTimes: c.Bool("allow-unlikely-times"),
	}

	if c.IsSet("timezone") {
		if o.Zone, err = convert.ParseZone(c.String("timezone")); err != nil {
			return o, fmt.Errorf("--timezone: %w", err)
		}
	}
	if o.Split, err = splitFlag(c); err != nil {
		return o, err
	}
	return o, o.Check()
}

// splitFlag returns the value of --split, or nil if it is not set.
func splitFlag(c *cli.Context) (*split.Pattern, error) {
	if !c.IsSet("split") {
		return nil, nil
	}
	return split.Parse(c.String("split"))
}
