package hosttest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// The writer sends its local time every ten minutes, and repeats each statement a minute later. It is
// offline for one row, which it then sends with the next.
func TestWriterOfLocalTimesLosesNoRow(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		zone, err := time.LoadLocation("Europe/Berlin")
		if err != nil {
			t.Fatal(err)
		}
		first := time.Date(2020, 10, 24, 23, 30, 0, 0, time.UTC).In(zone) // 01:30; row 9 is the first in winter time
		const rows, period = 19, 10 * time.Minute

		for table, outage := range map[string][2]int{"live": {}, "early": {3, 4}, "across": {8, 9}, "late": {13, 14}} {
			run(t, h.engine, "CREATE TABLE "+table+" (ts TIMESTAMP, n INT)")
			var values string
			var want []string
			for n := range rows {
				now := first.Add(time.Duration(n) * period)
				values += fmt.Sprintf(" ('%s', %d)", now.Format(time.DateTime), n)
				want = append(want, fmt.Sprint(now.UnixMilli(), " ", n))
				if n >= outage[0] && n < outage[1] {
					continue
				}
				for _, sent := range []time.Time{now, now.Add(time.Minute)} {
					q, err := sql.Parse("INSERT INTO " + table + " VALUES" + values)
					if err == nil {
						moment := sql.TimeContext{Now: sent, Zone: zone}
						_, err = h.Services(0).Writer.Insert(t.Context(), root, q.(*sql.Insert), moment)
					}
					if err != nil {
						t.Fatalf("%s at %v: %v", values, sent, err)
					}
				}
				values = ""
			}
			if got := run(t, h.engine, "SELECT CAST(ts AS BIGINT), n FROM "+table); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s: got %q, want %q", table, got, want)
			}
		}
	})
}

func TestAmbiguousRowRaisesAlarm(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "timezone Europe/Berlin")
		c.Exec(createDatabase, "CREATE TABLE d.t (ts TIMESTAMP, n INT)")
		_, answer := c.Request(http.MethodPost, "/rest/sql/d", "INSERT INTO t VALUES ('2020-10-25 02:30', 1) ('2020-10-26 02:30', 2)")
		if !strings.Contains(answer, "+02:00 or +01:00") {
			t.Errorf("got %s", answer)
		}
		c.CheckCells("SELECT n FROM d.t", "2")
		programs.Await(t, "the alarm is raised", func() bool {
			return strings.Contains(programs.ActiveAlarms(t, c.Client), "SAMPLES_DISCARDED database d")
		})
	})
}

func TestInfluxQLRefusesUnquotedDate(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h := startHost(t)
		h.Write("d", "m v=1")
		_, answer := h.Request(http.MethodGet, "/query?db=d&q=SELECT+v+FROM+m+WHERE+time>2027-01-07", "")
		if !strings.Contains(answer, "a date without quotes") {
			t.Errorf("got %s", answer)
		}
	})
}
