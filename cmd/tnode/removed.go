package main

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// removedFlags maps each flag that release 0.3.0 had, with its command, to its replacement.
var removedFlags = map[string]string{
	"backup --base":               "use --keep N, which adds an incremental backup to the series in a directory",
	"collector add --max-silence": "run ALTER DATABASE name MAX_SILENCE 1h, before or after this command",
	"demo --grow":                 "run tnode demo grow",
	"demo --hub":                  "run tnode demo hub",
	"demo --pair":                 "run tnode demo pair",
	"demo --single":               "run tnode demo single",
	"demo --sites":                "run tnode demo sites",
	"init --join-key":             "admit hosts with tnode invite and tnode join",
	"init --labels":               "use --set labels=dc=a,rack=1",
	"invite --ttl":                "a token lasts an hour; run tnode invite again for a new one",
	"join --labels":               "use --set labels=dc=a,rack=1",
	"migrate --checkpoint":        "run the command in the directory for the checkpoint, DATABASE.migration",
	"migrate --from-password":     "omit it; the command prompts for the password of the USER in --from",
	"migrate --plan":              "use --dry-run",
	"sql --no-history":            "run HOME= tnode sql",
}

// explainRemovedFlags makes command answer a removed flag with its replacement.
// path is the command line that selects command, without the program's name.
func explainRemovedFlags(command *cli.Command, path string) {
	report := command.OnUsageError
	if report == nil {
		report = usage
	}
	command.OnUsageError = func(c *cli.Context, err error, sub bool) error {
		for _, word := range c.Lineage()[1].Args().Tail() { // the parent has the unparsed words
			flag, _, _ := strings.Cut(word, "=")
			if replacement, ok := removedFlags[path+" "+flag]; ok {
				err = fmt.Errorf("%s was removed: %s", flag, replacement)
			}
		}
		return report(c, err, sub)
	}
	for _, sub := range command.Subcommands {
		explainRemovedFlags(sub, path+" "+sub.Name)
	}
}
