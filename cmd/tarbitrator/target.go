package main

import (
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// This file determines which arbitrator on this machine the status and doctor commands examine: the
// one that the flags select, or else the systemd service.

// serviceFile has the flags of the service, as environment variables.
const serviceFile = "/etc/default/tarbitrator"

// instanceFlags are the flags that distinguish arbitrators on the same machine.
var instanceFlags = []string{"port", "http", "bind", "data-dir"}

// selectsInstance reports whether c sets any of instanceFlags.
func selectsInstance(c *cli.Context) bool {
	return slices.ContainsFunc(c.LocalFlagNames(), func(name string) bool { return slices.Contains(instanceFlags, name) })
}

// withTarget returns the action of a command that takes no arguments and examines an arbitrator.
func withTarget(action func(*cli.Context, config) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.Args().Present() {
			return usageError("%s takes no argument, got %q", c.Command.Name, c.Args().First())
		}
		conf, err := target(c)
		if err != nil {
			return err
		}
		return action(c, conf)
	}
}

// target returns the configuration of the arbitrator to examine. It uses the settings of the
// service unless one of instanceFlags is set.
func target(c *cli.Context) (config, error) {
	text, err := os.ReadFile(serviceFile)
	if err != nil || slices.ContainsFunc(c.Lineage(), selectsInstance) {
		return parse(c)
	}
	for line := range strings.Lines(string(text)) {
		variable, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		value = strings.Trim(value, `"'`)
		for _, f := range c.Command.Flags {
			if d, ok := f.(cli.DocGenerationFlag); ok && value != "" && slices.Contains(d.GetEnvVars(), variable) {
				if err := c.Set(f.Names()[0], value); err != nil {
					return config{}, usageError("%s in %s: %w", variable, serviceFile, err)
				}
			}
		}
	}

	conf, err := parse(c)
	conf.unit = "tarbitratord.service"
	return conf, err
}
