package hosttest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestDeleteMeansWhatWasWritten spells a day in many ways, right and wrong. A right bound must delete the rows from
// that day on. A wrong one must be refused.
func TestDeleteMeansWhatWasWritten(t *testing.T) {
	t.Parallel()
	for precision, unit := range map[string]time.Duration{"ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond} {
		t.Run(precision, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				const days = 20
				random := rand.New(rand.NewPCG(seeds.For(t), 0))
				c := testhost.Start(t, "timezone UTC", "dropGrace 0")
				c.Exec("CREATE DATABASE d VGROUPS 1 PRECISION '"+precision+"'", "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
				today := time.Now().UTC().Truncate(24 * time.Hour)
				fill := "INSERT INTO d.t VALUES"
				for ago := 1; ago <= days; ago++ {
					fill += fmt.Sprintf(" ('%s', 1)", today.AddDate(0, 0, -ago).Add(12*time.Hour).Format(time.RFC3339))
				}

				for range 150 {
					ago := 1 + random.IntN(days-1)
					right, wrong := spellingsOfDay(today, ago, unit)
					c.Exec(fill)

					statement := "DELETE FROM d.t WHERE " + disguise(random, wrong[random.IntN(len(wrong))])
					if n, err := c.Client.Exec(t.Context(), statement); err == nil {
						t.Fatalf("%s has deleted %d rows", statement, n)
					}
					statement = "DELETE FROM d.t WHERE " + disguise(random, right[random.IntN(len(right))])
					if n, err := c.Client.Exec(t.Context(), statement); n != int64(ago) || err != nil {
						t.Fatalf("%s: got %d rows and %v, want %d rows", statement, n, err, ago)
					}
				}
			})
		})
	}
}

// spellingsOfDay returns expressions that are meant as the start of a day. The wrong ones have another value.
func spellingsOfDay(today time.Time, ago int, unit time.Duration) (right, wrong []string) {
	day := today.AddDate(0, 0, -ago)
	const excelDaysTo1970 = 25569
	right = []string{
		day.Format("'2006-01-02'"), day.Format("'2006-01-02T15:04:05Z'"), day.Format("TO_TIMESTAMP('20060102', '") + "yyyymmdd')",
		fmt.Sprintf("TODAY() - %dd", ago), fmt.Sprintf("TODAY() - %dh + 1d", 24*ago+24), fmt.Sprintf("TIMETRUNCATE(NOW - %dd, 1d)", ago),
		fmt.Sprint(day.UnixNano() / int64(unit)), fmt.Sprintf("'%d'", day.UnixNano()/int64(unit)),
	}
	wrong = []string{
		day.Format("060102"), day.Format("20060102"), day.Format("200601021504"), day.Format("2006-01-02"), day.Format("02/01/2006"),
		day.Format("2006"), day.Format("TO_TIMESTAMP('02.01.06', '") + "dd.mm.yyyy')",
		fmt.Sprint(day.Unix() / 86400), fmt.Sprint(day.Unix()/86400 + excelDaysTo1970), fmt.Sprint(day.Unix()/86400+excelDaysTo1970, ".25"),
		fmt.Sprintf("TODAY() - %d", ago), fmt.Sprintf("TODAY() - %d * 86400", ago), fmt.Sprintf("TODAY() - 1d - %d", ago),
		day.Format("TO_TIMESTAMP('01-02', '") + "mm-dd')", fmt.Sprintf("CAST(TO_CHAR(NOW - %dd, 'yyyymmdd') AS BIGINT)", ago),
		fmt.Sprintf("%dd", ago), fmt.Sprint(-ago), fmt.Sprintf("TODAY() - %dM", ago),
	}
	for _, other := range []time.Duration{time.Second, time.Millisecond, time.Microsecond, time.Nanosecond} {
		if other != unit {
			wrong = append(wrong, fmt.Sprint(day.UnixNano()/int64(other)), fmt.Sprintf("'%d'", day.UnixNano()/int64(other)))
		}
	}
	return right, wrong
}

// disguise returns a condition for the rows from bound on, in a form that does not change its meaning.
func disguise(random *rand.Rand, bound string) string {
	for range random.IntN(3) {
		forms := []string{"(%s)", "CAST(%s AS TIMESTAMP)", "CAST(%s AS TIMESTAMP) + 1h", "TIMETRUNCATE(CAST(%s AS TIMESTAMP), 1h)"}
		bound = fmt.Sprintf(forms[random.IntN(len(forms))], bound)
	}
	forms := []string{"ts >= %s", "%s < ts", "ts BETWEEN %s AND NOW", "ts < NOW AND _rowts > %s", "ts > 0 AND ts > %s"}
	return fmt.Sprintf(forms[random.IntN(len(forms))], bound)
}

// A correction that fails at its last row changes no row, whichever check refuses that row.
func TestFailedCorrectionChangesNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const rows = 6000 // with their notes, they need two writes
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d VGROUPS 1 KEEP 30", "CREATE TABLE d.t (ts TIMESTAMP, v SMALLINT, note VARCHAR(1000))")
		note, start := strings.Repeat("x", 999), time.Now().Add(-time.Hour).UnixMilli()
		for first := start; first < start+rows; first += 500 {
			var insert strings.Builder
			for i := range int64(500) {
				fmt.Fprintf(&insert, "(%d, 100, '%s')", first+i, note)
			}
			c.Exec("INSERT INTO d.t VALUES " + insert.String())
		}
		c.Exec("INSERT INTO d.t VALUES (NOW, 20000, '" + note + "y')")

		for _, failure := range []struct {
			items string
			code  int
			words string
		}{
			{"ts, v * 2, note", errcode.Value, "SMALLINT"},
			{"ts, v + 1, CONCAT(note, '!')", errcode.ValueTooLong, "note"},
			{"IF(v = 100, ts, ts - 40d), v + 1, note", errcode.Timestamp, "KEEP"},
			{fmt.Sprintf("IF(v = 100, ts, CAST(%d AS TIMESTAMP)), v + 1, note", start), errcode.Invalid, "several rows"},
		} {
			testhost.CheckRejected(t, c.Client, "INSERT INTO d.t SELECT "+failure.items+" FROM d.t", failure.code, failure.words)
			c.CheckCells("SELECT COUNT(*) FROM d.t WHERE v = 100", fmt.Sprint(rows))
		}

		c.CheckCells("INSERT INTO d.t SELECT ts, v + 1, note FROM d.t", fmt.Sprint(rows+1))
		c.CheckCells("SELECT COUNT(*), SUM(v) FROM d.t", fmt.Sprint(rows+1, 101*rows+20001))
	})
}

func TestLiveRowsInTheRepeatedHour(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		night := time.Date(time.Now().Year()+1, time.October, 31, 1, 25, 0, 0, time.UTC)
		night = night.AddDate(0, 0, -int(night.Weekday())) // 02:25 in winter time
		time.Sleep(time.Until(night))
		dated := strings.NewReplacer("DAY", night.Format(time.DateOnly)).Replace

		c := testhost.Start(t, "timezone Europe/Berlin")
		c.Exec("CREATE DATABASE d VGROUPS 2", "CREATE STABLE d.st (ts TIMESTAMP, n INT, seen TIMESTAMP) TAGS (k INT)",
			"CREATE TABLE d.a USING d.st TAGS (1) d.b USING d.st TAGS (2)")

		// A row an hour before does not make this one a backlog.
		c.Exec(dated("INSERT INTO d.a VALUES ('DAY 02:21+02:00', 1, NULL)"), dated("INSERT INTO d.a VALUES ('DAY 02:25', 2, 'DAY 02:24')"))
		c.CheckCells(dated("SELECT n FROM d.a WHERE ts = 'DAY 02:25+01:00' AND seen = ts - 1m"), "2")

		testhost.CheckRejected(t, c.Client, dated("INSERT INTO d.a (ts, n) VALUES ('DAY 02:26', 3) "+
			"d.b (ts, n) VALUES ('DAY 01:59', 4) ('DAY 02:01', 5)"), errcode.Value, "rows discarded: 2, rows stored: 1")
		testhost.CheckRejected(t, c.Client, dated("DELETE FROM d.st WHERE ts < 'DAY 02:20'"), errcode.OutOfRange, "+02:00 or +01:00")
		c.CheckCells("SELECT SUM(n) FROM d.st", "7")
	})
}
