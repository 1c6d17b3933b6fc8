package hosttest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A sender must repeat a batch only while UNDROP can bring its database back.
func TestWriteToMissingDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		checkStatus := func(want int) {
			t.Helper()
			checkPost(t, h, "/api/v2/write?bucket=d", "m v=1", want, "")
			checkPost(t, h, "/prometheus/v1/remote_write/d", remoteSeries(linesTime, 0, "a", "1"), want, "")
		}
		query(t, c, "CREATE DATABASE d VGROUPS 1")
		query(t, c, "DROP DATABASE d")
		checkStatus(http.StatusServiceUnavailable)
		if !programs.ColumnHasOnly(t, c, "SHOW SENDERS", "rejected", "2") {
			t.Errorf("the refusals do not count towards an alarm: %v", query(t, c, "SHOW SENDERS"))
		}
		query(t, c, "PURGE DATABASE d")
		checkStatus(http.StatusNotFound)
		await(t, "the alarm is raised", func() bool { return strings.Contains(programs.ActiveAlarms(t, c), "SAMPLES_DISCARDED a missing") })
	})
}

// DROP DATABASE takes the grants of a collector into the trash. Status 403 would make it discard its batches.
func TestWriteWithGrantInTrash(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		checkStatus := func(user string, want int) {
			t.Helper()
			login := "u=" + user + "&p=password-1"
			for path, body := range map[string]string{
				"/write?db=d&":                   "m v=1",
				"/api/v2/write?bucket=d&":        "m v=1",
				"/prometheus/v1/remote_write/d?": remoteSeries(linesTime, 0, "a", "1"),
			} {
				await(t, "the host has confirmed its accounts", func() bool {
					status, answer, err := apitest.Request(h, http.MethodPost, path+login, "", "", body)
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
	})
}

func TestLimitsOfCollectorAccount(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		for _, s := range []string{
			"CREATE DATABASE d VGROUPS 1", "ALTER DATABASE d MAX_BACKFILL 1d", "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (k INT)",
			"CREATE STABLE d.own (ts TIMESTAMP, v INT) TAGS (k INT)", "INSERT INTO d.t USING d.s TAGS (1) VALUES (NOW - 90d, 1)",
			"CREATE USER feeder PASS 'password-1'", "GRANT INSERT ON d.* TO feeder", "GRANT READ ON d.* TO feeder",
		} {
			query(t, c, s)
		}
		checkPost(t, h, "/rest/sql", "SHOW CREATE DATABASE d", 200, "MAX_BACKFILL 86400s")
		check := func(path, body, want string) {
			t.Helper()
			if _, answer, err := apitest.Request(h, http.MethodPost, path, "feeder", "password-1", body); !strings.Contains(answer, want) {
				t.Errorf("%q: got %s, %v; want %q", body, answer, err, want)
			}
		}
		check("/rest/sql", "ALTER USER feeder PASS 'password-2'", "only a super user")
		check("/rest/sql", "INSERT INTO d.t VALUES (NOW, 2) (NOW - 2d, NULL)", "MAX_BACKFILL")
		check("/rest/sql", "INSERT INTO d.t SELECT ts, v FROM d.s", "MAX_BACKFILL")
		old := time.Now().Add(-48 * time.Hour)
		check("/prometheus/v1/remote_write/d", remoteSeries(old, 0, "a", "1"), "MAX_BACKFILL")
		for range 2 { // with new and with existing tables
			check("/write?db=d", fmt.Sprintf("m,pump=9 v=1 %d\nm,pump=9 v=2 %d", old.UnixNano(), linesTime.UnixNano()), "MAX_BACKFILL")
		}
		checkCells(t, c, "SELECT v FROM d.m", "2")
		await(t, "the alarm names the series", func() bool { return strings.Contains(fmt.Sprint(query(t, c, "SHOW ALARMS")), "m,pump=9: timestamp") })

		query(t, c, "GRANT WRITE ON d.own TO feeder")
		check("/rest/sql", "INSERT INTO d.u USING d.own TAGS (1) VALUES (NOW - 2d, 1)", `"code":0`)
		check("/rest/sql", "INSERT INTO d.t VALUES (NOW - 2d, 1)", "MAX_BACKFILL")
		checkCells(t, c, "SELECT v FROM d.t", "1")
	})
}

// An account with a grant on one super table may neither write another one, nor change its own.
func TestForbiddenLineDoesNotStopOthers(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 1")
		checkLines(t, h, "pump,n=good v=0,s=\"a\" @\nsecret v=0 @", 0)
		query(t, c, "CREATE USER feeder PASS 'password-1'")
		query(t, c, "GRANT INSERT ON d.pump TO feeder")
		const path = "/write?db=d&u=feeder&p=password-1"
		long := strings.Repeat("x", 2000)
		for i, bad := range []string{
			"other v=1", "secret v=1", "secret v=true", "pump,added=1 v=1", "pump,n=" + long + " v=1",
			"pump,n=field v=1,added=1", `pump,n=text v=1,s="` + long + `"`,
		} {
			lines := fmt.Sprintf("%s %d\npump,n=good v=%d %[2]d", bad, linesTime.UnixNano(), i+1)
			request, err := http.NewRequest(http.MethodPost, "http://"+h.HTTP+path, strings.NewReader(lines))
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Prefer", "handling=lenient")
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != http.StatusNoContent {
				t.Fatalf("%.40s: got %s", bad, response.Status)
			}
			checkCells(t, c, "SELECT v FROM d.pump WHERE n = 'good'", fmt.Sprint(i+1))
			checkPost(t, h, path, lines, http.StatusForbidden, "GRANT INSERT")
		}
		checkCells(t, c, "SELECT COUNT(v), COUNT(s) FROM d.pump", "3 1")
		checkCells(t, c, "SELECT v FROM d.secret", "0")
		await(t, "the alarm names the series", func() bool { return strings.Contains(fmt.Sprint(query(t, c, "SHOW ALARMS")), "pump,n=text") })

		query(t, c, "ALTER DATABASE d READONLY 1")
		checkPost(t, h, path, "other v=1\npump,n=good v=1", http.StatusServiceUnavailable, "read-only")
	})
}
