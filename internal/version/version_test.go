package version

import (
	"runtime/debug"
	"testing"
)

func TestFromBuildSettings(t *testing.T) {
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "d521a9a4c0de0123456789"}
	changed := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	for _, c := range []struct {
		name     string
		settings []debug.BuildSetting
		want     string
	}{
		{"no settings", nil, "devel"},
		{"a revision", []debug.BuildSetting{revision, {Key: "vcs.modified", Value: "false"}}, "devel-d521a9a4c0de"},
		{"a modified revision", []debug.BuildSetting{changed, revision}, "devel-d521a9a4c0de-dirty"},
		{"modified without a revision", []debug.BuildSetting{changed}, "devel"},
		{"a revision that is too short", []debug.BuildSetting{{Key: "vcs.revision", Value: "d521"}}, "devel"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := fromBuildSettings(c.settings); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
