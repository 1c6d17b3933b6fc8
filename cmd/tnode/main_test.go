package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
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
