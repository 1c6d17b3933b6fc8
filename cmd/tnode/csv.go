package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file defines the flags that tnode import and tnode export share. Package cli/csvfile does the work.

func csvFlags(more ...cli.Flag) []cli.Flag {
	return append(append(hostFlags(),
		&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` of the table"},
		&cli.StringFlag{Name: "table", Usage: "`TABLE` or super table, spelled as SHOW lists it"},
		&cli.StringFlag{
			Name:  "delimiter",
			Usage: "`CHARACTER` between fields: ',', ';', '|' or 'tab'; import detects it, and export writes ','",
		},
		&cli.BoolFlag{
			Name:  "decimal-comma",
			Usage: "numbers are written as 1,5 instead of 1.5; import detects that, unless the file is ambiguous",
		},
		&cli.BoolFlag{Name: "raw-text", Usage: "texts such as =1+1 have no apostrophe that keeps a spreadsheet from running them"},
		&cli.BoolFlag{Name: "restart", Usage: "start from the beginning instead of resuming an interrupted run"},
	), more...)
}

// csvJob reads csvFlags and connects. The caller must close the job's client.
func csvJob(c *cli.Context, syntax scan.Syntax) (job csvfile.Job, config client.Config, err error) {
	job = csvfile.Job{
		Table:  sql.TableName{Database: c.String("database"), Name: c.String("table")},
		Format: convert.Format{DecimalComma: c.Bool("decimal-comma"), RawText: c.Bool("raw-text")},
		Path:   c.Args().First(), Overwrite: c.Bool("overwrite"), Restart: c.Bool("restart"), Log: os.Stderr,
	}
	var delimiterErr error
	if c.IsSet("delimiter") || c.Command.Name == "export" {
		job.Format.Delimiter, delimiterErr = csvformat.ParseDelimiter(cmp.Or(c.String("delimiter"), ","))
	}

	switch {
	case job.Path == "":
		err = errors.New("expected the name of a file")
	case c.NArg() > 1 && c.Command.Name == "export":
		err = errors.New("expected the name of one file")
	case syntax == scan.LineProtocol && job.Table.Database != "" && job.Table.Name == "":
		err = sql.CheckDatabaseName(job.Table.Database)
	case syntax == scan.LineProtocol:
		err = errors.New("line protocol needs --database, and no --table")
	case job.Table.Database == "" || job.Table.Name == "":
		err = errors.New("--database and --table are required")
	case delimiterErr != nil:
		err = fmt.Errorf("--delimiter %w", delimiterErr)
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
