package cmdline

import (
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

// TestFlagsFirst checks what an action receives from the real parser. Words are separated by commas.
func TestFlagsFirst(t *testing.T) {
	for line, want := range map[string]string{
		"copy,dir,-s,x,--force":         `copy s="x" force=true ["dir"]`,
		"copy,a,--force,b,-s=x,c":       `copy s="x" force=true ["a" "b" "c"]`,
		"copy,-,--force":                `copy s="" force=true ["-"]`,
		"copy,dir,-s,-- note\nSELECT 1": `copy s="-- note\nSELECT 1" force=false ["dir"]`,
		"copy,dir,-s,--,--force":        `copy s="--" force=true ["dir"]`,
		"copy,dir,-s,--help":            `copy s="--help" force=false ["dir"]`,
		"copy,-s,verify,dir":            `copy s="verify" force=false ["dir"]`,
		"copy,dir,verify":               `copy s="" force=false ["dir" "verify"]`,
		"copy,--,--force":               `copy s="" force=false ["--force"]`,
		"copy,name,-s,x,--,ls,--force":  `copy s="x" force=false ["name" "--" "ls" "--force"]`,
		"copy,name,--,ls,--help":        `copy s="" force=false ["name" "--" "ls" "--help"]`,
		"copy,verify,dir,--force":       `verify s="" force=true ["dir"]`,
		"cp,dir,--force":                `copy s="" force=true ["dir"]`,
		"copy,dir,-s":                   "flag needs an argument: -s",
		"copy,dir,--typo":               "flag provided but not defined: -typo",
		"copy,dir,--help":               "copies a directory",
		"cppy,dir,--force":              `tool s="" force=false ["cppy" "dir" "--force"]`,
	} {
		var out strings.Builder
		show := func(c *cli.Context) error {
			fmt.Fprintf(&out, "%s s=%q force=%t %q", c.Command.Name, c.String("s"), c.Bool("force"), c.Args().Slice())
			return nil
		}
		flags := []cli.Flag{&cli.StringFlag{Name: "s"}, &cli.BoolFlag{Name: "force"}}
		app := &cli.App{Name: "tool", Writer: &out, Action: show, ExitErrHandler: func(*cli.Context, error) {}}
		app.Commands = []*cli.Command{{
			Name: "copy", Aliases: []string{"cp"}, Description: "copies a directory", Flags: flags, Action: show,
			Subcommands: []*cli.Command{{Name: "verify", Flags: flags, Action: show}},
		}}
		err := app.Run(FlagsFirst(app, strings.Split("tool,"+line, ",")))
		if got := fmt.Sprint(&out, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", line, got, want)
		}
	}
}
