package e2e

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestSettingsCommand(t *testing.T) {
	t.Parallel()
	_, a, b, onA := testhost.Pair(t, "keep 50")
	query(t, onA, "ALTER CLUSTER SET keep 70")
	if code, out := programs.Run(t, "/bin/true", "tnode", "settings", "-c", a.Conf, "alertCommand", "-"); code != 0 {
		t.Fatal(out)
	}
	if code, out := runTnode(t, "settings", "-c", a.Conf, "firstBackupWithin", "0"); code == 0 || !strings.Contains(out, "use backupMaxAge") {
		t.Errorf("a removed key: code %d, %s", code, out)
	}
	query(t, onA, "ALTER CLUSTER SET timezone 'Asia/Tokyo'")
	await(t, "the settings are on disk", func() bool {
		_, out := runTnode(t, "start", "-C", "-c", a.Conf)
		return strings.Contains(out, "Asia/Tokyo")
	})
	a.Stop()
	b.Stop()
	b.Start()
	awaitServing(t, a.Start())
	_, out := runTnode(t, "settings", "-c", a.Conf)
	for _, want := range []string{"keep cluster; not '50' as in this host's file 70", "backupMaxAge default 7d", "timezone cluster Asia/Tokyo", "alertCommand cluster /bin/true"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
}
