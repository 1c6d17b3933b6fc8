package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// Samples are sent to one host, and the other must report their loss.
func TestDiscardedSamplesRaiseAlarm(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPair(t)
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
	_, source := startSingle(t)
	for _, s := range []string{
		"CREATE DATABASE piped VGROUPS 1", "CREATE TABLE piped.t (ts TIMESTAMP, v INT)", "INSERT INTO piped.t VALUES (NOW - 99d, 1)",
		"CREATE PIPE p WITH SINK ('sink.node-urls'='" + a.HTTP + "', 'sink.user'='link', 'sink.password'='something')",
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

// A sender must repeat a batch only while UNDROP can bring its database back.
func TestWriteToMissingDatabase(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	checkStatus := func(want int) {
		t.Helper()
		checkPost(t, h, "/api/v2/write?bucket=d", "m v=1", want, "")
		checkPost(t, h, "/prometheus/v1/remote_write/d", remoteSeries(linesTime, 0, "a", "1"), want, "")
	}
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "DROP DATABASE d")
	checkStatus(http.StatusServiceUnavailable)
	if !columnHasOnly(t, c, "SHOW SENDERS", "rejected", "2") {
		t.Errorf("the refusals do not count towards an alarm: %v", query(t, c, "SHOW SENDERS"))
	}
	query(t, c, "PURGE DATABASE d")
	checkStatus(http.StatusNotFound)
	await(t, "the alarm is raised", func() bool { return strings.Contains(activeAlarms(t, c), "SAMPLES_DISCARDED a missing") })
}

// DROP DATABASE takes the grants of a collector into the trash. Status 403 would make it discard its batches.
func TestWriteWithGrantInTrash(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	checkStatus := func(user string, want int) {
		t.Helper()
		login := "u=" + user + "&p=password-1"
		for path, body := range map[string]string{
			"/write?db=d&":                   "m v=1",
			"/api/v2/write?bucket=d&":        "m v=1",
			"/prometheus/v1/remote_write/d?": remoteSeries(linesTime, 0, "a", "1"),
		} {
			await(t, "the host has confirmed its accounts", func() bool {
				status, answer, err := httpRequest(h, http.MethodPost, path+login, "", "", body)
				if strings.Contains(answer, "may be out of date") {
					return false
				}
				if status != want {
					t.Errorf("%s as %s: got %d %s, %v; want %d", path, user, status, answer, err, want)
				}
				return true
			})
		}
	}
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	for user, right := range map[string]string{"feeder": "INSERT", "writer": "WRITE", "reader": "READ"} {
		query(t, c, "CREATE USER "+user+" PASS 'password-1'")
		query(t, c, "GRANT "+right+" ON d.* TO "+user)
	}
	query(t, c, "DROP DATABASE d")
	checkStatus("feeder", http.StatusServiceUnavailable)
	checkStatus("writer", http.StatusServiceUnavailable)
	checkStatus("reader", http.StatusForbidden)
	query(t, c, "REVOKE WRITE ON d.* FROM writer")
	checkStatus("writer", http.StatusForbidden)

	query(t, c, "UNDROP DATABASE d")
	checkStatus("feeder", http.StatusNoContent)

	query(t, c, "DROP DATABASE d")
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	checkStatus("feeder", http.StatusServiceUnavailable) // a merging UNDROP restores the grant too
	query(t, c, "PURGE DATABASE d")
	checkStatus("feeder", http.StatusForbidden)
}
