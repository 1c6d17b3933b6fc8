package requirements

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// roleCluster is a cluster of two sites with the database d and its tables t0 to t3.
type roleCluster struct{ *programs.Cluster }

var roleTables = []string{"d.t0", "d.t1", "d.t2", "d.t3"}

func startRoleCluster(t *testing.T, sites []string, config ...string) roleCluster {
	c := roleCluster{programs.NewSites(t, sites, config...).Start()}
	c.run(t, "ALTER CLUSTER PRIMARY SITE 'a'", "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	for _, table := range roleTables {
		c.run(t, "CREATE TABLE "+table+" (ts TIMESTAMP, n BIGINT)")
	}
	c.AwaitHealthy()
	return c
}

func (c roleCluster) run(t *testing.T, statements ...string) {
	t.Helper()
	for _, s := range statements {
		programs.Query(t, c.Client, s)
	}
}

// awaitMasters waits until only the given dnodes lead groups.
func (c roleCluster) awaitMasters(t *testing.T, dnodes ...int) {
	t.Helper()
	programs.AwaitSeen(t, fmt.Sprint("the masters are on dnodes ", dnodes), func() (bool, string) {
		masters := programs.Column(t, programs.Query(t, c.Client, "SHOW PLACEMENT"), "masters")
		ok := slices.ContainsFunc(masters, func(n string) bool { return n != "0" })
		for i, n := range masters {
			ok = ok && (n == "0" || slices.Contains(dnodes, i+1))
		}
		return ok, fmt.Sprint(masters)
	})
}

// awaitMnodes waits until the mnode has this many voters, and the cluster is healthy.
func (c roleCluster) awaitMnodes(t *testing.T, mnodes int) {
	t.Helper()
	programs.AwaitSeen(t, "the members have changed", func() (bool, string) {
		voters := programs.Query(t, c.Client, "SHOW MNODES").Data
		return len(voters) == mnodes, fmt.Sprint(voters)
	})
	c.AwaitSettled()
	c.AwaitHealthy()
}

// digests returns the digest of each vgroup replica on h.
func (c roleCluster) digests(t *testing.T, h *programs.Process) (list []string) {
	t.Helper()
	vnodes, err := c.Client.Vnodes(t.Context(), h.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range vnodes {
		list = append(list, fmt.Sprint(v.Group, ": ", v.Digest))
	}
	return list
}

// The writers fail the test on any error, so every step must be invisible to them.
func TestSiteLossAndRoles(t *testing.T) {
	t.Parallel()
	c := startRoleCluster(t, []string{"a", "a", "b", "b"})
	writers := load.Start(t, programs.Dial(t, c.Hosts...), roleTables...)
	step(t, "labels and primary site", func(t *testing.T) { c.awaitMasters(t, 1, 2) })
	step(t, "primary site dies", func(t *testing.T) {
		c.Hosts[0].StopWith(syscall.SIGKILL)
		c.Hosts[1].StopWith(syscall.SIGKILL)
		c.run(t, "CREATE STABLE d.s (ts TIMESTAMP, n INT) TAGS (k INT)", "CREATE DATABASE late REPLICA 2 VGROUPS 1")
		writers.CheckPaused(func() {})
	})
	step(t, "replicas and masters return", func(t *testing.T) {
		c.Hosts[0].Start()
		c.Hosts[1].Start()
		c.AwaitHealthy()
		c.awaitMasters(t, 1, 2) // including that of the database which was created in site b
	})
	step(t, "voter becomes learner and back", func(t *testing.T) {
		c.run(t, "ALTER DNODE 1 ROLE LEARNER")
		c.awaitMnodes(t, 2)
		c.awaitMasters(t, 2)
		writers.CheckPaused(func() {
			programs.AwaitSeen(t, "the learner has the data of the master", func() (bool, string) {
				learner, master := c.digests(t, c.Hosts[0]), c.digests(t, c.Hosts[1])
				return len(learner) == 3 && slices.Equal(learner, master), fmt.Sprint(learner, master)
			})
		})
		c.run(t, "ALTER DNODE 1 ROLE DEFAULT")
		c.awaitMnodes(t, 4)
	})
	step(t, "follower gives up its masters", func(t *testing.T) {
		c.run(t, "ALTER DATABASE d REPLICA 4", "ALTER DATABASE late REPLICA 4", "ALTER DNODE 2 ROLE FOLLOWER")
		c.awaitMasters(t, 1)
	})
	step(t, "restart needs no change of roles", func(t *testing.T) {
		c.awaitMnodes(t, 4)
		c.run(t, "ALTER DNODE 1 DRAIN")
		c.awaitMasters(t, 2)
		c.Hosts[0].Stop()
		c.Hosts[0].Start()
		c.run(t, "ALTER DNODE 1 UNDRAIN")
		c.awaitMasters(t, 1)
	})
	writers.Check()
}

func TestDegrade(t *testing.T) {
	t.Parallel()
	c := startRoleCluster(t, []string{"a", "b"}, "maxRetryWaitTime 1s")
	a, b := c.Hosts[0], c.Hosts[1]
	const insert = "INSERT INTO d.t0 VALUES (NOW, 1)"
	// The client would retry, so these statements go directly to the host.
	refused := func(t *testing.T, h *programs.Process, statement, words string) {
		t.Helper()
		programs.AwaitSeen(t, statement+" is refused", func() (bool, string) {
			code, reply := plainHTTP(t, http.MethodPost, "root:taosdata@"+h.HTTP+"/rest/sql", "", statement)
			if code == 0 {
				t.Fatalf("%s was acknowledged with one copy", statement)
			}
			return strings.Contains(reply, words), reply
		})
	}
	c.run(t, "ALTER DATABASE d DEGRADE NEVER", "DROP DATABASE d", "UNDROP DATABASE d", insert)
	c.AwaitHealthy()
	step(t, "a_write_in_flight_and_its_retry_are_not_acknowledged", func(t *testing.T) {
		c.Client = programs.Dial(c.T, a)
		b.Freeze()
		refused(t, a, "CREATE TABLE IF NOT EXISTS d.new (ts TIMESTAMP, n INT)", "")
		refused(t, a, insert, "DEGRADE DEFAULT")
		c.run(t, "SELECT * FROM d.t0")
	})
	step(t, "the_option_survives_a_restart", func(t *testing.T) {
		a.StopWith(syscall.SIGKILL)
		a.Start()
		programs.Await(t, "the host serves", func() bool { return programs.AcceptsStatements(c.Client, a) })
		refused(t, a, insert, "DEGRADE DEFAULT")
	})
	step(t, "writes_resume_with_the_second_site", func(t *testing.T) {
		c.Client = programs.Dial(c.T, b)
		b.Thaw()
		c.AwaitHealthy()
		c.run(t, insert)
	})
	step(t, "a_new_master_serves_queries_and_degrades_after_the_delay", func(t *testing.T) {
		a.StopWith(syscall.SIGKILL)
		refused(t, b, insert, "DEGRADE DEFAULT")
		config := client.DefaultConfig()
		config.TryTimeout, config.Timeout = 900*time.Millisecond, 2*time.Second // an attempt ends before maxRetryWaitTime
		_, err := programs.DialWith(t, config, b, a).Exec(t.Context(), fmt.Sprintf("INSERT INTO d.t0 VALUES (%d, 1)", time.Now().UnixMilli()))
		if !strings.Contains(fmt.Sprint(err), "DEGRADE DEFAULT") {
			t.Errorf("a client with a short timeout got %v, want the cause", err)
		}
		c.run(t, "SELECT * FROM d.t0", "ALTER DATABASE d DEGRADE 2s", insert)
	})
}

// Without an mnode master no reports are relayed. The surviving hosts must not keep showing each
// other's last roles.
func TestSurvivorsReportTheOutage(t *testing.T) {
	t.Parallel()
	c := startRoleCluster(t, []string{"a", "a", "b"})
	c.awaitMasters(t, 1, 2)
	c.Arbitrator.StopWith(syscall.SIGKILL)
	c.Hosts[2].StopWith(syscall.SIGKILL)
	for _, h := range c.Hosts[:2] {
		awaitOutput(t, "status -c "+h.Conf, "NO_MASTER cluster.*disaster-recovery")
	}
}
