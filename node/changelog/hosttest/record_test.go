package hosttest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

func TestChangedValueIsRecorded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		anna := p.account("anna", "INSERT ON d.*")
		const first = "INSERT INTO d.t VALUES (@0, 71.4, 'low') (@2, NULL, NULL) (@4, 73, 'ok')"
		p.runAs(anna, first, first, "INSERT INTO d.t VALUES (@1, 72, NULL)", "INSERT INTO d.t (ts, v) VALUES (@2, 72.5)")
		p.Write("d", fmt.Sprint("m,s=a v=1 ", p.start), fmt.Sprint("m,s=a w=5 ", p.start))
		if databases := fmt.Sprint(p.Column("SHOW DATABASES", "name")); strings.Contains(databases, "change_log") {
			t.Errorf("nothing was replaced, but the databases are %s", databases)
		}

		const twice = "INSERT INTO d.t (ts, v) VALUES (@9, 1) (@9, 2)"
		p.runAs(anna, "INSERT INTO d.t (ts, v) VALUES (@0, 74)", "INSERT INTO d.t (ts, note) VALUES (@0, 'fine')",
			"INSERT INTO d.t (ts, v) VALUES (@4, NULL)", twice, twice)
		p.Write("d", fmt.Sprint("m,s=a v=2 ", p.start), fmt.Sprint("m,s=a v=3 ", p.start))
		p.run("ALTER TABLE d.p1 SET TAG site = 'east'", "ALTER TABLE d.p1 SET TAG site = 'east'")

		p.CheckCells(fmt.Sprintf("SELECT account, stb, CAST(row_time AS BIGINT) - %d, col, old_value, new_value, old_text, new_text "+
			"FROM change_log.d ORDER BY ts", p.start*1e6), strings.Join([]string{
			"anna NULL 0 v 71.4 74 NULL NULL", "anna NULL 0 note NULL NULL low fine", "anna NULL 4000000000 v 73 NULL NULL NULL",
			"anna NULL 9000000000 v 1 2 NULL NULL", "root m 0 v 2 3 NULL NULL", "root m 0 v 1 3 NULL NULL",
			"root pumps NULL site NULL NULL north east",
		}, " "))
		expect.Equal(t, fmt.Sprint(p.Column("SHOW SENDERS", "changed_values")), "[4 2]")
	})
}

func TestResponseCountsChanges(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		p.overwrite("d.t")
		for i, h := range p.Hosts { // one of them forwards the rows
			statement := p.times.Replace(fmt.Sprintf("INSERT INTO d.t (ts, v) VALUES (@0, %d) (@1, 5)", 10+i))
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.HTTP+"/rest/sql", strings.NewReader(statement))
			if err != nil {
				t.Fatal(err)
			}
			r.SetBasicAuth("root", "taosdata")
			header := headerOf(t, r).Get("Changed-Values")
			at := p.Int("SELECT CAST(LAST(ts) AS BIGINT) FROM change_log.d")
			expect.Equal(t, header, fmt.Sprintf("count=1, first=%d, last=%[1]d", at))
		}
	})
}

func headerOf(t *testing.T, r *http.Request) http.Header {
	t.Helper()
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return bubble.Dial(ctx, address) },
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.Header
}

func TestUnavailableLogStopsOnlyPeople(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := newPlant(testhost.StartPair(t))
		collector, engineer := p.account("collector", "INSERT ON d.*"), p.account("eve", "ALL ON d.*")
		p.overwrite("d.t")
		p.run("ALTER DATABASE change_log DEGRADE NEVER")
		p.AwaitSettled()
		p.Hosts[1].Stop()
		p.Client = programs.Dial(t, p.Hosts[0])

		testhost.CheckRejected(t, engineer, p.times.Replace("INSERT INTO d.t (ts, v) VALUES (@0, 3)"), errcode.Busy, "cannot be recorded")
		testhost.CheckRejected(t, engineer, "ALTER TABLE d.p1 SET TAG site = 'x'", errcode.Busy, "cannot be recorded")
		p.runAs(engineer, "INSERT INTO d.t (ts, v) VALUES (@0, 2) (@1, 1)") // it replaces nothing
		p.CheckCells("SELECT v FROM d.t", "2 1")

		began := time.Now()
		p.runAs(collector, "INSERT INTO d.t (ts, v) VALUES (@0, 4) (@1, 5)")
		if waited := time.Since(began); waited >= 2*time.Second {
			t.Errorf("the collector has waited for %s", waited)
		}
		programs.AwaitSeen(t, "the alarm", func() (bool, string) {
			alarms := fmt.Sprint(p.Query("SHOW ALARMS").Data)
			return strings.Contains(alarms, "2 stored values were replaced without a record") && strings.Contains(alarms, "in d.t,"), alarms
		})

		p.Hosts[1].Start()
		programs.AwaitInSync(t, p.Client)
		p.runAs(engineer, "INSERT INTO d.t (ts, v) VALUES (@0, 3)")
		p.CheckCells("SELECT LAST(old_value) FROM change_log.d WHERE account = 'eve'", "4")
	})
}

func TestExemptTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		testhost.CheckRejected(t, p.account("eve", "ALL ON d.*"), "ALTER TABLE d.t CHANGES 0", errcode.Denied, "super user")
		testhost.CheckRejected(t, p.Client, "ALTER TABLE d.typo CHANGES 0", errcode.NoTable, "typo")
		testhost.CheckRejected(t, p.Client, "ALTER DATABASE d DISK_PERCENT 9", errcode.DatabaseOpt, "only the change log")

		p.run("ALTER STABLE d.pumps CHANGES 0")
		p.overwrite("d.t", "d.p1")
		p.run("INSERT INTO d.new USING d.pumps TAGS ('x') VALUES (@0, 1) (@0, 2)", "ALTER DATABASE d CHANGES 0")
		p.overwrite("d.t")
		p.CheckCells(listTables, "t")
		if created := fmt.Sprint(p.Query("SHOW CREATE DATABASE d").Data); !strings.Contains(created, "CHANGES 0 UNRECORDED (pumps)") {
			t.Errorf("the exemptions are missing from %s", created)
		}

		p.run("ALTER DATABASE d CHANGES 1", "ALTER STABLE d.pumps CHANGES 1", "INSERT INTO d.p1 VALUES (@0, 3)")
		p.CheckCells(listTables, "p1 t")
	})
}

func TestStreamRecordsNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.run("INSERT INTO d.p1 VALUES (@1, 1)",
			"CREATE STREAM s INTO d.hourly AS SELECT _wstart, MAX(v) peak FROM d.pumps PARTITION BY tbname INTERVAL(1h)")
		p.AwaitCells("SELECT peak FROM d.hourly", "1")
		p.run("INSERT INTO d.p1 VALUES (@1, 7)", "ALTER TABLE d.p1 SET TAG site = 'east'")
		p.AwaitCells("SELECT peak, site FROM d.hourly", "7 east")
		p.CheckCells(listTables, "p1 p1")
	})
}

func TestDatabaseOfAUserKeepsItsName(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.run("CREATE DATABASE change_log PRECISION 'ms'", "CREATE TABLE change_log.d (ts TIMESTAMP, v INT, revert INT, changes INT)")
		p.overwrite("change_log.d", "d.t")
		p.runAs(p.account("eve", "ALL ON change_log.*"), "INSERT INTO change_log.d (ts, v) VALUES (@0, 3)")

		p.CheckCells("SELECT v, revert, changes FROM change_log.d", "3 NULL NULL")
		p.CheckCells("SELECT old_value FROM change_log_.change_log ORDER BY ts", "1 2")
		p.CheckCells("REVERT d.t WHERE true", "1")
	})
}

// The log takes the name while the user's database is in the trash, and the other way round.
func TestUndropMergesNoDatabaseWithTheLog(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		const create = "CREATE DATABASE change_log PRECISION 'ns' KEEP 90d"
		p.run(create, "CREATE TABLE change_log.notes (ts TIMESTAMP, v INT)", "DROP DATABASE change_log")
		p.overwrite("d.t")
		testhost.CheckRejected(t, p.Client, "UNDROP DATABASE change_log", errcode.DatabaseExists, "only one of the two")
		p.run("UNDROP DATABASE change_log AS change_log_old", "INSERT INTO change_log_old.notes VALUES (NOW, 1)")

		p.run("DROP DATABASE change_log", create)
		testhost.CheckRejected(t, p.Client, "UNDROP DATABASE change_log", errcode.DatabaseExists, "only one of the two")
	})
}

func TestNoPipeCarriesTheLog(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := testsite.StartTwo(t)
		b.Run(t, "CREATE DATABASE change_log PRECISION 'ns' DISK_PERCENT 5")
		b.Show(t, "SELECT name FROM information_schema.ins_databases WHERE name = 'change_log' AND replicate = 0").Want(t, 1)
		testhost.CheckRejected(t, b.Client, "ALTER DATABASE change_log REPLICATE 1", errcode.DatabaseOpt, "no pipe carries")

		a.Run(t, "CREATE DATABASE change_log PRECISION 'ns'", "CREATE TABLE change_log.notes (ts TIMESTAMP, v INT)",
			"CREATE PIPE p WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		programs.AwaitSeen(t, "the refusal", func() (bool, string) {
			pipes := fmt.Sprint(programs.Query(t, a.Client, "SHOW PIPES").Data)
			return strings.Contains(pipes, "is the change log of the sink"), pipes
		})
	})
}

func TestDeliveriesAreRecorded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := testsite.StartTwo(t)
		at := time.Now().Add(-24 * time.Hour).UnixMilli()
		write := func(v int) {
			a.Run(t, fmt.Sprintf("INSERT INTO d.p1 USING d.pumps TAGS ('north') VALUES (%d, %d)", at, v))
		}
		a.Run(t, "CREATE DATABASE d VGROUPS 1", "CREATE STABLE d.pumps (ts TIMESTAMP, v INT) TAGS (site VARCHAR(20))")
		write(1)
		a.Run(t, "CREATE STREAM s INTO d.hourly AS SELECT _wstart, MAX(v) peak FROM d.pumps PARTITION BY tbname INTERVAL(1h)",
			"CREATE PIPE p WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
		b.AwaitRows(t, "SELECT peak FROM d.hourly", "peak=1")

		write(2)
		a.Run(t, "ALTER TABLE d.p1 SET TAG site = 'east'")
		b.AwaitRows(t, "SELECT peak, site FROM d.hourly", "peak=2", "site=east")
		for _, s := range []*testsite.Site{a, b} {
			records := s.Show(t, "SELECT * FROM change_log.d")
			records.Want(t, 2)
			records.Want(t, 1, "tbl=p1", "old_value=1", "new_value=2")
			records.Want(t, 1, "tbl=p1", "old_text=north", "new_text=east")
		}
	})
}
