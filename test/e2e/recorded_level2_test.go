package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Recordings also have the state that feature level 2 added. It is in the
// database "site", which has a backup of its own.
const (
	level2Backup     = "site.backup"
	recordedPassword = "as it was"
	recordedSensors  = 100     // a field for each makes the blocks sparse
	recordedHour     = 472_223 // of the first row, since 1970
)

// createLevel2State creates the objects and options of level 2.
func createLevel2State(t *testing.T, c *client.Client) {
	t.Helper()
	for _, statement := range []string{
		"ALTER CLUSTER NAME 'Plant North'",
		"CREATE DATABASE site REPLICA 2 VGROUPS 1 KEEP 36500 MAX_SILENCE 14d",
		"CREATE STABLE site.meters (ts TIMESTAMP, v INT) TAGS (n INT)",
		"CREATE STABLE site.opc_dot_ua (_ts TIMESTAMP, s0 DOUBLE) TAGS (id NCHAR(16))", // a spelled name
		"CREATE TABLE site.m1 USING site.meters TAGS (1) TTL 30",
		"CREATE STREAM hourly INTO site.meters_1h AS SELECT _wstart, SUM(v) AS total FROM site.meters PARTITION BY tbname INTERVAL(1h)",
		"CREATE USER anna PASS '" + recordedPassword + "' SUPER 1",
		"CREATE USER feeder PASS '" + recordedPassword + "'",
		"GRANT INSERT ON site.* TO feeder",
		"CREATE DATABASE plant_ship7 REPLICA 2 VGROUPS 1",
		"GRANT UPLOAD ON plant_ship7.* TO feeder",
		"CREATE PIPE hub WITH SOURCE ('source.databases'='site', 'source.removals'='false') " +
			"WITH SINK ('sink.node-urls'='127.0.0.1:1', 'sink.suffix'='_north', 'sink.interval'='1m')",
	} {
		query(t, c, statement)
	}
}

// writeLevel2Rows writes an hour of rows. Sensor i has the value i + 0.25 in each minute. The meter
// keeps a value of 1, and one of 50 is deleted and undeleted. The hours count from 0.
func writeLevel2Rows(t *testing.T, c *client.Client, h *process, hour int) {
	t.Helper()
	start := (recordedHour + hour) * 3_600_000
	var lines strings.Builder
	for minute := range 60 {
		jitter := minute * minute % 7
		for sensor := range recordedSensors {
			fmt.Fprintf(&lines, "opc.ua,id=%d s%[1]d=%[1]d.25 %d\n", sensor, start+minute*60_000+jitter)
		}
	}
	checkPost(t, h, "/write?db=site&precision=ms", lines.String(), http.StatusNoContent, "")

	query(t, c, fmt.Sprintf("INSERT INTO site.m1 VALUES (%d, 1) (%d, 50)", start, start+1))
	query(t, c, fmt.Sprintf("DELETE FROM site.m1 WHERE ts = %d", start+1))
	id := column(t, query(t, c, "SHOW site.DELETES"), "id")[0]
	query(t, c, "UNDELETE FROM site.m1 ID "+id)
	awaitTotal(t, c, "site.meters_1h", 51*(hour+1))
}

// checkLevel2State checks a cluster that has started from a recording, and then replaces the
// database with its backup.
func checkLevel2State(t *testing.T, h *process, backup string) {
	t.Helper()
	config := client.DefaultConfig()
	config.User = "anna"
	config.Password = recordedPassword
	admin := programs.DialWith(t, config, h)
	awaitCell(t, admin, "SHOW CLUSTER", "name", "Plant North")
	awaitCell(t, admin, "SHOW USER PRIVILEGES", "privilege", "insert")
	awaitCell(t, admin, "SHOW USER PRIVILEGES", "privilege", "upload")
	awaitCell(t, admin, "SHOW PIPES", "sink_suffix", "_north")
	awaitCell(t, admin, "SHOW PIPES", "removals", "0")
	awaitCell(t, admin, "SHOW PIPES", "interval_seconds", "60")
	checkLevel2Database(t, admin)

	query(t, admin, "DROP PIPE hub")
	query(t, admin, "DROP DATABASE site")
	mustRunTnode(t, "restore", "-h", h.HTTP, "--replica", "1", backup)
	awaitCells(t, admin, "SELECT _n FROM site.meters_1h", "2 2") // a restored result follows late rows once it has counts
	checkLevel2Database(t, admin)
}

// checkLevel2Database expects two hours of writeLevel2Rows, and a rollup that still counts a late row.
func checkLevel2Database(t *testing.T, c *client.Client) {
	t.Helper()
	checkContains(t, fmt.Sprint(query(t, c, "SHOW CREATE DATABASE site").Data), "MAX_SILENCE 1209600s")
	checkContains(t, fmt.Sprint(query(t, c, "SHOW CREATE TABLE site.m1").Data), "TTL 30")
	checkCells(t, c, "SELECT COUNT(*), SUM(s0), COUNT(s99), SUM(s99) FROM site.opc_dot_ua", "12000 30 120 11910")
	checkCells(t, c, "SELECT SUM(CAST(_ts AS BIGINT) % 60000) FROM site.opc_dot_ua WHERE id = '7'", "238")
	checkCells(t, c, "SELECT total FROM site.meters_1h", "51 51")
	query(t, c, fmt.Sprintf("INSERT INTO site.m1 VALUES (%d, 1000)", recordedHour*3_600_000+2))
	awaitTotal(t, c, "site.meters_1h", 1102)
}
