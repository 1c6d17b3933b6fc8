package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
)

// keyCommand makes a key and says what to do with it.
func keyCommand(usage cli.OnUsageErrorFunc) *cli.Command {
	return &cli.Command{
		Name: "key", Usage: "make a key, with which clusters enrol or hosts join, and say what to do with it", ArgsUsage: "[FILE]",
		OnUsageError: usage,
		Action: func(c *cli.Context) error {
			if c.NArg() > 1 {
				return usageError("key takes one file, got %q", c.Args().Slice())
			}
			file := conf.DefaultEnrolKey
			if c.Args().Present() {
				file = c.Args().First()
			}
			file, err := filepath.Abs(file)
			if err != nil {
				return fmt.Errorf("make a key: %w", err)
			}
			if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
				return fmt.Errorf("make a key: %w", err)
			}
			if err := keyfile.Make(file); err != nil {
				return err
			}
			text, err := os.ReadFile(file)
			if err != nil {
				return fmt.Errorf("read the new key: %w", err)
			}
			_, err = fmt.Fprintf(c.App.Writer, `%[1]s holds a new key. To keep an arbitrator for clusters that have it, start it with

  --enrol-key %[1]s

(for the service: TARBITRATOR_ENROL_KEY in /etc/default/tarbitrator) and type this on each
data host, as root or as the user that runs tnode, before you start that:

  (umask 077; echo '%[2]s' > %[3]s)
  echo 'enrolKey %[3]s' >> %[4]s

Clusters that have enrolled already go on without it. For data hosts that are to let each
other in by a key, it is joinKey instead.
`, file, strings.TrimSpace(string(text)), filepath.Join(filepath.Dir(conf.DefaultFile), filepath.Base(file)), conf.DefaultFile)
			return err
		},
	}
}
