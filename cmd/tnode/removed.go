package main

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// removedFlags maps each flag that release 0.3.0 had, with its command, to its replacement.
var removedFlags = map[string]string{
	"backup --base": "use --keep N, which adds an incremental backup to the series in a directory",
}

// explainRemovedFlags makes command answer a removed flag with its replacement.
// path is the command line that selects command, without the program's name.
func explainRemovedFlags(command *cli.Command, path string) {
	report := command.OnUsageError
	if report == nil {
		report = usage
	}
	command.OnUsageError = func(c *cli.Context, err error, sub bool) error {
		flag, _ := strings.CutPrefix(err.Error(), unknownFlagPrefix)
		if replacement, ok := removedFlags[path+" --"+flag]; ok {
			err = fmt.Errorf("--%s was removed: %s", flag, replacement)
		}
		return report(c, err, sub)
	}
	for _, sub := range command.Subcommands {
		explainRemovedFlags(sub, path+" "+sub.Name)
	}
}

// unknownFlagPrefix precedes the name of an unknown flag in the error of package flag, which has no type.
const unknownFlagPrefix = "flag provided but not defined: -"
