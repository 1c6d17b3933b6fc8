package upgrade

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// awaitAccess waits until an account reads d.t, or until it is refused.
func (c *cluster) awaitAccess(user, password string, want bool) {
	c.T.Helper()
	programs.AwaitSeen(c.T, fmt.Sprintf("%s reads: %t", user, want), func() (bool, string) {
		_, answer, err := apitest.Request(c.Hosts[0], http.MethodPost, "/rest/sql", user, password, "SELECT * FROM d.t")
		refused := strings.Contains(answer, "Authentication failure") || strings.Contains(answer, "Permission denied")
		return want && strings.HasPrefix(answer, `{"code":0`) || !want && refused, fmt.Sprint(answer, err)
	})
}

// upgradePipeRemovals joins a pair of each version by pipes with users, removes accounts on both, and upgrades the older pair.
func upgradePipeRemovals(t *testing.T, before, now string) {
	const password, renewed = "a long password", "another long one"
	old, other := newCluster(t, before), newCluster(t, now)
	other.awaitLevel(level.Newest)
	create := func(at, sink *cluster, names ...string) {
		t.Helper()
		for _, name := range names {
			at.must("CREATE USER " + name + " PASS '" + password + "'")
			at.must("GRANT READ ON d.* TO " + name)
		}
		at.must("START PIPE p") // sends the accounts at once
		for _, name := range names {
			sink.awaitText("SHOW GRANTS", name)
		}
	}
	for source, sink := range map[*cluster]*cluster{old: other, other: old} {
		source.must("CREATE PIPE p WITH SOURCE ('source.users'='true') WITH SINK ('sink.node-urls'='" + sink.Hosts[0].HTTP + "')")
	}
	create(old, other, "gone_at_old", "gone_at_new", "revoked", "leaves_later")
	create(other, old, "collector", "renewed")

	old.must("DROP USER gone_at_old")
	old.must("ALTER USER collector PASS '" + renewed + "'")
	other.must("DROP USER gone_at_new")
	other.must("REVOKE READ ON d.* FROM revoked")
	other.must("ALTER USER renewed PASS '" + renewed + "'")
	create(old, other, "z_from_old") // it is the last of its offer
	create(other, old, "z_from_new")
	check := func(removed ...string) {
		t.Helper()
		for _, c := range []*cluster{old, other} {
			c.awaitAccess("collector", renewed, true)
			c.awaitAccess("renewed", renewed, true)
			for _, name := range removed {
				c.awaitAccess(name, password, false)
			}
		}
	}
	check("gone_at_old", "gone_at_new", "revoked")

	// The grants on a new database travel once the sink has accepted it.
	for i, c := range []*cluster{old, other} {
		c.must(fmt.Sprintf("CREATE DATABASE e%d REPLICA 2 VGROUPS 1", i))
		c.must(fmt.Sprintf("GRANT READ ON e%d.* TO leaves_later", i))
	}
	old.awaitText("SHOW GRANTS", "e1")
	other.awaitText("SHOW GRANTS", "e0")

	for _, h := range old.Hosts {
		old.upgrade(h, now)
	}
	old.awaitLevel(level.Newest)
	old.must("DROP USER leaves_later")
	create(old, other, "zz_from_old")
	create(other, old, "zz_from_new")
	check("gone_at_old", "gone_at_new", "revoked", "leaves_later")
}
