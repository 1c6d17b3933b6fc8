package main

import (
	"cmp"
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file defines the flags that tnode import and tnode export share. Package cli/csvfile does the work.

func csvFlags(more ...cli.Flag) []cli.Flag {
	return append(append(hostFlags(),
		&cli.StringFlag{Name: "database", Aliases: []string{"d"}, Usage: "`DATABASE` of the table"},
		&cli.StringFlag{Name: "table", Usage: "`TABLE` or super table, spelled as SHOW lists it"},
		&cli.StringFlag{Name: "delimiter", Value: ",", Usage: "`CHARACTER` between fields: ',', ';', '|' or 'tab'"},
		&cli.BoolFlag{Name: "decimal-comma", Usage: "numbers are written as 1,5 instead of 1.5"},
		&cli.BoolFlag{Name: "restart", Usage: "start from the beginning instead of resuming an interrupted run"},
	), more...)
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
