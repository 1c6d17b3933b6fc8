package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestAlarms checks that an alarm appears in SQL, in the metrics and in the log, and that it is
// raised once and cleared once.
func TestAlarms(t *testing.T) {
	t.Parallel()
	_, a, b, _ := testhost.Pair(t)
	c := dial(t, a)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	onlyPassword := func() (bool, string) {
		got := activeAlarms(t, c)
		return got == "DEFAULT_PASSWORD user root", got
	}
	const lingering = 30 * time.Second // of an alarm that a busy machine has raised repeatedly
	programs.AwaitAfter(t, lingering, "only DEFAULT_PASSWORD is raised", onlyPassword)

	// On a busy machine, the host may already have been reported during its join.
	const raised, cleared = `"alarm raised" code=HOST_OFFLINE object="dnode 2"`, `"alarm cleared" code=HOST_OFFLINE object="dnode 2"`
	wantLines := a.CountLog(raised) + 1

	b.Stop()
	await(t, "the other host is reported offline", func() bool {
		got := activeAlarms(t, c)
		return strings.Contains(got, "HOST_OFFLINE dnode 2") && strings.Contains(got, "ASYNC database d") && strings.Contains(got, "ASYNC metadata")
	})
	next := column(t, query(t, c, "SHOW ALARMS"), "action")
	if want := fmt.Sprintf("bring back dnode 2 (%s)", b.Peer); !strings.Contains(strings.Join(next, "\n"), want) {
		t.Errorf("no action contains %q:\n%s", want, strings.Join(next, "\n"))
	}
	if want := `tnode_alarm{code="ASYNC",level="warning",object="database d"} 1`; !strings.Contains(testhost.Metrics(t, a), want) {
		t.Errorf("the metrics lack %s", want)
	}
	b.Start()
	programs.AwaitAfter(t, lingering, "the alarms are cleared", onlyPassword)
	for _, want := range []string{raised, cleared} {
		await(t, "the log has "+want, func() bool { return a.CountLog(want) >= wantLines })
		if n := a.CountLog(want); n != wantLines {
			t.Errorf("%d lines with %s, want %d", n, want, wantLines)
		}
	}
}
