package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Recordings since 0.8.0 also have the state that feature level 7 added. It is on the dairy, a single host: a view,
// a chained stream with weights, a revoked grant, a dropped account, and a backup whose seal covers its rows.
const (
	level7Data  = "dairy"
	level7Share = "dairy.share"
	level7Key   = "dairy.key"

	dairyMean = "SELECT level FROM plant.tanks_4h"
)

// recordLevel7State starts and returns the dairy, and puts all its files but the data directory into dir.
func recordLevel7State(t *testing.T, dir string) *process {
	t.Helper()
	dairy, c := startSingle(t)
	query(t, c, "CREATE DATABASE plant VGROUPS 1 PRECISION 'ns' KEEP 36500")
	query(t, c, "CREATE STABLE plant.tanks (ts TIMESTAMP, level DOUBLE, good BOOL) TAGS (tank VARCHAR(8))")
	for minute, level := range map[int64]int{0: 90, 60: 10, 61: 10, 62: 10} {
		writeTank(t, c, "north", dairyMinute+minute, level, true)
	}

	for _, statement := range []string{
		"CREATE STREAM hourly INTO plant.tanks_1h AS SELECT _wstart, AVG(*) FROM plant.tanks PARTITION BY tbname INTERVAL(1h)",
		"CREATE VIEW plant.peak AS SELECT MAX(level) AS level FROM plant.tanks",
		"CREATE USER clerk PASS '" + recordedPassword + "'",
		"GRANT ALL ON plant.* TO clerk",
		"REVOKE WRITE ON plant.* FROM clerk",
		"CREATE USER former PASS '" + recordedPassword + "'",
		"DROP USER former",
	} {
		query(t, c, statement)
	}
	awaitCells(t, c, "SELECT level FROM plant.tanks_1h", "90 10")
	query(t, c, "CREATE STREAM longer INTO plant.tanks_4h AS SELECT _wstart, AVG(*) FROM plant.tanks_1h PARTITION BY tbname INTERVAL(4h)")
	awaitCells(t, c, dairyMean, "30")

	recordShare(t, dairy, filepath.Join(dir, level7Share), filepath.Join(dir, level7Key))
	return dairy
}

// dairyMinute starts a window of four hours. It counts from recordedHour.
const dairyMinute = -recordedHour % 4 * 60

// checkLevel7State starts the dairy of the recording in dir, and then rebuilds it from its share.
func checkLevel7State(t *testing.T, dir string) {
	t.Helper()
	dairy := newHost(t, "", "")
	runCommand(t, "mv", filepath.Join(dir, level7Data), filepath.Join(dairy.Dir, "data"))
	awaitServing(t, dairy.Start())
	checkLevel7Site(t, dairy)
	dairy.Stop()

	share, key := filepath.Join(dir, level7Share), filepath.Join(dir, level7Key)
	if out := mustRunTnode(t, "backup", "verify", "--recovery-key", key, share); !strings.Contains(out, "files are checked against it") {
		t.Errorf("the seal does not cover the rows: %s", out)
	}
	checkLevel7Site(t, rebuildFromShare(t, share, key))
}

// checkLevel7Site expects that the clerk reads the view and cannot write, and that the chain continues with its weights.
func checkLevel7Site(t *testing.T, h *process) {
	t.Helper()
	config := client.DefaultConfig()
	config.User, config.Password = "clerk", recordedPassword
	clerk := programs.DialWith(t, config, h)
	awaitCells(t, clerk, "SELECT level FROM plant.peak", "90")
	if _, err := clerk.Exec(t.Context(), "DELETE FROM plant.tanks"); err == nil || !strings.Contains(err.Error(), "WRITE") {
		t.Errorf("a statement that needs the revoked grant: %v", err)
	}

	c := testhost.DialSocket(t, h)
	awaitCells(t, c, dairyMean, "30")
	writeTank(t, c, "north", dairyMinute+120, 80, true)
	awaitCells(t, c, dairyMean, "40")
}
