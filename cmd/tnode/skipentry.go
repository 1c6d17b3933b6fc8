package main

import (
	"errors"
	"fmt"
	"math"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file implements tnode skip-entry, a last resort for a vgroup that has stopped at a log entry
// that it cannot apply. The statements in that entry are not executed.

// skipEntryCommand gets a replica past a log entry that it cannot apply.
func skipEntryCommand() *cli.Command {
	return &cli.Command{
		Name: "skip-entry", Usage: "skip a WAL entry that a stopped vgroup cannot apply",
		Description: "Run it on every host listed in the FAULTY alarm, then restart those hosts one at a time.\n" +
			"The statements in the entry are not executed. The entry is saved to a file.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "config",
				Aliases: []string{"c"},
				Usage:   "configuration `FILE` of this host, or the directory that contains " + conf.FileName,
				Value:   conf.DefaultFile,
			},
			&cli.Uint64Flag{Name: "vgroup", DefaultText: "none; required", Usage: "`NUMBER` of the vgroup, as in the alarm"},
			&cli.Uint64Flag{Name: "entry", DefaultText: "none; required", Usage: "`INDEX` of the entry, as in the alarm"},
		},
		Action: withoutArguments(func(c *cli.Context) error {
			group, index := c.Uint64("vgroup"), id.Index(c.Uint64("entry"))
			if group == uint64(id.Mnode) {
				return &exitError{exitUsage, errors.New("vgroup 1 holds the metadata, and its entries cannot be skipped")}
			}
			if group < uint64(id.Mnode) || group > math.MaxUint32 || index == 0 {
				return usage(c, errors.New("--vgroup and --entry must be the numbers shown by SHOW ALARMS"), false)
			}

			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}
			path, err := vnode.SkipEntry(host.ReplicaDir(config.DataDir, id.Group(group)), index)
			if err != nil {
				return err
			}

			fmt.Fprintf(c.App.Writer, "Entry %d of vgroup %d is saved in %s.\n"+
				"This host will skip it after a restart. "+
				"Run the same command on the other hosts listed in the alarm, then restart them one at a time.\n", index, group, path)
			return nil
		}),
	}
}
