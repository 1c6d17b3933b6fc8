package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestSkipEntryExplainsWrongVgroup(t *testing.T) {
	dir := t.TempDir()
	config := filepath.Join(dir, "tnode.cfg")
	if err := os.WriteFile(config, []byte("dataDir "+dir+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for vgroup, want := range map[string]string{"1": "vgroup 1 holds the metadata", "99": "this host has no replica of that vgroup"} {
		app := &cli.App{Writer: io.Discard, Commands: []*cli.Command{skipEntryCommand()}}
		err := app.Run([]string{"tnode", "skip-entry", "-c", config, "--vgroup", vgroup, "--entry", "5"})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("vgroup %s: got %v, want %q", vgroup, err, want)
		}
	}
}
