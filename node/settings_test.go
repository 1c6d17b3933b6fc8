package node_test

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestUpdateSettingDetectsConcurrentChange(t *testing.T) {
	t.Parallel()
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
}

func TestClusterSettings(t *testing.T) {
	t.Parallel()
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
		"keep 0": "out of range", "timezone 'Mars/Base'": "unknown timezone", "dataDir '/x'": "not a cluster setting",
		"alertCommand '/bin/sh'": "SQL cannot set", "backupSchedule '{}'": "SQL cannot set",
		"arbitrator '127.0.0.1:1'": "no arbitrator responds", "arbitrator DEFAULT": "has no default",
	} {
		if _, err := onA.Exec(t.Context(), "ALTER CLUSTER SET "+setting); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", setting, err, want)
		}
	}
	query(t, onB, "ALTER CLUSTER SET arbitrator '"+arb.Peer+","+spare.Peer+"'")
	awaitCell(t, onA, "SHOW ARBITRATORS", "end_point", spare.Peer)
}

func TestConfigurationSetsDatabaseDefaults(t *testing.T) {
	t.Parallel()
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
}
