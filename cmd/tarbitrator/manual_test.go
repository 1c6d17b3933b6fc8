package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/manual"
)

const packaging = "../../../packaging/tarbitrator/"

// The packaged manual page, completion script and defaults file must match the flags.
func TestManual(t *testing.T) {
	golden.Check(t, packaging+"tarbitrator.8", manual.Page(app(),
		manual.Section{Title: "Files", Terms: [][2]string{
			{"/etc/default/tarbitrator", "flags of the tarbitratord service, as environment variables"},
			{conf.DefaultArbitratorDataDir, "votes and log positions; never copy or restore this directory: if it is lost, tnode status shows how to accept the new arbitrator"},
			{defaultKeyFile, "the enrolment key, if tarbitrator key has created one"},
		}},
		manual.Section{Title: "Exit status", Terms: [][2]string{
			{"0", "success"}, {"1", "failure"}, {"2", "usage error"}, {"3", "the arbitrator is unreachable"},
		}},
	))
	golden.Check(t, packaging+"completion", manual.Completion(app()))
	golden.Check(t, packaging+"default", []byte(environment()))
}

// environment returns a defaults file with the variable of every flag, commented out.
func environment() string {
	var b strings.Builder
	b.WriteString("# Flags of the tarbitratord service. After a change, run: systemctl restart tarbitratord\n")
	for _, f := range app().Flags {
		d, _ := f.(cli.DocGenerationFlag)
		preset := strings.Trim(d.GetDefaultText(), `"`)
		fmt.Fprintf(&b, "\n# %s\n#%s=%s\n", strings.ReplaceAll(d.GetUsage(), "`", ""), d.GetEnvVars()[0], preset)
	}
	return b.String()
}
