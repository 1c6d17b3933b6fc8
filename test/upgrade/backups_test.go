package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// runTnode runs a subcommand of the tnode in the directory version against the first host.
func (c *cluster) runTnode(version, command string, args ...string) {
	c.T.Helper()
	runIn(c.T, ".", filepath.Join(version, "tnode"), append([]string{command, "-h", c.Hosts[0].HTTP}, args...)...)
}

// mixTools backs up and restores a cluster of each version with the tool of the other.
func mixTools(t *testing.T, before, now string) {
	for hosts, tool := range map[string]string{before: now, now: before} {
		c := newCluster(t, hosts)
		insert := "INSERT INTO d.t VALUES"
		for i := range 200 { // enough for a block
			insert += fmt.Sprintf(" (NOW - %ds, 1)", i)
		}
		c.must(insert)
		backup := filepath.Join(t.TempDir(), "backup")
		c.runTnode(tool, "backup", "-d", "d", backup)
		c.runTnode(tool, "restore", "--as", "e", backup)
		c.awaitText("SELECT SUM(n) FROM e.t", "[[200]]")
	}
}

// mixSeals backs up a pair with one host of each version, through each host with each tool. Both versions open every
// seal, and it is always bound to its manifest.
func mixSeals(t *testing.T, before, now string) {
	c := newCluster(t, before)
	c.must("CREATE USER anna PASS 'something'")
	c.must("INSERT INTO d.t VALUES (NOW - 2d, 1)")
	private, public, err := rebuild.NewKey()
	vtest.Must(t, err)
	key := filepath.Join(t.TempDir(), "key")
	vtest.Must(t, os.WriteFile(key, []byte(private), 0o600))
	vtest.Must(t, testhost.DialSocket(t, c.Hosts[0]).SetSetting(t.Context(), conf.RecoveryKey, public))
	c.upgrade(c.Hosts[1], now)

	for _, h := range c.Hosts {
		for _, tool := range []string{before, now} {
			backup := filepath.Join(t.TempDir(), "backup")
			runIn(t, ".", filepath.Join(tool, "tnode"), "backup", "-h", h.HTTP, backup)
			c.runTnode(before, "restore", "--users", "--recovery-key", key, backup)
			code, out := programs.Run(t, "", "tnode", "restore", "-h", h.HTTP, "--users", "--recovery-key", key, backup)
			if code != 0 || strings.Contains(out, "not bound") {
				t.Errorf("host %s, tool %s: exit code %d: %s", h.BinDir, tool, code, out)
			}
		}

		// Each tool continues the series of the other, as after an upgrade and a downgrade.
		series := t.TempDir()
		for _, tool := range []string{before, now, now, before, now} {
			runIn(t, ".", filepath.Join(tool, "tnode"), "backup", "-h", h.HTTP, "--keep", "9", series)
			runIn(t, ".", filepath.Join(before, "tnode"), "backup", "verify", series)
			code, out := programs.Run(t, "", "tnode", "backup", "verify", "--recovery-key", key, series)
			if code != 0 || strings.Contains(out, "rows are not authenticated") {
				t.Errorf("a series on host %s, tool %s: exit code %d: %s", h.BinDir, tool, code, out)
			}
		}
		if marks, _ := filepath.Glob(filepath.Join(series, "*", "damaged")); len(marks) > 0 {
			t.Errorf("intact backups are marked: %v", marks)
		}
	}
}
