package upgrade

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// upgradeSummaries checks that the results of the previous release stay as they are, and that their
// stream continues. The first day has lost a row to KEEP, and the second all rows to a DELETE.
func upgradeSummaries(t *testing.T, before, now string) {
	c := newCluster(t, before, "dropGrace 0s")
	start := time.Now().Truncate(24 * time.Hour).Add(-6 * 24 * time.Hour)
	at := func(hour time.Duration) int64 { return start.Add(hour * time.Hour).UnixMilli() }
	insert := func(hour time.Duration) {
		for table := range 4 {
			c.must(fmt.Sprintf("INSERT INTO plant.t%d USING plant.m TAGS (1) VALUES (%d, 1)", table, at(hour)))
		}
	}
	check := func(want string) {
		t.Helper()
		c.awaitText("SHOW STREAMS", "ready")
		c.awaitText("SELECT AVG(total) FROM d.r INTERVAL(1h)", want)
	}
	c.must("CREATE DATABASE plant REPLICA 2 VGROUPS 2")
	c.must("CREATE STABLE plant.m (ts TIMESTAMP, v INT) TAGS (k INT)")
	c.must("CREATE USER anna PASS 'something' SUPER 1")
	for _, hour := range []time.Duration{0, 23, 24, 48, 71} {
		insert(hour)
	}
	c.must("CREATE STREAM s OWNER anna TIMEZONE 'UTC' INTO d.r AS SELECT _wstart, SUM(v) total FROM plant.m PARTITION BY tbname INTERVAL(1d)")
	check("[[2] [1] [2]]")
	c.must(fmt.Sprintf("ALTER DATABASE plant KEEP %dh", time.Since(start)/time.Hour-6))
	c.must("ALTER DATABASE plant KEEP 100d")
	c.must(fmt.Sprintf("DELETE FROM plant.m WHERE ts = %d", at(24)))

	c.upgrade(c.Hosts[1], now)
	insert(49)
	check("[[2] [3]]")

	c.upgrade(c.Hosts[0], now)
	c.awaitLevel(level.Newest)
	c.must("DROP USER anna")
	insert(50)
	check("[[2] [4]]")
	c.must(fmt.Sprintf("DELETE FROM plant.m WHERE ts < %d", at(60)))
	insert(70)
	insert(72)
	check("[[2] [4] [1]]")
}

// upgradeHeldValues checks that the means of a stream with HELD_AVG do not depend on the version that leads.
func upgradeHeldValues(t *testing.T, before, now string) {
	const day = 24 * time.Hour
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	start := time.Now().Truncate(day).Add(-100 * day)
	c.must("CREATE DATABASE plant REPLICA 2 VGROUPS 4 PRECISION 'ns'")
	c.must("CREATE STABLE plant.pumps (_ts TIMESTAMP, kw DOUBLE) TAGS (pump NCHAR(16))")
	c.must("CREATE STREAM whole TIMEZONE 'UTC' INTO history.* AS " +
		"SELECT _wstart, HELD_AVG(*, 366d), MIN(*), MAX(*), LAST(*) FROM plant.* PARTITION BY tbname INTERVAL(1d)")

	// In each round, eight pumps run for half a day, and are then off for a day and a half. The last value holds until today.
	const pumps = 8
	var whole [][2]int // the number of means and their sum, for each day
	round := func() {
		t.Helper()
		at, kw := start.Add(time.Duration(len(whole))*day), 10*(len(whole)+1)
		for pump := range pumps {
			lines := fmt.Sprintf("pumps,pump=%d kw=%d %d\npumps,pump=%[1]d kw=0 %[4]d", pump, kw, at.UnixNano(), at.Add(day/2).UnixNano())
			c.sendLines(c.Hosts[pump%2], "plant", lines)
		}
		whole = append(whole, [2]int{pumps, pumps * kw / 2}, [2]int{pumps, 0})

		const days = "SELECT COUNT(kw), SUM(kw) FROM history.pumps WHERE _rowts < %d OR _rowts = %d INTERVAL(1h)"
		end, late := at.Add(2*day).UnixNano(), start.Add(99*day).UnixNano()
		c.awaitText(fmt.Sprintf(days, end, late), fmt.Sprint(append(whole, whole[len(whole)-1])))

		// Each version coordinates PREV_HELD, whichever leads the vgroups.
		const previous = "SELECT SUM(p) FROM (SELECT PREV_HELD(kw, 1d) AS p FROM plant.pumps " +
			"WHERE _ts >= %d AND _ts < %d PARTITION BY tbname INTERVAL(8h))"
		for _, h := range c.Hosts {
			rows := programs.Query(t, programs.Dial(t, h), fmt.Sprintf(previous, at.Add(day/3).UnixNano(), at.Add(2*day/3).UnixNano()))
			if got, want := rows.Text(0, 0), fmt.Sprint(pumps*kw); got != want {
				t.Errorf("PREV_HELD through %s: got %s, want %s", h.HTTP, got, want)
			}
		}
	}
	round()

	c.upgrade(b, now)
	round()
	c.upgrade(a, before) // the new version now leads all groups
	round()
	c.upgrade(a, now)
	c.awaitLevel(level.Newest)
	round()
}

// upgradeCounters checks that each version computes the figures of a report with the leaders of the other.
func upgradeCounters(t *testing.T, before, now string) {
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	c.must("CREATE DATABASE plant REPLICA 2 VGROUPS 2")
	c.must("CREATE STABLE plant.meters (ts TIMESTAMP, young INT, dips INT) TAGS (k INT)")
	start := time.Now().Add(-time.Hour).UnixMilli()
	for table := range 4 {
		c.must(fmt.Sprintf("INSERT INTO plant.m%d USING plant.meters TAGS (1) VALUES (%d, 1, 500) (%d, 4, 0) (%d, 9, 510)",
			table, start, start+1000, start+2000))
	}

	check := func(h *programs.Process, call, want string) {
		t.Helper()
		statement := fmt.Sprintf("SELECT SUM(%s) FROM plant.meters WHERE ts < %d", call, start+3000)
		if got := programs.Query(t, programs.Dial(t, h), statement).Text(0, 0); got != want {
			t.Errorf("%s through %s: got %s, want %s", call, h.HTTP, got, want)
		}
	}
	checkBoth := func() {
		t.Helper()
		check(a, "INCREASE(young)", "32")
		check(b, "INCREASE(young)", "32")
		check(b, "INCREASE(dips)", "40")
		check(b, "HELD_AVG(NULLIF(young, 4), 1h)", "20")
	}
	c.upgrade(b, now)
	checkBoth()
	c.upgrade(a, before) // the new version now leads all groups
	checkBoth()
	c.upgrade(a, now)
	c.awaitLevel(level.Newest)
	checkBoth()
}
