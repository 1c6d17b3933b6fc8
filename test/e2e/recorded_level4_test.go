package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Recordings since 0.4.0 also have the state that feature level 4 added. It is on the ship: the database "tanks",
// whose stream holds values, and a share with a scheduled backup, from which the ship can be rebuilt.
const (
	level4Share = "ship.share"
	level4Key   = "ship.key"
)

var recoveryKey = regexp.MustCompile(`AGE-SECRET-KEY-PQ-1\w+`)

// recordLevel4State creates the state of level 4, and puts the share and its recovery key into dir.
func recordLevel4State(t *testing.T, ship *process, dir string) {
	t.Helper()
	c := dial(t, ship)
	for _, statement := range []string{
		"ALTER CLUSTER SET offlineThreshold '777777'",
		"CREATE DATABASE tanks VGROUPS 1 KEEP 36500",
		"CREATE USER gauge PASS '" + recordedPassword + "'",
		"GRANT READ ON tanks.* TO gauge",
	} {
		query(t, c, statement)
	}
	writeFill(t, ship, 0, 10)
	writeFill(t, ship, 30, 20)
	query(t, c, "CREATE STREAM held INTO tanks.hourly AS SELECT _wstart, HELD_AVG(liters, 90m) AS mean FROM tanks.fuel PARTITION BY tbname INTERVAL(1h)")
	awaitCells(t, c, "SELECT mean FROM tanks.hourly", "15 20")

	recordShare(t, ship, filepath.Join(dir, level4Share), filepath.Join(dir, level4Key))
}

// recordShare takes a scheduled backup, and writes its recovery key to the file key.
func recordShare(t *testing.T, h *process, share, key string) {
	t.Helper()
	out := mustRunTnode(t, "backup", "schedule", "-c", h.Conf, "--local-disk", share)
	vtest.Must(t, os.WriteFile(key, []byte(recoveryKey.FindString(out)), 0o600))
	mustRunTnode(t, "backup", "schedule", "-c", h.Conf, "--off") // the path does not exist when the recording is read
}

// rebuildFromShare starts a new host from what recordShare has left.
func rebuildFromShare(t *testing.T, share, key string) *process {
	t.Helper()
	rebuilt := newHost(t, "", "")
	command := []string{"init", "-c", rebuilt.Conf, "--set", "fqdn=127.0.0.1", "--from", share, "--recovery-key", key}
	if out := mustRunTnode(t, command...); !strings.Contains(out, "This host is "+rebuilt.Peer+".") {
		t.Fatalf("the host has not kept its endpoint %s: %s", rebuilt.Peer, out)
	}
	rebuilt.Start().AwaitWhileRunning("the rebuild ends", func() (bool, string) {
		code, out := runTnode(t, command...)
		return code == 0 && strings.Contains(out, "are restored"), out
	})
	return rebuilt
}

// writeFill writes one value. The minutes count from recordedHour.
func writeFill(t *testing.T, ship *process, minute, liters int) {
	t.Helper()
	line := fmt.Sprintf("fuel,tank=1 liters=%d %d", liters, recordedHour*60+minute)
	checkPost(t, ship, "/write?db=tanks&precision=m", line, http.StatusNoContent, "")
}

// checkLevel4State checks the ship that has started from the recording in dir, and then rebuilds it from its share.
func checkLevel4State(t *testing.T, ship *process, dir string) {
	t.Helper()
	checkLevel4Site(t, ship)
	ship.Stop()
	checkLevel4Site(t, rebuildFromShare(t, filepath.Join(dir, level4Share), filepath.Join(dir, level4Key)))
}

// checkLevel4Site expects the setting and the account, and a stream that still holds the last recorded value.
func checkLevel4Site(t *testing.T, h *process) {
	t.Helper()
	awaitCell(t, dial(t, h), "SHOW CLUSTER VARIABLES", "value", "777777")
	config := client.DefaultConfig()
	config.User = "gauge"
	config.Password = recordedPassword
	c := programs.DialWith(t, config, h)
	checkCells(t, c, "SELECT mean FROM tanks.hourly", "15 20")
	writeFill(t, h, 90, 40)
	awaitCells(t, c, "SELECT mean FROM tanks.hourly", "15 30 40")
}
