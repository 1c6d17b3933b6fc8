package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// Recordings since 0.5.0 also have the state that feature level 5 added. It is on the depot, a single host with TLS:
// a name that was added to its CA, plainClients, a raised and a retired alarm, a stream with held extremes,
// and a share whose seal covers the manifest.
const (
	level5Data  = "depot"
	level5Files = "depot.etc" // ca.key, ca.crt, and the ca.crt of each client
	level5Share = "depot.share"
	level5Key   = "depot.key"
)

// The CA was created for the first name, and got the second later. The recording has no configuration file with either.
const (
	firstName = "first.depot.test"
	laterName = "later.depot.test"
)

// recordLevel5State starts and returns the depot, and puts all its files but the data directory into dir.
func recordLevel5State(t *testing.T, dir string) *process {
	t.Helper()
	depot := newHost(t, "", "")
	files := filepath.Join(dir, level5Files)
	vtest.Must(t, os.Mkdir(files, 0o700))
	for _, name := range []string{firstName, laterName} {
		mustRunTnode(t, "init", "-c", depot.Conf, "--tls", "--tls-names", name)
		runCommand(t, "cp", filepath.Join(depot.Dir, "ca.crt"), filepath.Join(files, name+".crt"))
		if depot.Cmd != nil {
			depot.Stop()
		}
		depot.Start()
		programs.AwaitSeen(t, "the cluster stores "+name, func() (bool, string) {
			_, out := runTnode(t, "settings", "-c", depot.Conf)
			return strings.Contains(out, name), out
		})
	}
	runCommand(t, "cp", "-p", filepath.Join(depot.Dir, "ca.key"), filepath.Join(depot.Dir, "ca.crt"), files)

	c := testhost.DialSocket(t, depot)
	query(t, c, "ALTER CLUSTER SET plainClients '192.0.2.0/24'")
	query(t, c, "CREATE USER shift PASS '"+recordedPassword+"'") // for tnode restore --users
	query(t, c, "CREATE DATABASE plant VGROUPS 1 PRECISION 'ns' KEEP 36500")
	query(t, c, "CREATE STABLE plant.tanks (ts TIMESTAMP, level DOUBLE, good BOOL) TAGS (tank VARCHAR(8))")
	writeTank(t, c, "north", 0, 100, true)
	writeTank(t, c, "north", 30, 0, false)
	writeTank(t, c, "north", 90, 92, true)
	writeTank(t, c, "south", 0, 95, true)
	query(t, c, "CREATE STREAM hourly INTO plant.hourly AS SELECT _wstart, HELD_AVG(level, 90m) AS mean, MAX(level) AS peak "+
		"FROM plant.tanks WHERE IF(good, level, NULL) IS NOT NULL PARTITION BY tbname INTERVAL(1h)")
	awaitCells(t, c, northSummaries, "100 100 96 100 92 92")

	query(t, c, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90 FOR 5m UNTIL level < 85 SINCE '2023-01-01T00:00:00Z'")
	query(t, c, "ALTER DATABASE alarm_log KEEP 36500") // the events have the time of the recording
	awaitCells(t, c, tankEvents, "north raised south raised")
	query(t, c, "CLEAR ALARM tank_full WHERE tank = 'south'")
	awaitCells(t, c, tankEvents, recordedTankEvents)

	recordShare(t, depot, filepath.Join(dir, level5Share), filepath.Join(dir, level5Key))
	return depot
}

const (
	northSummaries     = "SELECT mean, peak FROM plant.hourly WHERE tank = 'north'"
	tankEvents         = "SELECT child, state FROM alarm_log.history ORDER BY child, ts"
	recordedTankEvents = "north raised south raised south retired"
)

// writeTank writes one row. The minutes count from recordedHour.
func writeTank(t *testing.T, c *client.Client, tank string, minute int64, level int, good bool) {
	t.Helper()
	ns := (recordedHour*60 + minute) * 60e9
	query(t, c, fmt.Sprintf("INSERT INTO plant.%s USING plant.tanks TAGS ('%[1]s') VALUES (%d, %d, %t)", tank, ns, level, good))
}

// checkLevel5State starts the depot of the recording in dir, and then rebuilds it from its share.
func checkLevel5State(t *testing.T, dir string) {
	t.Helper()
	files := filepath.Join(dir, level5Files)
	depot := newHost(t, "", "")
	runCommand(t, "mv", filepath.Join(dir, level5Data), filepath.Join(depot.Dir, "data"))
	runCommand(t, "cp", "-p", filepath.Join(files, "ca.key"), filepath.Join(files, "ca.crt"), depot.Dir)
	depot.Configure("tlsCAKey " + filepath.Join(depot.Dir, "ca.key"))
	checkLevel5Site(t, depot.Start(), files)
	depot.Stop()

	share, key := filepath.Join(dir, level5Share), filepath.Join(dir, level5Key)
	rebuilt := rebuildFromShare(t, share, key)
	checkLevel5Site(t, rebuilt, files)
	if out := mustRunTnode(t, "restore", "-c", rebuilt.Conf, "--users", "--recovery-key", key, share); strings.Contains(out, "not bound") {
		t.Errorf("the seal does not cover the manifest: %s", out)
	}
}

// checkLevel5Site expects both names and the setting. The stream and the alarm must continue from their recorded state.
func checkLevel5Site(t *testing.T, h *process, files string) {
	t.Helper()
	for _, name := range []string{firstName, laterName} {
		ca, err := os.ReadFile(filepath.Join(files, name+".crt"))
		vtest.Must(t, err)
		trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: name}
		trust.RootCAs.AppendCertsFromPEM(ca)
		programs.AwaitSeen(t, "a client verifies "+name, func() (bool, string) {
			conn, err := tls.Dial("tcp", h.HTTP, trust)
			return err == nil && conn.Close() == nil, fmt.Sprint(err)
		})
	}

	c := testhost.DialSocket(t, h)
	awaitCell(t, c, "SHOW CLUSTER VARIABLES", "value", "192.0.2.0/24")
	awaitCells(t, c, northSummaries, "100 100 96 100 92 92")
	awaitCells(t, c, tankEvents, recordedTankEvents)

	// The new value lasts from the middle of the third hour to the end of the fourth.
	writeTank(t, c, "north", 150, 80, true)
	awaitCells(t, c, northSummaries, "100 100 96 100 86 92 80 80")
	awaitCells(t, c, tankEvents, "north raised north cleared south raised south retired")
}
