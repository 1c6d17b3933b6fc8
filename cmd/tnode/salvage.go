package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/data/recovery"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file implements tnode salvage, which saves the rows of a host that can no longer serve.
// Package node/data/recovery does the work.

func salvageCommand() *cli.Command {
	return &cli.Command{
		Name: "salvage", Usage: "save the rows of a host that cannot serve again to a backup file", ArgsUsage: "FILE",
		Description: "Run it on a stopped host that is stale, diverged or abandoned, whose WAL is damaged, " +
			"or that has old files of a replaced replica. " +
			"FILE must not exist. tnode restore --merge FILE adds the rows that the cluster lacks." + whichRecovery,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:    "config",
				Aliases: []string{"c"},
				Usage:   "configuration `FILE` of this host, or the directory that contains " + conf.FileName,
				Value:   conf.DefaultFile,
			},
			&cli.StringSliceFlag{Name: "database", Aliases: []string{"d"}, Usage: "save only this `DATABASE`; may be repeated"},
		},
		Action: func(c *cli.Context) error {
			if c.NArg() != 1 || c.Args().First() == "-" {
				return usage(c, errors.New("expected the name of one file"), false)
			}
			config, _, err := readConfig(c.String("config"))
			if err != nil {
				return &exitError{exitUsage, err}
			}

			// The file may become the only copy of its rows, so it must outlive a container.
			if err := mounts.CheckVolume(filepath.Dir(c.Args().First())); err != nil {
				return err
			}

			// Create the file before dropping root privileges. A partial one fails tnode backup verify.
			file, err := os.OpenFile(c.Args().First(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if err != nil {
				return err
			}
			failed, err := salvage(c, config, file)
			if err := errors.Join(err, file.Close()); err != nil {
				// O_EXCL has made sure that the file is new, so removing it after a failure destroys no earlier
				// data.
				return errors.Join(err, os.Remove(file.Name()))
			}
			if len(failed) > 0 {
				return fmt.Errorf("%s is valid, but incomplete. Keep these directories, which may be the only copy of their rows:\n%w",
					file.Name(), errors.Join(failed...))
			}
			return nil
		},
	}
}

// salvage fills file. It returns an error in failed for each directory that it could not save.
func salvage(c *cli.Context, config conf.Config, file *os.File) (failed []error, _ error) {
	if _, err := owner.Become(config.DataDir); err != nil {
		return nil, err
	}

	out := printable.NewWriter(c.App.Writer)
	lost := func(what string) { fmt.Fprintln(out, "LOST:", what) }
	result, err := recovery.Salvage(c.Context, config, c.StringSlice("database"), file, lost)
	if err != nil {
		return nil, err
	}
	if err := file.Sync(); err != nil {
		return nil, err
	}

	for _, p := range result.Manifest.Parts {
		saved := "saved no writes"
		if p.Shard.HLCTime > 0 {
			saved = "saved the writes until " + status.FormatHorizon(p.Shard.HLCTime)
		}
		fmt.Fprintf(out, "%s, vgroup %d: %s\n", p.Shard.Database, p.Shard.Group, saved)
	}
	for _, dir := range result.Omitted {
		fmt.Fprintf(out, "Not saved, because its database was dropped or split: %s\n", dir)
	}
	for _, name := range result.Dropped {
		fmt.Fprintf(out, "Database %s was dropped or split. Its former rows are saved under that name; "+
			"restore --as gives them another.\n", name)
	}
	fmt.Fprintf(out, "To add the rows that the cluster lacks: tnode restore --merge %s\n", file.Name())
	return result.Failed, nil
}
