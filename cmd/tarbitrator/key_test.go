package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The printed instructions install the key in the configuration directory of a data host,
// regardless of its path on the arbitrator's machine.
func TestKeyIsForDataHosts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ours.key")
	var out strings.Builder
	a := app()
	a.Writer = &out
	if err := a.Run([]string{"tarbitrator", "key", file}); err != nil {
		t.Fatal(err)
	}
	key, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"--enrol-key " + file + "\n",
		"echo '" + strings.TrimSpace(string(key)) + "' > /etc/tnode/ours.key)\n",
		"echo 'enrolKey /etc/tnode/ours.key' >> /etc/tnode/tnode.cfg\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}
