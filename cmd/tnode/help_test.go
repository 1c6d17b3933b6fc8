package main

import (
	"strings"
	"testing"
)

func help(t *testing.T, query string) (string, error) {
	t.Helper()
	var out strings.Builder
	a := app()
	a.Writer = &out
	err := runApp(t.Context(), a, strings.Fields("tnode help "+query))
	return out.String(), err
}

func TestHelpTopics(t *testing.T) {
	for _, c := range []struct{ query, want, unwanted string }{
		{"", "Get started:", "# "},
		{"restore", "--merge", "# "},
		{"DIVERGED", "(tnode help reference/rare-failures#two-masters)", "### NO_MASTER"},
		{"disk_full", "### DISK_FULL", ".md"},
		{"0x060B", "older than KEEP allows", "### 0x2605"},
		{"1547", "### 0x060B", "### 0x2605"},
		{"0x60b", "### 0x060B", "### 0x2605"},
		{"repair/troubleshooting", "Replace a disk", "<!--"},
		{"PIPE_STOPPED", "### PIPE_STOPPED", "### DIVERGED"},
		{"manual", "(`docs/internals/README.md` in the source tree)", ".md)"},
		{"repair/disks#a-disk-has-damaged-rows.", "### Accept a loss", "## One disk is slow"},
		{"sites/replication#fail-over", "SCHEMA OWNER LOCAL", "## Exclude"}, // its code has comments
	} {
		got, err := help(t, c.query)
		if err != nil || !strings.Contains(got, c.want) || strings.Contains(got, c.unwanted) {
			t.Errorf("%q: want %q and no %q, got %v:\n%s", c.query, c.want, c.unwanted, err, got)
		}
	}
	for _, query := range []string{"xyzzy", "?"} {
		if got, err := help(t, query); err == nil || !strings.HasPrefix(got, "# Troubleshooting") {
			t.Errorf("%q: want an error and the troubleshooting page, got:\n%s", query, got)
		}
	}
}

func TestSearchFindsTheTask(t *testing.T) {
	for query, want := range map[string]string{
		"dead disk":                  "repair/replace-hardware#replace-a-disk",
		"disk full":                  "repair/disks#the-disk-is-full-of-my-data",
		"forgot root password":       "operate/tls-and-passwords#a-lost-password",
		"How do I restore a backup?": "repair/restore#restore-a-backup",
		"MQTT":                       "data/collectors#mqtt",
		"0x0104":                     "repair/disks#the-rows-cannot-be-fetched",
		"undo delete":                "repair/restore#after-a-wrong-delete",
	} {
		got, err := help(t, query)
		before, _, found := strings.Cut(got, want)
		if err != nil || !found || strings.Count(before, "tnode help") > 3 {
			t.Errorf("%q: want %s among the first three, got %v:\n%s", query, want, err, got)
		}
	}
}
