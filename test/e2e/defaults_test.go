package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestSingleReplicaAlarm(t *testing.T) {
	t.Parallel()
	arb := testhost.NewArbitrator(t).Start()
	a := testhost.NewHost(t, "", arb.Peer).Start()
	awaitServing(t, a)
	c := dial(t, a)
	expect := func(want string) {
		t.Helper()
		want = strings.TrimPrefix(want+", DEFAULT_PASSWORD user root", ", ")
		await(t, "the alarms are "+want, func() bool { return activeAlarms(t, c) == want })
	}
	query(t, c, "CREATE DATABASE intended REPLICA 1 VGROUPS 1")
	query(t, c, "CREATE DATABASE plain VGROUPS 1")
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "plain", dir)
	expect("")

	joinHosts(t, a, testhost.NewHost(t, a.Peer, arb.Peer).Start())
	expect("SINGLE_REPLICA database plain")
	query(t, c, "ALTER DATABASE plain REPLICA 1")
	expect("")

	mustRunTnode(t, "restore", "-h", a.HTTP, "-d", "plain", "--as", "doubled", "--replica", "2", dir)
	mustRunTnode(t, "restore", "-h", a.HTTP, "-d", "plain", "--as", "restored", dir)
	awaitCell(t, c, "SHOW CREATE DATABASE restored", "Create Database", "REPLICA 2") // the default of the pair
	expect("")
}

// The hosts take their zones from TZ, so this test cannot run in parallel.
func TestEffectiveTimeZoneIsCompared(t *testing.T) {
	const shanghai = "/usr/share/zoneinfo/Asia/Shanghai"
	if _, err := os.Stat(shanghai); err != nil {
		prereq.Missing(t, err)
	}
	unnamed := filepath.Join(t.TempDir(), "zone")
	if err := os.Symlink(shanghai, unnamed); err != nil {
		t.Fatal(err)
	}
	arb := newArbitrator(t).Start()
	t.Setenv("TZ", unnamed)
	a := newHost(t, "", arb.Peer).Start()
	t.Setenv("TZ", "UTC")
	b := newHost(t, a.Peer, arb.Peer, "timezone UTC-8").Start()
	c := joinHosts(t, a, b)

	// One vgroup is on each host, so a forwards half of the query to b.
	query(t, c, "CREATE DATABASE d REPLICA 1 VGROUPS 2 KEEP 36500")
	query(t, c, "CREATE STABLE d.s (ts TIMESTAMP, n INT) TAGS (k INT)")
	for _, table := range strings.Fields("a b c d e f g h") {
		query(t, dial(t, b), "INSERT INTO d."+table+" USING d.s TAGS (1) VALUES ('2026-03-01 08:00:00', 1)")
	}
	if n, _ := query(t, dial(t, a), "SELECT COUNT(*) FROM d.s WHERE ts = '2026-03-01 08:00:00'").Int(0, 0); n != 8 {
		t.Errorf("got %d rows, want 8", n)
	}

	b.Stop()
	b.Configure(`timezone ""`)
	b.Start()
	awaitCell(t, dial(t, a), "SHOW ALARMS", "action", "timezone 'UTC (+0000)' (master: 'Local (+0800)')")
}

// The machines' zones change after the installation. Neither a restart nor a failover may change what a time means.
func TestClusterKeepsItsZone(t *testing.T) {
	t.Setenv("TZ", "Asia/Tokyo")
	_, a, b, c := startPairWithTable(t)
	await(t, "the zone is on disk", func() bool {
		return !slices.ContainsFunc([]*process{a, b}, func(h *process) bool {
			view, _ := record.LoadView(filepath.Join(h.Dir, "data")) // empty after an error
			return view.Setting("timezone") == ""
		})
	})
	for i, h := range []*process{a, b} {
		awaitInSync(t, c)
		h.Stop()
		h.Env = append(h.Env, "TZ=Europe/Berlin")
		awaitServing(t, h.Start())
		query(t, dial(t, h), fmt.Sprintf("INSERT INTO d.t VALUES ('2026-12-01 09:00:00.00%d', 1)", i))
	}
	if n, _ := query(t, c, "SELECT COUNT(*) FROM d.t WHERE ts BETWEEN '2026-12-01T00:00:00Z' AND '2026-12-01T00:00:01Z'").Int(0, 0); n != 2 {
		t.Errorf("%d of 2 rows are in the zone of the installation", n)
	}
}
