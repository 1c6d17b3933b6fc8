package upgrade

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var long = flag.Bool("long", false, "build the previous version and upgrade from it")

func TestMain(m *testing.M) {
	flag.Parse()
	if !*long {
		os.Exit(m.Run())
	}
	os.Exit(programs.Main(m, "../.."))
}

// maxStall is longer than any leader transfer or election, even on a busy machine.
const maxStall = 5 * time.Second

// TestRollingUpgrade checks that no acknowledged row is lost, no statement fails, and clients wait
// only for one leader transfer each time a leader is stopped.
func TestRollingUpgrade(t *testing.T) {
	if !*long {
		t.Skip("make upgrade runs it")
	}
	before, now := buildPrevious(t), programs.Path("")
	t.Run("arbitrator first", func(t *testing.T) { upgradeArbitratorFirst(t, before, now) })
	t.Run("arbitrator last", func(t *testing.T) { upgradeArbitratorLast(t, before, now) })

	// These do not limit the stalls of clients, so they share the machine.
	for name, test := range map[string]func(t *testing.T, before, now string){
		"collector data":   upgradeCollectorData,
		"collector logins": upgradeCollectorLogins,
		"pipe removals":    upgradePipeRemovals,
		"summaries":        upgradeSummaries,
		"held values":      upgradeHeldValues,
		"counters":         upgradeCounters,
		"alarms on values": upgradeAlarms,
		"definitions":      upgradeDefinitions,
		"pipes":            upgradePipes,
		"future rows":      upgradeFutureLimit,
		"tools":            mixTools,
		"seals":            mixSeals,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, before, now)
		})
	}
}

// upgradeArbitratorFirst follows the guide. Each version leads the other for a while. A downgrade
// is possible until the last host is upgraded, and after that only if the new version adds no
// feature level.
func upgradeArbitratorFirst(t *testing.T, before, now string) {
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	old, was := c.versions(), c.level()
	l := load.Start(t, c.Client, "d.t")
	c.runSteps(l, []step{
		{"the arbitrator", c.Arbitrator, now, was},
		{"the host that leads nothing", b, now, was},
		{"the older one restarts, the newer one leads it", a, before, was},
		{"back", b, before, was},
		{"the arbitrator back", c.Arbitrator, before, was},
	})
	if got := c.versions(); got != old {
		t.Errorf("back on %s, want %s", got, old)
	}
	c.runSteps(l, []step{
		{"the arbitrator again", c.Arbitrator, now, was},
		{"the host again", b, now, was},
		{"the host that leads", a, now, level.Newest},
	})
	c.checkLeaderTransfers(3)
	b.Stop()
	b.BinDir = before
	if was == level.Newest {
		b.Start()
		c.awaitHealthy()
		b.Stop()
	} else {
		b.ExpectStartFailure("a program that is too old", "version")
	}
	b.BinDir = now
	b.Start()
	c.awaitHealthy()
	l.Check()
	c.compareDigests()
}

// upgradeArbitratorLast checks that the level does not wait for the arbitrator, and that the old
// arbitrator still stands in for a host at the new level.
func upgradeArbitratorLast(t *testing.T, before, now string) {
	c := newCluster(t, before)
	a, b := c.Hosts[0], c.Hosts[1]
	l := load.Start(t, c.Client, "d.t")
	was := c.level()
	c.runSteps(l, []step{{"the host that leads nothing", b, now, was}, {"the host that leads", a, now, level.Newest}})
	c.must("ALTER CLUSTER NAME 'Plant North'")
	b.Stop()
	c.must("CREATE TABLE d.alone (ts TIMESTAMP, n BIGINT)")
	b.Start()
	c.awaitHealthy()
	c.runSteps(l, []step{{"the arbitrator", c.Arbitrator, now, level.Newest}})
	programs.Await(t, "the new arbitrator shows the name", func() bool {
		s, err := c.Arbitrator.ArbitratorStatus()
		return err == nil && len(s.Clusters) == 1 && s.Clusters[0].Name == "Plant North"
	})
	l.Check()
	c.compareDigests()
}

// sendLines writes to a database as a collector does.
func (c *cluster) sendLines(h *programs.Process, database, lines string) {
	c.T.Helper()
	c.post(h, "/write?db="+database, lines, http.StatusNoContent)
}

// post repeats a request until it gets the wanted status, and returns the response.
func (c *cluster) post(h *programs.Process, path, body string, want int) (answer string) {
	c.T.Helper()
	programs.AwaitSeen(c.T, fmt.Sprintf("%s with %.50q gets status %d", path, body, want), func() (bool, string) {
		status, text, err := load.Post(c.T.Context(), h.HTTP, path, body)
		answer = text
		return err == nil && status == want, fmt.Sprintf("status %d, %s, %v", status, text, err)
	})
	return answer
}

// A step restarts one machine with the programs in the directory version.
type step struct {
	what    string
	machine *programs.Process
	version string
	level   level.Level // of the cluster afterwards
}

func (c *cluster) runSteps(l *load.Load, steps []step) {
	c.T.Helper()
	for _, s := range steps {
		began := time.Now()
		restartWith(s.machine, s.version)
		c.awaitHealthy()
		c.runAllStatementKinds()
		// A level never decreases, so this also fails if it has risen too early.
		programs.AwaitSeen(c.T, fmt.Sprintf("%s: the level is %d", s.what, s.level), func() (bool, string) {
			got := c.level()
			return got == s.level, fmt.Sprint(got)
		})
		longest := l.MaxLatency()
		c.T.Logf("%s: %v, clients waited %v at most", s.what, time.Since(began).Round(time.Millisecond), longest.Round(time.Millisecond))
		if longest > maxStall {
			c.T.Errorf("%s: a client waited %v", s.what, longest)
		}
	}
}

// runAllStatementKinds sends each host statements that change databases, tables, rows and users, so
// that they are tested whichever version receives them, leads or follows.
func (c *cluster) runAllStatementKinds() {
	c.T.Helper()
	for _, h := range c.Hosts {
		on := programs.Dial(c.T, h)
		for _, s := range []string{
			"CREATE DATABASE e REPLICA 2 VGROUPS 2", "CREATE STABLE e.s (ts TIMESTAMP, n INT) TAGS (k INT)",
			"CREATE TABLE e.x USING e.s TAGS (1) e.y USING e.s TAGS (2)", "INSERT INTO e.z USING e.s TAGS (3) VALUES (NOW, 3) e.x VALUES (NOW, 1)",
			"CREATE USER u PASS 'something'", "GRANT READ ON e.s TO u", "ALTER USER u PASS 'another one'", "REVOKE READ ON e.s FROM u", "DROP USER u",
			"DROP TABLE e.x", "DROP STABLE e.s", "DROP DATABASE e",
		} {
			if _, err := on.Exec(c.T.Context(), s); err != nil {
				c.T.Errorf("%s at %s: %v", s, h.HTTP, err)
			}
		}
	}
	programs.AwaitSeen(c.T, "the cluster gets another secret", func() (bool, string) { // succeeds once every host has the previous secret
		_, err := c.Client.Exec(c.T.Context(), "ALTER CLUSTER SECRET")
		return err == nil, fmt.Sprint(err)
	})
}

// checkLeaderTransfers checks that the master changed exactly stops times, each time because the
// leader was stopped. It skips the check if a machine stalled, which is not the upgrade's fault.
func (c *cluster) checkLeaderTransfers(stops int) {
	c.T.Helper()
	causes := programs.Column(c.T, c.must("SHOW FAILOVERS"), "cause")
	switch stalled := func(cause string) bool { return cause == "frozen" || cause == "disk hung" }; {
	case slices.ContainsFunc(causes, stalled):
		c.T.Logf("this machine is too busy to count the failovers of the upgrade: %q", causes)
	case !slices.Equal(causes, slices.Repeat([]string{"stopped"}, stops)):
		c.T.Errorf("changes of master: %q, want %d, of hosts that led and were stopped", causes, stops)
	}
}

// compareDigests waits until both hosts have equal replicas, which both versions have written to.
func (c *cluster) compareDigests() {
	c.T.Helper()
	programs.AwaitSeen(c.T, "both hosts have equal digests", func() (bool, string) {
		var digests [2]string
		for i, h := range c.Hosts {
			own, err := c.Client.Vnodes(c.T.Context(), h.HTTP)
			if err != nil {
				return false, err.Error()
			}
			for _, v := range own {
				digests[i] += fmt.Sprintf("vgroup %d at %d: %s; ", v.Group, v.Applied, v.Digest)
			}
		}
		return digests[0] == digests[1], fmt.Sprint(digests)
	})
}
