package e2e

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestSpareArbitrator adds a spare to a running pair, and lets it take over. It uses ALTER CLUSTER,
// which proposes the command that the planner would propose after a minute.
func TestSpareArbitrator(t *testing.T) {
	t.Parallel()
	first, a, b, c := testhost.PairWithTable(t)
	spare := testhost.NewArbitrator(t).Start()
	a.Configure("secondEp " + b.Peer) // so that tnode doctor may compare the settings
	for _, h := range []*process{b, a} {
		h.Configure("arbitrator " + first.Peer + "," + spare.Peer)
		h.Stop()
		h.Start()
		awaitServing(t, h)
	}
	awaitColumn := func(name, want string) {
		t.Helper()
		await(t, "SHOW ARBITRATORS has "+name+" "+want, func() bool {
			rows, err := c.Query(t.Context(), "SHOW ARBITRATORS")
			return err == nil && strings.Join(column(t, rows, name), " ") == want
		})
	}
	awaitColumn("status", "ready ready")

	first.Stop()
	await(t, "the spare is made active", func() bool {
		_, err := c.Query(t.Context(), "ALTER CLUSTER SET arbitrator '"+spare.Peer+","+first.Peer+"'")
		return err == nil
	})
	awaitColumn("end_point", spare.Peer+" "+first.Peer)
	awaitColumn("votes", "3 0")
	first.Start()
	await(t, "the first one has retired its records", func() bool {
		st, err := first.ArbitratorStatus()
		return err == nil && len(st.Clusters) == 1 && st.Clusters[0].Replicas == 0
	})
	awaitColumn("status", "ready ready")
	if _, out := programs.Run(t, "", "tarbitrator", append([]string{"doctor"}, first.Args...)...); !strings.Contains(out, "votes for 0 clusters") {
		t.Errorf("tarbitrator doctor counts a cluster without votes:\n%s", out)
	}
	if _, out := runTnode(t, "doctor", "-c", b.Conf); !strings.Contains(out, "settings that must be equal match") {
		t.Errorf("tnode doctor must compare the configured arbitrators, not their current roles:\n%s", out)
	}

	// Only the second arbitrator of the setting knows the cluster now. It must prevent a bootstrap.
	for _, p := range []*process{b, a, first} {
		p.Stop()
		wipe(t, p)
	}
	first.Start()
	a.Start()
	await(t, "the wiped host waits", func() bool { return strings.Contains(a.Output(), "the arbitrator at "+spare.Peer+" reports") })
}
