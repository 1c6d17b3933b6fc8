package main

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestGeneratePassword(t *testing.T) {
	if out := mustRunTnode(t, "password", "--generate"); !meta.IsGeneratedPassword(strings.TrimSuffix(out, "\n")) {
		t.Errorf("got %q, want only a generated password", out)
	}
	expectExit(t, exitUsage, "changes no account", []string{"password", "--generate", "-u", "grafana"})
}
