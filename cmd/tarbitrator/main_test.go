package main

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/version"
)

func TestVersionCommand(t *testing.T) {
	var out strings.Builder
	a := app()
	a.Writer = &out
	if err := a.Run([]string{"tarbitrator", "version"}); err != nil || !strings.HasPrefix(out.String(), "tarbitrator "+version.Build()) {
		t.Errorf("got %q and error %v, want the version", &out, err)
	}
}

func TestFlagsAfterArguments(t *testing.T) {
	if code := run(t.Context(), []string{"tarbitrator", "forget", "5", "--data-dir", t.TempDir()}); code != exitFailed {
		t.Errorf("got exit code %d, want %d because the directory has no token", code, exitFailed)
	}
}
