package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// The recorded pair is also the hub of a single host, the ship. A collector writes
// dotted names to the ship's database "engine". The ship and the hub each have a rollup of them with TWA.
const (
	shipBackup = "ship.backup"
	hubBackup  = "hub.backup"
)

// startShip starts the ship, its pipe and both rollups.
func startShip(t *testing.T, hub *process) *process {
	t.Helper()
	const rollup = "CREATE STREAM means INTO %s.means AS SELECT _wstart, ROUND(TWA(oil_dot_bar)) AS mean, COUNT(*) AS n " +
		"FROM %s.main_dot_engine PARTITION BY tbname INTERVAL(1h)"
	ship, atShip := startSingle(t)
	atHub := dial(t, hub)
	query(t, atShip, "CREATE DATABASE engine VGROUPS 1 KEEP 36500")
	query(t, atHub, "CREATE DATABASE engine_ship8 REPLICA 2 VGROUPS 1 KEEP 36500 READONLY 1")
	query(t, atHub, "CREATE DATABASE fleet REPLICA 2 VGROUPS 1 KEEP 36500")
	// A restored table may have spelled names.
	query(t, atShip, "CREATE STABLE engine.main_dot_engine (_ts TIMESTAMP, oil_dot_bar DOUBLE) TAGS (cylinder_dot_id NCHAR(16))")
	writePressure(t, ship, 0, 0)
	query(t, atShip, fmt.Sprintf(rollup, "engine", "engine"))
	query(t, atHub, "CREATE USER ship8 PASS '"+recordedPassword+"' SYSINFO 0")
	query(t, atHub, "GRANT UPLOAD ON engine_ship8.* TO ship8")
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte(recordedPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	mustRunTnode(t, "pipe", "start", "-i", "hub", "-f", "http://"+ship.HTTP, "-t", "http://"+hub.HTTP,
		"--as-site", "ship8", "--sink-user", "ship8", "--sink-password-file", passwordFile, "--interval", "1s", "engine")
	awaitCell(t, atHub, "SHOW engine_ship8.STABLES", "stable_name", "main_dot_engine")
	query(t, atHub, fmt.Sprintf(rollup, "fleet", "engine_ship8"))
	return ship
}

// writePressure writes one value. The minutes count from recordedHour.
func writePressure(t *testing.T, ship *process, minute, value int) {
	t.Helper()
	line := fmt.Sprintf("main.engine,cylinder.id=1 oil.bar=%d %d", value, recordedHour*60+minute)
	checkPost(t, ship, "/write?db=engine&precision=m", line, http.StatusNoContent, "")
}

// writeShipRows writes hour 0 or 1. The pressure equals the minute, so a mean is the middle of the
// time that its window covers. The mean of each hour depends on a value of the other.
func writeShipRows(t *testing.T, ship, hub *process, hour int) {
	t.Helper()
	for _, minute := range []int{60*hour + 20, 60*hour + 40} {
		writePressure(t, ship, minute, minute)
	}
	awaitMeans(t, hub, []string{"[20 3]", recordedMeans}[hour], "engine_ship8", "fleet")
}

// recordedMeans lists the mean and the number of rows of each hour.
const recordedMeans = "[30 3] [80 2]"

func awaitMeans(t *testing.T, h *process, want string, databases ...string) {
	t.Helper()
	c := dial(t, h)
	for _, database := range databases {
		programs.AwaitSeen(t, database+".means has "+want, func() (bool, string) {
			rows, err := c.Query(t.Context(), "SELECT mean, n FROM "+database+".means")
			if err != nil {
				return false, err.Error()
			}
			got := fmt.Sprint(rows.Data)
			return got == "["+want+"]", got
		})
	}
}

// checkHubState starts and returns the ship of the recording in dir. The collector, the pipe and the rollups
// must continue, and both backups must be restorable.
func checkHubState(t *testing.T, hub *process, dir string) (ship *process) {
	t.Helper()
	ship = newHost(t, "", "")
	runCommand(t, "mv", filepath.Join(dir, "ship"), filepath.Join(ship.Dir, "data"))
	awaitServing(t, ship.Start())
	atShip, atHub := dial(t, ship), dial(t, hub)
	awaitMeans(t, ship, recordedMeans, "engine")
	awaitMeans(t, hub, recordedMeans, "engine_ship8", "fleet")

	// A late peak of 60 above the line, between the hours, adds an area of 600 to each.
	const withPeak = "[40 3] [95 3]"
	query(t, atShip, "ALTER PIPE hub MODIFY SINK ('sink.node-urls'='http://"+hub.HTTP+"', 'sink.password'='"+recordedPassword+"')")
	writePressure(t, ship, 60, 120)
	awaitMeans(t, hub, withPeak, "engine_ship8", "fleet")

	// A new series joins the old super table, tag and column. Only a new field keeps its dot.
	checkPost(t, ship, "/write?db=engine", "main.engine,cylinder.id=2 oil.bar=3,oil.temp=4", http.StatusNoContent, "")
	checkCells(t, atShip, "SELECT oil_dot_bar, `oil.temp` FROM engine.main_dot_engine WHERE cylinder_dot_id = '2'", "3 4")

	mustRunTnode(t, "restore", "-h", hub.HTTP, "--as", "copied", "--replica", "1", filepath.Join(dir, hubBackup))
	checkCells(t, atHub, "SELECT oil_dot_bar FROM copied.main_dot_engine WHERE cylinder_dot_id = '1'", "0 20 40 80 100")
	awaitMeans(t, hub, recordedMeans, "copied")

	query(t, atShip, "DROP PIPE hub")
	query(t, atShip, "DROP DATABASE engine")
	mustRunTnode(t, "restore", "-h", ship.HTTP, filepath.Join(dir, shipBackup))
	await(t, "the streams are ready", func() bool { return columnHasOnly(t, atShip, "SHOW STREAMS", "status", "ready") })
	awaitMeans(t, ship, recordedMeans, "engine")
	writePressure(t, ship, 60, 120)
	awaitMeans(t, ship, withPeak, "engine")
	return ship
}
