package e2e

import (
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Recordings since 0.9.0 also have the state that feature level 8 added. It is on the brewery, a single host: records
// of changes, a table with CHANGES 0, a stream of totals, a target with a rule, a grant of ACK and an acknowledged trip.
const (
	level8Data  = "brewery"
	level8Share = "brewery.share"
	level8Key   = "brewery.key"

	// A single host that was off for long doubts its clock, so a new record need not have the latest time.
	breweryChanges  = "SELECT old_value, new_value, is_revert FROM change_log.plant ORDER BY is_revert, old_value, new_value"
	recordedChanges = "10 20 false 10 30 false 20 10 true"
	breweryTotal    = "SELECT total FROM plant.totals WHERE tank = 'north' LIMIT 1"
	breweryEvents   = "south raised south acknowledged"
)

// recordLevel8State starts and returns the brewery, and puts all its files but the data directory into dir.
func recordLevel8State(t *testing.T, dir string) *process {
	t.Helper()
	brewery, c := startSingle(t)
	for _, statement := range []string{
		"CREATE DATABASE plant VGROUPS 1 PRECISION 'ns' KEEP 36500",
		"CREATE STABLE plant.tanks (ts TIMESTAMP, level DOUBLE, good BOOL) TAGS (tank VARCHAR(8))",
		"CREATE TABLE plant.forecast (ts TIMESTAMP, level DOUBLE)",
		"ALTER TABLE plant.forecast CHANGES 0",
		"INSERT INTO plant.forecast VALUES ('2024-01-01T00:00:00Z', 1)",
		"CREATE USER watch PASS '" + recordedPassword + "'",
		"GRANT READ, ACK ON plant.* TO watch",
		"CREATE STREAM totals INTO plant.totals AS " +
			"SELECT _wstart, HELD_TOTAL(level, 1h) AS total FROM plant.tanks PARTITION BY tbname INTERVAL(1h)",
	} {
		query(t, c, statement)
	}

	writeTank(t, c, "north", 0, 10, true)
	writeTank(t, c, "north", 0, 20, true)
	query(t, c, "REVERT plant.tanks WHERE col = 'level'")
	writeTank(t, c, "north", 0, 30, true)
	query(t, c, "ALTER DATABASE change_log KEEP 36500") // the records have the time of the recording
	query(t, c, "ALTER DATABASE change_log DISK_PERCENT 100")
	awaitCells(t, c, breweryChanges, recordedChanges)
	awaitCells(t, c, breweryTotal, "30")

	writeTank(t, c, "south", 0, 95, true)
	query(t, c, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90 SINCE '2023-01-01T00:00:00Z'")
	query(t, c, "ALTER DATABASE alarm_log KEEP 36500")
	awaitCells(t, c, tankEvents, "south raised")
	mustRunTnode(t, "alerts", "add", "-c", brewery.Conf, "--alarms", "tank_*", "--repeat", "30m", startRecordedWebhook(t))
	query(t, c, "ACK ALARM tank_full")
	awaitCells(t, c, tankEvents, breweryEvents)

	recordShare(t, brewery, filepath.Join(dir, level8Share), filepath.Join(dir, level8Key))
	return brewery
}

// startRecordedWebhook returns the URL of a server that accepts every alert. Its port is among those of the recording.
func startRecordedWebhook(t *testing.T) string {
	l, err := net.Listen("tcp", programs.LocalAddr(programs.FreePort(t)))
	vtest.Must(t, err)
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

// checkLevel8State starts the brewery of the recording in dir, and then rebuilds it from its share.
func checkLevel8State(t *testing.T, dir string) {
	t.Helper()
	brewery := newHost(t, "", "")
	runCommand(t, "mv", filepath.Join(dir, level8Data), filepath.Join(brewery.Dir, "data"))
	awaitServing(t, brewery.Start())
	checkLevel8Site(t, brewery)
	brewery.Stop()

	checkLevel8Site(t, rebuildFromShare(t, filepath.Join(dir, level8Share), filepath.Join(dir, level8Key)))
}

// checkLevel8Site expects the records, the rule and the grant. REVERT must use the records, and the stream must follow.
func checkLevel8Site(t *testing.T, h *process) {
	t.Helper()
	c := testhost.DialSocket(t, h)
	awaitCells(t, c, breweryChanges, recordedChanges)
	awaitCells(t, c, breweryTotal, "30")
	awaitCells(t, c, tankEvents, breweryEvents)
	if out := mustRunTnode(t, "alerts", "list", "-c", h.Conf); !strings.Contains(out, "(alarms tank_*; repeat 30 min)") {
		t.Errorf("the target lacks its rule: %s", out)
	}

	query(t, c, "INSERT INTO plant.forecast VALUES ('2024-01-01T00:00:00Z', 2)")
	query(t, c, "REVERT plant.tanks WHERE new_value = 30")
	awaitCells(t, c, breweryChanges, recordedChanges+" 30 10 true")
	awaitCells(t, c, breweryTotal, "10")

	watch := client.DefaultConfig()
	watch.User, watch.Password = "watch", recordedPassword
	query(t, c, "INSERT INTO plant.west USING plant.tanks TAGS ('west') VALUES (NOW, 99, TRUE)")
	awaitCells(t, c, tankEvents, breweryEvents+" west raised")
	query(t, programs.DialWith(t, watch, h), "ACK ALARM tank_full WHERE tank = 'west'")
	awaitCells(t, c, tankEvents, breweryEvents+" west raised west acknowledged")
}
