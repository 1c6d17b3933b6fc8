package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Samples are sent to one host, and the other must report their loss.
func TestDiscardedSamplesRaiseAlarm(t *testing.T) {
	t.Parallel()
	_, a, b, _ := testhost.Pair(t)
	onA, onB := dial(t, a), dial(t, b)
	awaitAlarm := func(text string, raised bool) {
		t.Helper()
		await(t, fmt.Sprint(text, " is raised: ", raised), func() bool { return strings.Contains(activeAlarms(t, onB), text) == raised })
	}
	for _, name := range []string{"quiet", "d", "batch", "prom", "login", "piped"} {
		query(t, onA, "CREATE DATABASE "+name+" VGROUPS 1 KEEP 30")
	}
	for _, s := range []string{
		"ALTER DATABASE quiet MAX_SILENCE 1s", "CREATE TABLE quiet.t (ts TIMESTAMP, v INT)",
		"CREATE USER feeder PASS 'something'", "GRANT INSERT ON login.* TO feeder", "CREATE USER link PASS 'something'", "GRANT REPLICATE ON piped.* TO link",
	} {
		query(t, onA, s)
	}
	checkPost(t, a, "/rest/sql", "SHOW CREATE DATABASE quiet", 200, "MAX_SILENCE 1s")

	checkLines(t, a, "pump flow=0i @", 0)
	checkLines(t, a, "pump flow=1.5 @", 1)
	checkPost(t, a, "/api/v2/write?bucket=batch&precision=days", "m v=1", 400, "")
	checkPost(t, a, "/prometheus/v1/remote_write/prom", "garbage", 400, "")
	checkPost(t, a, "/rest/sql", "INSERT INTO quiet.typo VALUES (NOW, 1)", 200, "not exist")
	for _, c := range []struct {
		user, password, database string
		want                     int
	}{{"feeder", "something", "login", 204}, {"feeder", "something", "quiet", 403}, {"feeder", "outdated", "login", 401}, {"stranger", "guess", "quiet", 401}} {
		await(t, fmt.Sprint(c), func() bool {
			status, _, _ := httpRequest(a, http.MethodPost, "/write?db="+c.database, c.user, c.password, "m v=1")
			return status == c.want
		})
	}
	_, source := testhost.Single(t)
	for _, s := range []string{
		"CREATE DATABASE piped VGROUPS 1", "CREATE TABLE piped.t (ts TIMESTAMP, v INT)", "INSERT INTO piped.t VALUES (NOW - 99d, 1)",
		"CREATE PIPE p WITH SINK ('sink.merge'='true', 'sink.node-urls'='" + a.HTTP + "', 'sink.user'='link', 'sink.password'='something')",
	} {
		query(t, source, s)
	}
	awaitCell(t, source, "SHOW PIPES", "status", "RUNNING")
	await(t, "the pipe delivers an old row", func() bool {
		query(t, source, "INSERT INTO piped.t VALUES (NOW - 99d, 1)")
		return strings.Contains(fmt.Sprint(query(t, onB, "SHOW SENDERS")), "older than KEEP")
	})

	for _, object := range []string{"database d", "database batch", "database prom", "database login", "database piped", "a missing or forbidden"} {
		awaitAlarm("SAMPLES_DISCARDED "+object, true)
	}
	awaitAlarm("SAMPLES_DISCARDED database quiet", false)
	awaitCell(t, onB, "SHOW SENDERS", "last_reason", "flow")
	if all := fmt.Sprint(query(t, onA, "SHOW SENDERS")); strings.Contains(all, "stranger") || !strings.Contains(all, "typo") {
		t.Errorf("root sees %s", all)
	}
	if !columnHasOnly(t, dialAs(t, a, "feeder", "something"), "SHOW SENDERS", "user_name", "feeder") {
		t.Error("an account sees the senders of others")
	}
	if _, out := statusOf(t, b); !strings.Contains(out, "arriving  samples are discarded") {
		t.Errorf("tnode status:\n%s", out)
	}

	awaitAlarm("NO_DATA database quiet", true)
	await(t, "rows end the silence", func() bool {
		query(t, onA, "INSERT INTO quiet.t VALUES (NOW, 1)")
		return !strings.Contains(activeAlarms(t, onB), "NO_DATA")
	})
}

func TestStoppedCollectorIsNamed(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1 MAX_SILENCE 1s")
	for _, user := range []string{"hall1", "hall2"} {
		query(t, c, "CREATE USER "+user+" PASS 'password-1'")
		query(t, c, "GRANT INSERT ON d.* TO "+user)
	}
	checkPost(t, h, "/write?db=d&u=hall2&p=password-1", "m v=1", 204, "")
	await(t, "the sender is saved", func() bool {
		saved, _ := os.ReadFile(filepath.Join(h.Dir, "data", "senders"))
		return strings.Contains(string(saved), "Addresses")
	})
	h.StopWith(syscall.SIGKILL)
	awaitServing(t, h.Start())
	c = dial(t, h)
	awaitAlarms := func(login, present, absent string) {
		t.Helper()
		await(t, present+" without "+absent, func() bool {
			post(t, h, "/write?db=d&"+login, "m v=1")
			alarms := activeAlarms(t, c)
			return strings.Contains(alarms, present) && !strings.Contains(alarms, absent)
		})
	}
	awaitAlarms("u=hall2&p=outdated", "SAMPLES_DISCARDED database d (user hall2)", "missing")
	awaitAlarms("u=hall1&p=password-1", "NO_DATA database d (user hall2)", "hall1")
	if _, metrics, _ := httpRequest(h, http.MethodGet, "/metrics", "", "", ""); !strings.Contains(metrics, "NO_DATA") || strings.Contains(metrics, "hall2") {
		t.Errorf("the metrics must have the alarm without its account:\n%s", metrics)
	}
	query(t, c, "REVOKE INSERT ON d.* FROM hall2")
	awaitAlarms("u=hall1&p=password-1", "", "NO_DATA")
}
