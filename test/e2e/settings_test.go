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
	key := strings.Repeat("5e", 32)
	if code, out := programs.Run(t, key, "tnode", "settings", "-c", a.Conf, "gossipKey", "-"); code != 0 {
		t.Fatal(out)
	}
	query(t, onA, "ALTER CLUSTER SET timezone 'Asia/Tokyo'")
	await(t, "the settings are on disk", func() bool {
		_, out := runTnode(t, "start", "-C", "-c", a.Conf)
		return strings.Contains(out, "Asia/Tokyo")
	})
	a.Stop()
	awaitServing(t, a.Start())
	_, out := runTnode(t, "settings", "-c", a.Conf)
	for _, want := range []string{"keep cluster 70", "firstBackupWithin default 7d", "timezone cluster Asia/Tokyo", "gossipKey cluster (set)"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	if a.CountLog(key)+b.CountLog(key) > 0 {
		t.Error("a log has the secret")
	}
}
