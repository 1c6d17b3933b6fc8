package e2e

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// dialAsMachineRoot returns a client on the Unix socket of h.
func dialAsMachineRoot(t *testing.T, h *process) *client.Client {
	config := client.DefaultConfig()
	config.User = ""
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return api.DialSocket(ctx, h.Dir+"/data") }
	return programs.DialWith(t, config, h)
}

func TestUpdateSettingDetectsConcurrentChange(t *testing.T) {
	t.Parallel()
	h, _ := startSingle(t)
	root := dialAsMachineRoot(t, h)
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
	arb, spare := newArbitrator(t).Start(), newArbitrator(t).Start()
	a := newHost(t, "", arb.Peer, "keep 50").Start()
	b := newHost(t, a.Peer, "").Start() // inherits the arbitrator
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

	key := strings.Repeat("5e", 32)
	if code, out := programs.Run(t, key, "tnode", "settings", "-c", a.Conf, "gossipKey", "-"); code != 0 {
		t.Fatal(out)
	}
	query(t, onA, "ALTER CLUSTER SET timezone 'Asia/Tokyo'")
	await(t, "the settings are on disk", func() bool {
		_, out := runTnode(t, "start", "-C", "-c", a.Conf)
		return strings.Contains(out, "Asia/Tokyo")
	})
	a.Stop()
	awaitServing(t, a.Start())
	_, out := runTnode(t, "settings", "-c", a.Conf)
	for _, want := range []string{"keep cluster 70", "firstBackupWithin default 7d", "timezone cluster Asia/Tokyo", "gossipKey cluster (set)"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	if a.CountLog(key)+b.CountLog(key) > 0 {
		t.Error("a log has the secret")
	}
}
