package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Recordings since 0.6.0 also have the state that feature level 6 added. It is on the cellar, a single host:
// a generated password, an alarm that was replaced while it was raised, a series that is gone, and an alarm on a silent field.
const (
	level6Data     = "cellar"
	level6Share    = "cellar.share"
	level6Key      = "cellar.key"
	level6Password = "cellar.password"

	recordedCellarEvents = "north raised south raised south gone"
)

// recordLevel6State starts and returns the cellar, and puts all its files but the data directory into dir.
func recordLevel6State(t *testing.T, dir string) *process {
	t.Helper()
	cellar, c := startSingle(t)
	query(t, c, "CREATE DATABASE plant VGROUPS 1 PRECISION 'ns' KEEP 36500")
	query(t, c, "CREATE STABLE plant.tanks (ts TIMESTAMP, level DOUBLE, good BOOL) TAGS (tank VARCHAR(8))")
	writeTank(t, c, "north", 0, 95, true)
	writeTank(t, c, "south", 0, 95, true)

	password := meta.GeneratePassword()
	vtest.Must(t, os.WriteFile(filepath.Join(dir, level6Password), []byte(password), 0o600))
	query(t, c, "CREATE USER gateway PASS '"+password+"'")
	query(t, c, "GRANT WRITE ON plant.* TO gateway")

	query(t, c, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90 SINCE '2023-01-01T00:00:00Z'")
	query(t, c, "ALTER DATABASE alarm_log KEEP 36500") // the events have the time of the recording
	awaitCells(t, c, tankEvents, "north raised south raised")
	query(t, c, "CREATE OR REPLACE ALARM tank_full ON plant.tanks WHEN level > 70")
	query(t, c, "CREATE ALARM dead_probe ON plant.tanks WHEN level SILENT FOR 5m")
	query(t, c, "DROP TABLE plant.south")
	awaitCells(t, c, cellarEvents, recordedCellarEvents)

	recordShare(t, cellar, filepath.Join(dir, level6Share), filepath.Join(dir, level6Key))
	return cellar
}

const cellarEvents = "SELECT child, state FROM alarm_log.history WHERE alarm = 'tank_full' ORDER BY child, ts"

// checkLevel6State starts the cellar of the recording in dir, and then rebuilds it from its share.
func checkLevel6State(t *testing.T, dir string) {
	t.Helper()
	password, err := os.ReadFile(filepath.Join(dir, level6Password))
	vtest.Must(t, err)

	cellar := newHost(t, "", "")
	runCommand(t, "mv", filepath.Join(dir, level6Data), filepath.Join(cellar.Dir, "data"))
	awaitServing(t, cellar.Start())
	checkLevel6Site(t, cellar, string(password))
	cellar.Stop()

	checkLevel6Site(t, rebuildFromShare(t, filepath.Join(dir, level6Share), filepath.Join(dir, level6Key)), string(password))
}

// checkLevel6Site expects both alarms and their history. The gateway must log in, and the new limit must apply to its row.
func checkLevel6Site(t *testing.T, h *process, password string) {
	t.Helper()
	c := testhost.DialSocket(t, h)
	awaitCell(t, c, "SHOW ALARM RULES", "alarm", "dead_probe")
	awaitCells(t, c, cellarEvents, recordedCellarEvents)

	gateway := client.DefaultConfig()
	gateway.User, gateway.Password = "gateway", password
	query(t, programs.DialWith(t, gateway, h), "INSERT INTO plant.west USING plant.tanks TAGS ('west') VALUES (NOW, 80, TRUE)")
	awaitCells(t, c, cellarEvents, recordedCellarEvents+" west raised")
}
