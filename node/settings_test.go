package node_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestUpdateSettingDetectsConcurrentChange(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := testhost.Single(t)
		root := testhost.DialSocket(t, h)
		err := root.UpdateSetting(t.Context(), conf.BackupSchedule, func(string) (string, error) {
			return "loser", root.SetSetting(t.Context(), conf.BackupSchedule, "winner")
		})
		if err == nil {
			t.Error("the outdated update succeeded")
		}
		if got, err := root.Setting(t.Context(), conf.BackupSchedule); got != "winner" {
			t.Errorf("got %q, %v; want winner", got, err)
		}
	})
}

func TestClusterSettings(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, spare := testhost.NewArbitrator(t).Start(), testhost.NewArbitrator(t).Start()
		a := testhost.NewHost(t, "", arb.Peer, "keep 50").Start()
		b := testhost.NewHost(t, a.Peer, "").Start() // inherits the arbitrator
		joinHosts(t, a, b)
		onA, onB := dial(t, a), dial(t, b)
		awaitCell(t, onB, "SHOW CLUSTER VARIABLES", "value", arb.Peer)

		query(t, onB, "ALTER CLUSTER SET keep 70")
		query(t, onB, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		awaitCell(t, onB, "SHOW CREATE DATABASE d", "Create Database", "KEEP 70d")
		query(t, onB, "CREATE TABLE d.t (ts TIMESTAMP, n INT)")
		query(t, onB, "ALTER CLUSTER SET maxFutureTime 1h")
		await(t, "rows in the future are rejected", func() bool {
			_, err := onA.Exec(t.Context(), "INSERT INTO d.t VALUES (NOW + 2h, 1)")
			return err != nil && strings.Contains(err.Error(), "out of range")
		})
		for setting, want := range map[string]string{
			"FIRSTBACKUPWITHIN 0": "use backupMaxAge", "keep 0": "out of range", "timezone 'Mars/Base'": "unknown timezone", "dataDir '/x'": "not a cluster setting",
			"alertCommand '/bin/sh'": "SQL cannot set", "backupSchedule '{}'": "SQL cannot set",
			"arbitrator '127.0.0.1:1'": "no arbitrator responds",
		} {
			if _, err := onA.Exec(t.Context(), "ALTER CLUSTER SET "+setting); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", setting, err, want)
			}
		}
		query(t, onB, "ALTER CLUSTER SET arbitrator '"+arb.Peer+","+spare.Peer+"'")
		awaitArbitrators := func(want ...string) {
			t.Helper()
			await(t, "the arbitrators are "+strings.Join(want, ","), func() bool {
				return slices.Equal(column(t, query(t, onA, "SHOW ARBITRATORS"), "end_point"), want)
			})
		}
		awaitArbitrators(arb.Peer, spare.Peer)
		query(t, onB, "ALTER CLUSTER SET arbitrator '"+spare.Peer+","+arb.Peer+"'")
		awaitArbitrators(spare.Peer, arb.Peer)
		query(t, onB, "ALTER CLUSTER SET arbitrator ''")
		awaitArbitrators()
	})
}

func TestEditsReplaceStatements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.Pair(t)
		awaitSetting := func(name, want string) {
			t.Helper()
			await(t, name+" is "+want, func() bool {
				rows, err := c.Query(t.Context(), "SHOW CLUSTER VARIABLES")
				return err == nil && column(t, rows, "value")[slices.Index(column(t, rows, "name"), name)] == want
			})
		}
		for _, value := range []string{"0", "1", "0"} {
			query(t, c, "ALTER CLUSTER SET balance "+value)
			awaitSetting("balance", value)
		}
		query(t, c, "ALTER CLUSTER SET numOfMnodes 2")
		other := testhost.NewArbitrator(t).Start()
		for _, h := range []*process{b, a} {
			h.Configure("balance 1", "numOfMnodes 3", "arbitrator "+other.Peer)
			restart(h)
			awaitServing(t, h)
		}
		awaitSetting("balance", "1")
		awaitSetting("numOfMnodes", "3")
		awaitCell(t, c, "SHOW ARBITRATORS", "end_point", other.Peer)
	})
}

func TestConfigurationSetsDatabaseDefaults(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, _, _, c := testhost.Pair(t, "replica 2", "keep 5")
		for _, db := range []struct{ name, options, want string }{
			{"plain", "", "REPLICA 2 VGROUPS 2 KEEP 5d DURATION 5d"},
			{"acks", "QUORUM 2", "REPLICA 2 VGROUPS 2 KEEP 5d"},
			{"own", "REPLICA 1 KEEP 100", "REPLICA 1 VGROUPS 2 KEEP 100d DURATION 10d"},
		} {
			query(t, c, "CREATE DATABASE "+db.name+" "+db.options)
			if got := query(t, c, "SHOW CREATE DATABASE "+db.name).Text(0, 1); !strings.Contains(got, db.want) {
				t.Errorf("got %s, want %s", got, db.want)
			}
		}
		checkRejected(t, c, "CREATE DATABASE wide DURATION 10d", 0x2619, "keep 5d")
	})
}

// clusterSettings returns the values of the cluster settings on a host.
func clusterSettings(t *testing.T, h *process) []string {
	t.Helper()
	return column(t, query(t, dial(t, h), "SHOW CLUSTER VARIABLES"), "value")
}

func restart(hosts ...*process) {
	for _, h := range hosts {
		h.Stop()
		h.Start()
	}
}

func TestRefusedHostChangesNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb, a, b, c := testhost.PairWithTable(t)
		want := clusterSettings(t, a)
		third := testhost.NewHost(t, a.Peer, arb.Peer, "timezone UTC-11", "keep 7", "balance 0").Start()
		onThird := testhost.DialSocket(t, third)
		programs.Admit(t, a, third)
		awaitRefusal := func() {
			t.Helper()
			await(t, "the host is refused", func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second) // the client retries this refusal until ctx ends
				defer cancel()
				_, err := onThird.Exec(ctx, "INSERT INTO d.t VALUES (NOW, 1)")
				return err != nil && strings.Contains(err.Error(), "cfg parameters inconsistent")
			})
		}
		awaitRefusal()
		awaitCell(t, c, "SHOW DNODES", "offline reason", "cfg parameters inconsistent")
		third.Configure("electionTimeout 600", "keep 8") // a failed correction is no edit of a member's file
		restart(third)
		awaitRefusal()
		third.Stop()
		query(t, c, "DROP DNODE 3")

		for _, h := range []*process{a, b} {
			restart(h)
			awaitServing(t, h)
			if got := clusterSettings(t, h); !slices.Equal(got, want) {
				t.Errorf("got the settings %q, want %q", got, want)
			}
		}
		if n := query(t, c, "SELECT * FROM d.t").Data; len(n) > 0 {
			t.Errorf("the refused host has stored %v", n)
		}
	})
}

func TestReplacementChangesNothing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		pair := testhost.StartPair(t, "maxFutureTime 1h")
		a, b, c := pair.Hosts[0], pair.Hosts[1], pair.Client
		want := clusterSettings(t, b)
		a.Stop() // its file has set the values
		wipe(t, a)
		programs.RestoreDnode(t, b, "1")
		a.Configure("secondEp "+b.Peer, "keep 7", "balance 0", "numOfMnodes 1", "offlineThreshold 5", "maxFutureTime 2h", "alertCommand /bin/true")
		awaitServing(t, a.Start())
		pair.AwaitJoined() // the cluster now has the new host's first file
		for _, h := range []*process{a, b} {
			if got := clusterSettings(t, h); !slices.Equal(got, want) {
				t.Errorf("got the settings %q, want %q", got, want)
			}
		}

		a.Configure("offlineThreshold 77777")
		restart(a)
		awaitCell(t, dial(t, b), "SHOW CLUSTER VARIABLES", "value", "77777")
		query(t, c, "CREATE DATABASE d VGROUPS 1")
		awaitCell(t, c, "SHOW CREATE DATABASE d", "Create Database", "KEEP 3650d")
	})
}
