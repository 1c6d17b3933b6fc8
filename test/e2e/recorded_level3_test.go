package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// Recordings also have the state that feature level 3 added. It is in the database
// "mill" and in its summaries, "history". They have a full backup, and an incremental one that is based on it.
const (
	level3Base   = "mill.base"
	level3Backup = "mill.backup"
)

// createLevel3State creates the objects and options of level 3.
func createLevel3State(t *testing.T, c *client.Client) {
	t.Helper()
	for _, statement := range []string{
		"ALTER CLUSTER SET timezone 'Etc/GMT'",
		"CREATE DATABASE mill REPLICA 2 VGROUPS 1 KEEP 36500 MAX_BACKFILL 1d DEFAULT_POLICY 'raw'",
		"CREATE DATABASE history REPLICA 2 VGROUPS 1 KEEP 36500",
		"CREATE STREAM everything INTO history.* AS SELECT _wstart, AVG(*), MAX(*) FROM mill.* PARTITION BY tbname INTERVAL(1h)",
	} {
		query(t, c, statement)
	}
}

// millHour returns the start of the hour in which a zone has its rows, in milliseconds. Each zone has its own day.
func millHour(zone int) int { return (recordedHour + 24*zone) * 3_600_000 }

// writeTemperature writes one value in line protocol. The minutes count from millHour.
func writeTemperature(t *testing.T, h *process, zone, minute int, value string) {
	t.Helper()
	line := fmt.Sprintf("zone.%d,line.id=2 oven.temp=%s %d", zone, value, millHour(zone)+minute*60_000)
	checkPost(t, h, "/write?db=mill&precision=ms", line, http.StatusNoContent, "")
}

// writeLevel3Rows creates zone 0 or 1. Its field starts with the integers 9 and 1, is converted, and gets 0.5.
// A DELETE then frees the space of the 9, which stays in the summary.
func writeLevel3Rows(t *testing.T, c *client.Client, h *process, zone int) {
	t.Helper()
	table := fmt.Sprintf("`zone.%d`", zone)
	writeTemperature(t, h, zone, 0, "9i")
	writeTemperature(t, h, zone, 1, "1i")
	query(t, c, "ALTER STABLE mill."+table+" MODIFY COLUMN `oven.temp` DOUBLE")
	writeTemperature(t, h, zone, 2, "0.5")
	awaitSummaries(t, c, zone, recordedSummary)
	await(t, "the streams are ready", func() bool { return columnHasOnly(t, c, "SHOW STREAMS", "status", "ready") })
	query(t, c, fmt.Sprintf("DELETE FROM mill.%s WHERE _ts <= %d", table, millHour(zone)))
}

// recordedSummary is the mean, the maximum and the count of a zone's hour.
const recordedSummary = "3.5 9 3"

func awaitSummaries(t *testing.T, c *client.Client, zone int, want string) {
	t.Helper()
	awaitCells(t, c, fmt.Sprintf("SELECT `oven.temp`, `oven.temp__max`, _n FROM history.`zone.%d`", zone), want)
}

// backUpLevel3 writes an incremental backup to dir.
func backUpLevel3(t *testing.T, h *process, base, dir string) {
	t.Helper()
	series := t.TempDir()
	if err := os.CopyFS(filepath.Join(series, "000001-2027-01-01T000000Z"), os.DirFS(base)); err != nil {
		t.Fatal(err)
	}
	mustRunTnode(t, "backup", "-h", h.HTTP, "-d", "mill", "-d", "history", "--keep", "1", series)
	added, _ := filepath.Glob(filepath.Join(series, "000002-*")) // the pattern is valid
	if err := os.CopyFS(dir, os.DirFS(added[0])); err != nil {
		t.Fatal(err)
	}
}

// checkLevel3State checks a cluster that has started from a recording. It then replaces the databases with
// the recorded backup, and with a new one that is based on that.
func checkLevel3State(t *testing.T, h *process, recorded string) {
	t.Helper()
	c := dial(t, h)
	awaitCell(t, c, "SHOW CLUSTER VARIABLES", "value", "Etc/GMT")
	next := filepath.Join(t.TempDir(), "backup")
	backUpLevel3(t, h, recorded, next)
	checkLevel3Databases(t, c, h)
	for _, backup := range []string{recorded, next} {
		query(t, c, "DROP DATABASE mill")
		query(t, c, "DROP DATABASE history")
		mustRunTnode(t, "restore", "-h", h.HTTP, "--replica", "1", backup)
		checkLevel3Databases(t, c, h)
	}
}

// checkLevel3Databases expects both zones. The stream must summarize a new hour, and keep the deleted value.
func checkLevel3Databases(t *testing.T, c *client.Client, h *process) {
	t.Helper()
	options := fmt.Sprint(query(t, c, "SHOW CREATE DATABASE mill").Data)
	checkContains(t, options, "MAX_BACKFILL 86400s")
	checkContains(t, options, "DEFAULT_POLICY 'raw'")
	for zone := range 2 {
		checkCells(t, c, fmt.Sprintf("SELECT `oven.temp` FROM mill.`zone.%d` WHERE `line.id` = '2'", zone), "1 0.5")
		writeTemperature(t, h, zone, 2, "0.5") // makes the stream compute the recorded hour again
		writeTemperature(t, h, zone, 60, "7")
		awaitSummaries(t, c, zone, recordedSummary+" 7 7 1")
	}
}
