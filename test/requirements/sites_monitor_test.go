package requirements

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// awaitMetrics waits until /metrics has all the given lines.
func (s *site) awaitMetrics(t *testing.T, lines ...string) {
	t.Helper()
	for _, line := range lines {
		programs.AwaitSeen(t, "/metrics has "+line, func() (bool, string) {
			resp, err := http.Get("http://" + s.HTTP + "/metrics")
			if err != nil {
				return false, err.Error()
			}
			defer resp.Body.Close()
			text, _ := io.ReadAll(resp.Body)
			return strings.Contains(string(text), "\n"+line+"\n"), string(text)
		})
	}
}

// awaitModeStatus waits until the JSON of the replication mode matches pattern.
func (s *site) awaitModeStatus(t *testing.T, pattern string) {
	t.Helper()
	programs.AwaitSeen(t, "the replication mode matches "+pattern, func() (bool, string) {
		m, err := s.Client.ReplicationMode(t.Context(), s.HTTP)
		text, _ := json.Marshal(m)
		return regexp.MustCompile(pattern).Match(text), fmt.Sprint(string(text), err)
	})
}

// awaitOutput runs tnode until its output matches pattern.
func awaitOutput(t *testing.T, args, pattern string) {
	t.Helper()
	programs.AwaitSeen(t, "tnode "+args+" prints "+pattern, func() (bool, string) {
		out, _ := command(t, programs.Path("tnode"), strings.Fields(args)...).CombinedOutput()
		return regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(string(out)), " ")), string(out)
	})
}

// TestSiteMonitoring watches a cluster from site b. test/monitoring checks that each alarm fires
// its alert rule.
func TestSiteMonitoring(t *testing.T) {
	t.Parallel()
	cl := programs.StartSites(t, "a", "a", "b", "b")
	b := siteOf(t, cl.Hosts[2])
	at := " -c " + b.Conf
	b.Create(t, "plant", "REPLICA 4 VGROUPS 1")
	b.Create(t, "strict", "REPLICA 2 VGROUPS 1")
	b.Run(t, "ALTER DATABASE strict DEGRADE NEVER", "ALTER CLUSTER PRIMARY SITE 'a'")
	const blocks = `must not fail \(DEGRADE blocks writes to database strict\)`
	const modes = "SHOW REPLICATION MODE"

	step(t, "status API", func(t *testing.T) {
		b.awaitModeStatus(t, `"state":"sync","progress":1,"groups":3,"primary_site":"a".*"masters":3,"may_fail":true.*"masters":0,"may_fail":true`)
		b.AwaitRows(t, modes, "db_name=strict", "mode=sync", "progress=100", "degrade=NEVER")
		b.Show(t, "SHOW PLACEMENT").Want(t, 2, "site=b", "role=follower")
		awaitOutput(t, "status"+at, `on a disk in each site.* a \(primary\): masters 3; `+blocks+` b: masters 0; `+blocks)
		awaitOutput(t, "status"+at, `; not dnode \d \(DEGRADE blocks writes to database strict\)`)
	})
	step(t, "hosts export the metrics of sites", func(t *testing.T) {
		b.awaitMetrics(t, "tnode_replication_mode 3", "tnode_replication_progress 1", `tnode_site_may_fail{site="a"} 1`, `tnode_site_masters{site="a"} 3`)
	})
	step(t, "metadata leader", func(t *testing.T) {
		leader := b.AwaitRows(t, "SHOW MNODES", "role=master", "end_point="+cl.Hosts[0].Peer+"|"+cl.Hosts[1].Peer).Cell("end_point")
		for _, h := range cl.Hosts {
			siteOf(t, h).awaitMetrics(t, "tnode_mnode_is_leader "+map[bool]string{true: "1", false: "0"}[h.Peer == leader])
		}
	})
	step(t, "doctor measures the link", func(t *testing.T) {
		awaitOutput(t, "doctor"+at, cl.Hosts[1].Peer+` in site a is reachable, round trip \S+; bandwidth at least [1-9]`)
		resp, err := http.Get("http://" + b.HTTP + "/api/v1/site_links")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("without a password: got %s, want 401", resp.Status)
		}
	})
	step(t, "drain_a_site", func(t *testing.T) {
		tnode(t, 2, "safe --site x"+at, `no site "x"`)
		tnode(t, 1, "safe --site a"+at, "database strict would refuse writes")
		b.Run(t, "ALTER DATABASE strict DEGRADE DEFAULT")
		defer b.Run(t, "ALTER DATABASE strict DEGRADE NEVER")
		tnode(t, 0, "drain --site a"+at, "yes: site a may be switched off")
		tnode(t, 1, "safe --site b"+at, "site a has been drained")
		tnode(t, 0, "status"+at, "tnode undrain --site a")
		tnode(t, 0, "undrain --site a"+at, "site a is no longer drained")
	})
	step(t, "async is visible and alerts", func(t *testing.T) {
		cl.AwaitHealthy()
		cl.Hosts[0].StopWith(syscall.SIGKILL)
		cl.Hosts[1].StopWith(syscall.SIGKILL)
		b.Write(t, "plant", 0, 100)
		b.awaitModeStatus(t, `"state":"async","progress":0,"slowest_group":.*"masters":3,"may_fail":false`)
		b.awaitMetrics(t, `tnode_alarm{code="ASYNC",level="warning",object="database ***"} 1`)
		awaitOutput(t, "status"+at, "no second copy can be stored.*masters 0; offline b: masters 3; must not fail.*WRITES_BLOCKED database strict")
		tnode(t, 1, "safe --site b"+at, "is unreachable")
		awaitOutput(t, "doctor"+at, "in site a was not measured: the host does not respond")
	})
	step(t, "masters outside alert", func(t *testing.T) {
		b.awaitMetrics(t, "tnode_masters_outside_primary_site 3", `tnode_alarm{code="MASTERS_OUTSIDE",level="warning",object="site a"} 1`)
	})
	step(t, "sync needs all groups", func(t *testing.T) {
		// Start only the host that has no replica of strict. Three of four replicas suffice for the others.
		row := b.Show(t, "SHOW strict.VGROUPS")
		holder := b.Show(t, "SHOW PLACEMENT").Want(t, 1, "site=a", "dnode="+row.Cell("v1_dnode")+"|"+row.Cell("v2_dnode"))
		if holder.Cell("end_point") == cl.Hosts[0].Peer {
			cl.Hosts[0], cl.Hosts[1] = cl.Hosts[1], cl.Hosts[0]
		}
		cl.Hosts[0].Start()
		b.awaitModeStatus(t, `"state":"async","progress":0\.6+,"slowest_group":`+row.Cell("vgId"))
	})
	step(t, "returns to sync", func(t *testing.T) {
		cl.Hosts[1].Start()
		b.awaitModeStatus(t, `"state":"sync","progress":1,`)
	})
	step(t, "uneven_is_not_sync", func(t *testing.T) {
		cl.AwaitHealthy()
		b.Run(t, "DROP DATABASE plant", "CREATE DATABASE one REPLICA 1 VGROUPS 1")
		b.AwaitRows(t, modes, "db_name=one", "mode=async")
		awaitOutput(t, "status"+at, "in one site only.*must not fail")
		b.Run(t, "DROP DATABASE one")
	})
	step(t, "learner", func(t *testing.T) {
		learner := cl.AddHost()
		learner.Configure("labels dc=c")
		b.Run(t, `ALTER CLUSTER PLACEMENT '{"primary_site":"a","rules":[{"dc":"c","role":"learner"}]}'`)
		learner.Start()
		programs.Admit(t, b.Process, learner)
		b.AwaitRows(t, "SHOW PLACEMENT", "role=learner", "up_to_date=2 of 2")
		learner.StopWith(syscall.SIGKILL)
		b.AwaitRows(t, "SHOW PLACEMENT", "role=learner", "up_to_date=0 of 2")
		b.Run(t, "ALTER DATABASE strict DEGRADE DEFAULT")
		awaitOutput(t, "status"+at, "data sync.*; may fail b: .*; may fail.* offline learner")
		awaitOutput(t, "safe --site a"+at, "^yes")
	})
}
