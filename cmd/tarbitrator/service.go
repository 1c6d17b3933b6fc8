package main

import (
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// serviceFile has the flags of the service, as environment variables.
const serviceFile = "/etc/default/tarbitrator"

// placeFlags tell one arbitrator of a machine from another.
var placeFlags = []string{"port", "http", "bind", "data-dir"}

func namesPlace(c *cli.Context) bool {
	return slices.ContainsFunc(c.LocalFlagNames(), func(name string) bool { return slices.Contains(placeFlags, name) })
}

// target is the arbitrator that a tool is to look at: the service, unless flags name another.
func target(c *cli.Context) (config, error) {
	text, err := os.ReadFile(serviceFile)
	if err != nil || slices.ContainsFunc(c.Lineage(), namesPlace) {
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
	return parse(c)
}
