package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
)

func TestRehearsalLeavesTheRealShareAlone(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"the nas/series", "the nas2", "copy"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{"link": "the nas/series", "the nas/out": "../copy"} {
		if err := os.Symlink(target, link); err != nil {
			t.Fatal(err)
		}
	}
	share, _ := filepath.Abs("the nas")

	for from, resumes := range map[string]bool{
		share: true, "the nas/series/": true, "link": true, "copy": false, "the nas2": false, "the nas/out": false, ".": false,
	} {
		settings := map[string]string{
			conf.BackupSchedule: fmt.Sprintf(`{"dir":%q,"at":"02:30","keep":9}`, share),
			conf.AlertTargets:   notify.EncodeTargets([]notify.Target{{URL: "http://hook"}, {URL: "http://beat?a&b", Heartbeat: true}}),
		}
		commands, err := withholdShared(&backups.Origin{Path: from, State: &rebuild.State{Settings: settings}})
		var want []string
		if !resumes {
			want = []string{"tnode backup schedule --at 02:30 --keep 9 '" + share + "'", "tnode alerts add --heartbeat 'http://beat?a&b'"}
		}
		if err != nil || !slices.Equal(commands, want) {
			t.Errorf("from %s: got %q, %v, want %q", from, commands, err, want)
		}
		targets := settings[conf.AlertTargets]
		if (settings[conf.BackupSchedule] != "") != resumes || strings.Contains(targets, "beat") != resumes || !strings.Contains(targets, "hook") {
			t.Errorf("from %s: the settings are %v", from, settings)
		}
	}
}
