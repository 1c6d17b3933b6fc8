package e2e

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Writers race for the same rows while the master fails. If it fails first, the first record must also create the log.
func TestChangesSurviveRaceAndFailover(t *testing.T) {
	t.Parallel()
	t.Run("killed between changes", func(t *testing.T) {
		raceAndFail(t, 12, func(p *process) { p.StopWith(syscall.SIGKILL) })
	})
	t.Run("frozen before the first change", func(t *testing.T) { raceAndFail(t, 0, (*process).Freeze) })
}

func raceAndFail(t *testing.T, failAt int, fail func(*process)) {
	t.Parallel()
	const writers, rows = 6, 24
	c, start := programs.NewCluster(t, 2).Start(), time.Now().Add(-time.Hour).UnixMilli()
	query(t, c.Client, "CREATE DATABASE d VGROUPS 2")
	query(t, c.Client, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (n INT)")
	c.AwaitSettled()
	victim := c.Master("d")
	survivor := dial(t, c.Hosts[1-victim])

	write := func(row, v int) {
		statement := fmt.Sprintf("INSERT INTO d.c%d USING d.s TAGS (1) VALUES (%d, %d)", row/8, start+int64(row), v)
		if _, err := survivor.Query(t.Context(), statement); err != nil {
			t.Errorf("%s: %v", statement, err)
		}
	}
	write(0, -1)
	for row := range rows {
		if row == failAt {
			fail(c.Hosts[victim])
		}
		var all sync.WaitGroup
		for w := range writers {
			all.Go(func() { write(row, row*writers+w) })
		}
		all.Wait()
	}
	write(0, -2)

	known := map[string]bool{}
	for _, statement := range []string{"SELECT v FROM d.s", "SELECT old_value v FROM change_log.d"} {
		for _, v := range programs.Column(t, query(t, survivor, statement), "v") {
			known[v] = true
		}
	}
	expect.Equal(t, len(known), writers*rows+2)
	if alarms := programs.ActiveAlarms(t, survivor); strings.Contains(alarms, "CHANGE") {
		t.Errorf("a failover has raised %s", alarms)
	}
}
