package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func TestShortHelpFlag(t *testing.T) {
	var visit func(path []string, command *cli.Command)
	visit = func(path []string, command *cli.Command) {
		var out strings.Builder
		a := app()
		a.HelpName, a.Writer = "tnode", &out
		err := runApp(t.Context(), a, append(slices.Clone(path), "-h"))
		if name := strings.Join(path, " "); !strings.Contains(out.String(), name+" - ") {
			t.Errorf("%s -h: got %q and error %v, want its help", name, out.String(), err)
		}
		// A script that runs "tnode safe -h $HOST" with an empty variable must not see success.
		takesHost := slices.ContainsFunc(command.Flags, func(f cli.Flag) bool { return f.Names()[0] == "host" })
		if (err != nil) != takesHost {
			t.Errorf("%v -h: got error %v, want one: %t", path, err, takesHost)
		}
		for _, sub := range command.Subcommands {
			visit(append(slices.Clone(path), sub.Name), sub)
		}
	}
	visit([]string{"tnode"}, &cli.Command{Subcommands: app().Commands})
}

// output runs a command line, and returns what the parser has printed, followed by the error.
func output(t *testing.T, line string) string {
	var out strings.Builder
	a := app()
	a.HelpName, a.Writer = "tnode", &out
	if err := runApp(t.Context(), a, strings.Fields("tnode "+line)); err != nil {
		out.WriteString(err.Error())
	}
	return out.String()
}

func TestFlagsAfterArguments(t *testing.T) {
	for line, want := range map[string]string{
		"backup dir --keep 0":                     "--keep must be at least 1",
		"backup - --keep 1":                       "requires a directory",
		"backup verify dir --help":                "tnode backup verify - ",
		"restore - --merge --overwrite":           "mutually exclusive",
		"drain 1 --site a":                        "either a machine or --site",
		"safe 1 -h":                               "flag needs an argument: -h",
		"safe 1 -pSECRET":                         "--password-file",
		"export file -d plant":                    "--database and --table are required",
		"salvage file -c /nonexistent":            "/nonexistent",
		"pipe start plant --all -t b":             "either databases or --all",
		"lease run job --duration 1h -- sleep -h": "duration",
		"lease run job sleep -u 1":                "expected NAME -- COMMAND",
		"demo hub sites":                          "at most one of",
		"demo ships --keep":                       "at most one of",
		"bakup dir --keep 1":                      "unknown command: bakup",
	} {
		if got := output(t, line); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", line, got, want)
		}
	}
}

func TestVersionCommand(t *testing.T) {
	if got, want := output(t, "version"), output(t, "--version"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHelp(t *testing.T) {
	golden.Check(t, "help.golden", []byte(output(t, "--help")))
	similar := []string{"restore", "recover", "salvage"}
	for _, command := range similar {
		help := output(t, command+" --help")
		for _, other := range similar {
			if !strings.Contains(help, "tnode "+other+" ") {
				t.Errorf("the help of %s does not mention %s:\n%s", command, other, help)
			}
		}
	}
}
