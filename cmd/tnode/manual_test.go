package main

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/golden"
	"github.com/tarbitrator/tarbitrator/test/manual"
)

const packaging = "../../../packaging/tnode/"

// What the packages say of the program is what its flags say.
func TestManual(t *testing.T) {
	golden.Check(t, packaging+"tnode.8", manual.Page(app(),
		manual.Section{Title: "Files", Terms: [][2]string{
			{"/etc/tnode/tnode.cfg", "configuration, with the meaning of every key"},
			{"/var/lib/tnode", "data; this directory is the identity of the host: never copy it"},
			{"/var/log/tnode", "log"},
		}},
		manual.Section{Title: "Exit status", Terms: [][2]string{
			{"0", "done"}, {"1", "failed"}, {"2", "wrong usage"}, {"3", "no host answers"},
		}},
	))
	golden.Check(t, packaging+"completion", manual.Completion(app()))
}
