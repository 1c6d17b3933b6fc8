package main

import (
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/shell"
)

func exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "write the rows of a table to a CSV file", ArgsUsage: "FILE",
		Description: "FILE appears only when it is complete. To resume an interrupted\n" +
			"export, run the same command again. For a query or standard output, use tnode sql --format csv.",
		Flags: csvFlags(
			&cli.StringFlag{
				Name:  "from",
				Usage: "export only rows at or after `TIME`, such as 2026-12-22T08:00+01:00; the offset is optional in the cluster's zone",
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

			job, config, err := csvJob(c, scan.CSV)
			if err != nil {
				return err
			}
			defer job.Client.Close()
			if err := checkRangeInCluster(c, job.Client); err != nil {
				return err
			}
			export := func() error { return csvfile.Export(c.Context, job, from, to) }
			return withExitCode(shell.Read(c.Context, job.Client, config, job.Log, export))
		},
	}
}
