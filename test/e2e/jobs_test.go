package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// crashDuringDelete sends a DELETE, and crashes and restarts the master once it has begun an attempt.
// It does nothing to the master if the DELETE ends first.
func crashDuringDelete(t *testing.T, p *cluster, statement string) {
	master := p.Hosts[p.Master("d")]
	config := client.DefaultConfig()
	config.Timeout, config.TryTimeout = wait.Limit, wait.Limit // a busy machine needs over 30 s to plan the statement
	c, answered := programs.DialWith(t, config, master), make(chan struct{})

	stop := loop.Go(t.Context(), func(ctx context.Context) {
		defer close(answered)
		c.Exec(ctx, statement)
	})
	defer stop()
	for !slices.Contains(column(t, query(t, c, "SHOW TRANSACTIONS"), "attempts"), "1") {
		select {
		case <-answered:
			return
		default:
		}
	}
	stop()
	master.StopWith(syscall.SIGABRT)
	query(t, p.Client, "INSERT INTO d.t0 VALUES (NOW, 1)") // the other host has taken over
	awaitServing(t, master.Start())
}

// A stored DELETE whose host crashes is parked before the other host tries it.
func TestCrashParksStoredDelete(t *testing.T) {
	t.Parallel()
	p := startCluster(t, 2)
	c := p.Client
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, c, "CREATE STABLE d.st (ts TIMESTAMP, v INT) TAGS (s VARCHAR(16))")
	show := func(name string) []string { return column(t, query(t, c, "SHOW TRANSACTIONS"), name) }
	for tables := 2000; !slices.Contains(show("stage"), "parked"); tables *= 2 { // until an attempt is slow enough
		if tables > 16000 {
			t.Fatal("no DELETE was parked")
		}
		query(t, c, "INSERT INTO d.st (tbname, s, ts) VALUES "+formatList(tables, "('t#', 'x#', NOW)"))
		p.AwaitHealthy()
		awaitInSync(t, c)
		crashDuringDelete(t, p, "DELETE FROM d.st WHERE "+strings.ReplaceAll(formatList(900, "UPPER(s) = 'X#'"), ",", " OR "))
		await(t, "the DELETE ends", func() bool { return len(show("id")) == 0 || slices.Contains(show("stage"), "parked") })
	}
	if got := fmt.Sprint(show("attempts"), show("failed_times")); got != "[1] [1]" {
		t.Errorf("attempts and failures: %s", got)
	}
	p.RestartHosts()
	query(t, c, "ALTER STABLE d.st ADD COLUMN w INT")
	await(t, "the alarm", func() bool { return strings.Contains(activeAlarms(t, c), "JOB_PARKED") })
	await(t, "only the parked job is listed", func() bool { return len(show("id")) == 1 })
	query(t, c, "INSERT INTO d.t1 VALUES (NOW, 1, 1)")
	if _, err := c.Exec(t.Context(), "RESUME TRANSACTION "+show("id")[0]); err != nil && !strings.Contains(err.Error(), "continues in the background") {
		t.Fatal(err)
	}
	await(t, "the job ends", func() bool { return len(show("id")) == 0 && !strings.Contains(activeAlarms(t, c), "JOB_PARKED") })
	wantCount(t, c, "d.t1", 0)
}

// A crash parks a pipe, which resumes without an operator.
func TestCrashParksPipe(t *testing.T) {
	t.Parallel()
	a, source := startSingle(t)
	b, sink := startSingle(t)
	query(t, source, "CREATE DATABASE d VGROUPS 1")
	query(t, source, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	query(t, source, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+b.HTTP+"')")
	parked := func() bool {
		return slices.Contains(column(t, query(t, source, "SHOW TRANSACTIONS"), "stage"), "parked")
	}
	for i, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGABRT} {
		a.StopWith(signal)
		awaitServing(t, a.Start())
		if signal == syscall.SIGABRT {
			await(t, "the alarm", func() bool { return parked() && strings.Contains(activeAlarms(t, source), "JOB_PARKED") })
		}
		insertRows(t, source, i, i+1)
		await(t, "the row arrives", func() bool { return columnHasOnly(t, sink, "SELECT COUNT(*) AS n FROM d.t", "n", fmt.Sprint(i+1)) })
		if parked() {
			t.Fatalf("after %s, a parked pipe has delivered a row", signal)
		}
	}
}
