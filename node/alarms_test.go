package node_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestAlarms checks that an alarm appears in SQL, in the metrics and in the log, and that it is
// not logged again while it lasts.
func TestAlarms(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, _ := testhost.Pair(t)
		c := dial(t, a)
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		onlyPassword := func() (bool, string) {
			got := activeAlarms(t, c)
			return got == "DEFAULT_PASSWORD user root", got
		}
		programs.AwaitSeen(t, "only DEFAULT_PASSWORD is raised", onlyPassword)

		b.Stop()
		await(t, "the other host is reported offline", func() bool {
			got := activeAlarms(t, c)
			return strings.Contains(got, "HOST_OFFLINE dnode 2") && strings.Contains(got, "ASYNC database d") && strings.Contains(got, "ASYNC metadata")
		})
		next := column(t, query(t, c, "SHOW ALARMS"), "action")
		if want := fmt.Sprintf("bring back dnode 2 (%s)", b.Peer); !strings.Contains(strings.Join(next, "\n"), want) {
			t.Errorf("no action contains %q:\n%s", want, strings.Join(next, "\n"))
		}
		if want := `tnode_alarm{code="ASYNC",level="warning",object="database ***"} 1`; !strings.Contains(testhost.Metrics(t, a), want) {
			t.Errorf("the metrics lack %s", want)
		}
		b.Start()
		programs.AwaitSeen(t, "the alarms are cleared", onlyPassword)

		const raised, cleared = `"alarm raised" code=HOST_OFFLINE object="dnode 2"`, `"alarm cleared" code=HOST_OFFLINE object="dnode 2"`
		a.AwaitLog(cleared)
		lines := regexp.MustCompile(raised+"|"+cleared).FindAllString(a.Output(), -1)
		if want := []string{raised, cleared}; !slices.Equal(lines, want) {
			t.Errorf("the log has %q, want %q", lines, want)
		}
	})
}
