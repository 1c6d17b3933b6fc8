// Package cmdline holds the command-line conventions that tnode and tarbitrator share.
package cmdline

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// FlagsFirst returns args, which start with the program's name, with the flags of each command moved
// before its arguments. The parser of urfave/cli stops at the first argument.
//
// The value of a flag is never inspected, "-" is an argument, and so is everything after "--".
// A "--" that follows an argument is itself passed to the command, as in "NAME -- COMMAND".
func FlagsFirst(app *cli.App, args []string) []string {
	return flagsFirst(&cli.Command{Flags: app.Flags, Subcommands: app.Commands}, args)
}

// flagsFirst reorders args, which start with the name of command.
func flagsFirst(command *cli.Command, args []string) []string {
	ordered, rest := []string{args[0]}, args[1:]
	var arguments []string
	wantsHelp := false
	for len(rest) > 0 && rest[0] != "--" {
		word := rest[0]
		name, isFlag := strings.CutPrefix(word, "-")
		name = strings.TrimPrefix(name, "-")
		switch {
		case !isFlag || word == "-":
			if sub := command.Command(word); sub != nil && len(arguments) == 0 {
				return append(ordered, flagsFirst(sub, rest)...)
			}
			if len(command.Subcommands) > 0 && len(command.Flags) == 0 {
				return args // the flags belong to a mistyped command, which is the error to report
			}
			arguments = append(arguments, word)
		case !takesValue(command, name):
			ordered = append(ordered, word)
			wantsHelp = wantsHelp || slices.Contains(cli.HelpFlag.Names(), name)
		case len(rest) == 1:
			return append(ordered, word) // the parser must not take an argument for the missing value
		default:
			ordered = append(ordered, word, rest[1])
			rest = rest[1:]
		}
		rest = rest[1:]
	}

	if wantsHelp {
		return ordered // an argument would be read as a help topic
	}
	return slices.Concat(ordered, arguments, rest)
}

// takesValue reports whether name is a flag of command whose value is the next word.
func takesValue(command *cli.Command, name string) bool {
	return slices.ContainsFunc(command.Flags, func(f cli.Flag) bool {
		_, isSwitch := f.(*cli.BoolFlag)
		return !isSwitch && slices.Contains(f.Names(), name)
	})
}

// VersionCommand returns the command "version", which is equivalent to the flag --version.
func VersionCommand(usage cli.OnUsageErrorFunc) *cli.Command {
	return &cli.Command{
		Name: "version", Usage: "print the version", OnUsageError: usage,
		Action: func(c *cli.Context) error {
			cli.ShowVersion(c)
			return nil
		},
	}
}
