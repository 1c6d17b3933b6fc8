package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// bootWithClock kills a host and starts it with a clock that is off by offset.
func bootWithClock(t *testing.T, p *process, offset time.Duration) {
	t.Helper()
	p.StopWith(syscall.SIGKILL)
	p.SetClock(offset)
	awaitServing(t, p.Start())
}

func awaitRowCount(t *testing.T, c *client.Client, table string, want int64) {
	t.Helper()
	await(t, "the rows of "+table+" arrive", func() bool {
		rows, err := c.Query(t.Context(), "SELECT COUNT(*) FROM "+table)
		if err != nil || len(rows.Data) == 0 {
			return false
		}
		got, _ := rows.Int(0, 0)
		return got == want
	})
}

// One boot with the clock a year ahead neither stops a pipe nor makes a later
// backup unrestorable.
func TestBootWithClockAhead(t *testing.T) {
	t.Parallel()
	a, b := newHost(t, "", "").Start(), newHost(t, "", "").Start()
	awaitServing(t, a)
	awaitServing(t, b)
	source, sink := dial(t, a), dial(t, b)
	query(t, source, "CREATE DATABASE d VGROUPS 1")
	query(t, source, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	query(t, source, "CREATE PIPE ab WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
	query(t, source, "INSERT INTO d.t VALUES (NOW, 1)")
	awaitRowCount(t, sink, "d.t", 1)

	bootWithClock(t, a, 365*24*time.Hour)
	source = dial(t, a)
	query(t, source, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (k INT)")
	query(t, source, "INSERT INTO d.t VALUES (NOW - 366d, 2) d.c USING d.s TAGS (1) VALUES (NOW - 366d, 2)")
	awaitRowCount(t, sink, "d.t", 2)
	awaitRowCount(t, sink, "d.s", 1)

	bootWithClock(t, a, 0)
	query(t, dial(t, a), "INSERT INTO d.t VALUES (NOW, 3)")
	awaitRowCount(t, sink, "d.t", 3)
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", a.HTTP, dir)
	mustRunTnode(t, "restore", "-h", b.HTTP, "--as", "r", dir)
	awaitRowCount(t, sink, "r.t", 3)
}

// A single host that finds its clock far ahead raises an alarm with both times.
// The operator's confirmation clears the alarm and survives a restart.
func TestTrustClock(t *testing.T) {
	t.Parallel()
	const jump = 400 * 24 * time.Hour
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	query(t, dial(t, a), "CREATE DATABASE d VGROUPS 1")
	before := time.Now().UTC()
	bootWithClock(t, a, jump)
	c := dial(t, a)
	var found client.Alarm
	raised := func() bool {
		s, err := c.Status(t.Context(), a.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(s.Alarms, func(x client.Alarm) bool { return x.Code == "CLOCK_SKEW" })
		if i >= 0 {
			found = s.Alarms[i]
		}
		return i >= 0
	}
	await(t, "the alarm is raised", raised)
	if found.Object != "dnode 1" || strings.Count(found.Description, "Z") != 2 {
		t.Errorf("the alarm does not name the host and two times: %+v", found)
	}
	createdAhead := func(table string) bool {
		query(t, c, "CREATE TABLE d."+table+" (ts TIMESTAMP, v INT)")
		created, err := time.Parse(time.RFC3339, query(t, c, "SELECT create_time FROM information_schema.ins_tables WHERE table_name = '"+table+"'").Text(0, 0))
		if err != nil {
			t.Fatal(err)
		}
		return created.After(before.Add(jump / 2))
	}
	if createdAhead("t1") {
		t.Error("timestamps follow an unconfirmed jump")
	}
	query(t, c, "ALTER CLUSTER TRUST CLOCK")
	await(t, "the alarm is cleared", func() bool { return !raised() })
	bootWithClock(t, a, jump)
	if c = dial(t, a); !createdAhead("t2") {
		t.Error("timestamps do not follow the confirmed clock after a restart")
	}
}

// A sink whose clock is a year ahead does not skip current rows as too old.
func TestSinkWithClockAhead(t *testing.T) {
	t.Parallel()
	a, b := newHost(t, "", "").Start(), newHost(t, "", "").Start()
	awaitServing(t, a)
	awaitServing(t, b)
	source := dial(t, a)
	query(t, source, "CREATE DATABASE d VGROUPS 1 KEEP 30")
	query(t, source, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	query(t, source, "CREATE PIPE ab WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
	query(t, source, "INSERT INTO d.t VALUES (NOW - 1h, 1)")
	awaitRowCount(t, dial(t, b), "d.t", 1)
	bootWithClock(t, b, 365*24*time.Hour)
	query(t, source, "INSERT INTO d.t VALUES (NOW, 2)")
	awaitRowCount(t, dial(t, b), "d.t", 2)
}

// A table or database that is dropped while the clock is behind is kept for the whole grace period.
func TestDropWithClockBehind(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	query(t, dial(t, a), "CREATE DATABASE d VGROUPS 1")
	query(t, dial(t, a), "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	bootWithClock(t, a, -48*time.Hour)
	c := dial(t, a)
	for _, step := range [][2]string{{"DROP TABLE d.t", "SHOW d.DROPPED TABLES"}, {"DROP DATABASE d", "SHOW DROPPED DATABASES"}} {
		query(t, c, step[0])
		until, err := time.Parse(time.RFC3339, column(t, query(t, c, step[1]), "kept_until")[0])
		if err != nil || time.Until(until) < 23*time.Hour {
			t.Errorf("%s: kept until %v (%v), want a day from now", step[0], until, err)
		}
	}
}

// A host that was switched off for two days distrusts its clock. Confirming the clock must
// not end the grace period of a table or database that was dropped in the meantime.
func TestDropBeforeClockIsConfirmed(t *testing.T) {
	t.Parallel()
	const outage = 48 * time.Hour
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	query(t, dial(t, a), "CREATE DATABASE d VGROUPS 1")
	query(t, dial(t, a), "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	bootWithClock(t, a, outage)
	c := dial(t, a)
	for _, step := range [][2]string{{"DROP TABLE d.t", "SHOW d.DROPPED TABLES"}, {"DROP DATABASE d", "SHOW DROPPED DATABASES"}} {
		query(t, c, step[0])
		until, err := time.Parse(time.RFC3339, column(t, query(t, c, step[1]), "kept_until")[0])
		if err != nil || time.Until(until) < outage+23*time.Hour {
			t.Errorf("%s: kept until %v (%v), want a day after the host's clock", step[0], until, err)
		}
	}
}

// A database gets its first row while the clock is a year behind. Confirming the corrected
// clock makes KEEP work again.
func TestKeepAfterClockBehind(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	bootWithClock(t, a, -365*24*time.Hour)
	c := dial(t, a)
	query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 30")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	query(t, c, "INSERT INTO d.t VALUES (NOW, 1)")
	bootWithClock(t, a, 0)
	c = dial(t, a)
	query(t, c, "INSERT INTO d.t VALUES (NOW, 2)")
	query(t, c, "ALTER CLUSTER TRUST CLOCK")
	awaitRowCount(t, c, "d.t", 1)
}

// KEEP is shortened by mistake after an outage that is longer than dropGrace. Confirming
// the clock must not end the grace period.
func TestShorterKeepBeforeClockIsConfirmed(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	c := dial(t, a)
	query(t, c, "CREATE DATABASE d VGROUPS 1 KEEP 365")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	query(t, c, "INSERT INTO d.t VALUES (NOW - 20d, 1) (NOW - 4d, 2) (NOW, 3)")
	bootWithClock(t, a, 48*time.Hour)
	c = dial(t, a)
	query(t, c, "ALTER DATABASE d KEEP 5")
	query(t, c, "ALTER CLUSTER TRUST CLOCK")
	awaitRowCount(t, c, "d.t", 1)
	query(t, c, "ALTER DATABASE d KEEP 365")
	awaitRowCount(t, c, "d.t", 3)
}

// After a long outage the guarded time is behind. A line without a timestamp still gets the time of NOW.
func TestLineTimeAfterOutage(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	checkLines(t, h, "tank v=1", 0)
	bootWithClock(t, h, 48*time.Hour)
	checkLines(t, h, "tank v=2", 0)
	c = dial(t, h)
	checkCells(t, c, "SELECT v FROM d.tank WHERE _ts < NOW - 1d", "1")
	checkCells(t, c, "SELECT v FROM d.tank WHERE _ts BETWEEN NOW - 1h AND NOW", "2")
}

// One host sees a clock that is behind, and the other one a clock that is ahead.
func TestClockSkewAlarm(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	bootWithClock(t, b, -time.Minute)
	for _, host := range []*process{a, b} {
		c := dial(t, host)
		await(t, "CLOCK_SKEW is raised", func() bool {
			s, err := c.Status(t.Context(), host.HTTP)
			return err == nil && slices.ContainsFunc(s.Alarms, func(x client.Alarm) bool { return x.Code == "CLOCK_SKEW" })
		})
	}
}

// Both hosts boot with their clocks far behind, and store a row. Later both clocks are right again, so no host sees a jump.
func TestStoppedKeepRaisesAlarm(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1 KEEP 10d")
	query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	query(t, c, "INSERT INTO d.t VALUES (NOW, 1)")
	bootPair := func(offset time.Duration) {
		for _, h := range []*process{a, b} {
			h.Stop()
			h.SetClock(offset)
		}
		a.Start()
		b.Start()
		awaitInSync(t, c)
	}
	bootPair(-700 * day)
	query(t, c, "INSERT INTO d.t VALUES (NOW, 2)")
	bootPair(0)

	var found client.Alarm
	raised := func() bool {
		s, err := c.Status(t.Context(), a.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(s.Alarms, func(x client.Alarm) bool { return x.Code == "CLOCK_SKEW" && strings.Contains(x.Description, "KEEP") })
		if i >= 0 {
			found = s.Alarms[i]
		}
		return i >= 0
	}
	await(t, "the alarm is raised", raised)
	if !strings.Contains(found.Description, "another 70 d") {
		t.Errorf("got %q, want 70 days", found.Description)
	}
	awaitRowCount(t, c, "d.t", 2)

	named := map[string]*process{"dnode 1": a, "dnode 2": b}[found.Object]
	query(t, dial(t, named), "ALTER CLUSTER TRUST CLOCK")
	awaitRowCount(t, c, "d.t", 1)
	await(t, "the alarm clears", func() bool { return !raised() })
}

// A host that boots with a dead battery must not reject the rows of devices that know the time.
func TestClockInDoubtRejectsNoFutureRow(t *testing.T) {
	t.Parallel()
	a := newHost(t, "", "").Start()
	awaitServing(t, a)
	query(t, dial(t, a), "CREATE DATABASE d VGROUPS 1")
	query(t, dial(t, a), "CREATE TABLE d.t (ts TIMESTAMP, v INT)")
	programs.Await(t, "the host has saved the time", func() bool {
		_, err := os.Stat(filepath.Join(a.Dir, "data", "clock"))
		return err == nil
	})

	bootWithClock(t, a, -30*24*time.Hour)
	query(t, dial(t, a), fmt.Sprintf("INSERT INTO d.t VALUES (%d, 1)", time.Now().UnixMilli()))
}
