package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// hostWithCopiedConfig returns a host that binds its own address but has the fqdn and ports of p.
func hostWithCopiedConfig(t *testing.T, p *process, address string) *process {
	t.Helper()
	other := testhost.NewHost(t, p.Peer, "")
	_, port, _ := strings.Cut(p.Peer, ":")
	_, http, _ := strings.Cut(p.HTTP, ":")
	other.Configure("fqdn 127.0.0.1", "bind "+address, "serverPort "+port, "httpPort "+http)
	other.HTTP = address + ":" + http
	return other
}

// TestCopiedConfiguration starts a third machine with a copied configuration whose fqdn was not
// changed. That machine must report the mistake. Neither its advice nor a RESTORE DNODE may harm
// the host whose name it uses.
func TestCopiedConfiguration(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.PairWithTable(t)
		insertRows(t, c, 0, 5)
		for dnode, h := range map[string]*process{"1": a, "2": b} {
			third := hostWithCopiedConfig(t, h, "127.0.0.9").Start()
			await(t, "the third host reports the mistake", func() bool {
				return strings.Contains(statusError(t, third), "set fqdn here to this machine's own name")
			})
			if third.CountLog("--replace") > 0 {
				t.Error("the third host advises a replacement")
			}
			checkRejected(t, programs.DialSocket(t, a), "RESTORE DNODE "+dnode, 0x03D3, "nothing to restore")
			awaitInSync(t, c)
			third.Stop()
		}
		checkSameDigests(t, c, a, b, 5)
	})
}

// TestTwoClusters lets each of two hosts bootstrap its own cluster. The host whose configuration
// names the other must raise TWO_CLUSTERS. The other host cannot verify the claim, and shows only a
// notice.
func TestTwoClusters(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, onA := testhost.Single(t)
		b, onB := testhost.Single(t)
		b.Stop()
		b.Configure("secondEp " + a.Peer)
		b.Start()
		await(t, "both hosts raise an alarm", func() bool {
			return strings.Contains(activeAlarms(t, onA), "UNVERIFIED_CLAIM dnode 1") && strings.Contains(activeAlarms(t, onB), "TWO_CLUSTERS "+a.Peer)
		})
		awaitCell(t, onA, "SHOW ALARMS", "action", "run tnode status there")
		a.AwaitLog("a caller at 127.0.0.1 claims")
		if strings.Contains(activeAlarms(t, onA), "TWO_CLUSTERS") {
			t.Errorf("the contacted host has %s, want a notice with the caller's address", activeAlarms(t, onA))
		}
	})
}

// TestDroppedHostRejectsStatements checks that a dropped host rejects statements and gives the
// remedy, also after a restart. Its metadata about users and tables is no longer updated.
func TestDroppedHostRejectsStatements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		arb := testhost.NewArbitrator(t).Start()
		a := testhost.NewHost(t, "", arb.Peer).Start()
		b := testhost.NewHost(t, a.Peer, arb.Peer).Start()
		c := dial(t, a)
		programs.Admit(t, a, b)
		await(t, "the second host joins", func() bool { return isDnodeReady(t, c, "2") })
		query(t, c, "CREATE DATABASE d REPLICA 1")
		query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
		query(t, c, "DROP DNODE 2")
		onB := dial(t, b)
		refuses := func() bool {
			_, err := onB.Query(t.Context(), "SELECT * FROM d.t")
			return err != nil && strings.Contains(err.Error(), "was dropped: to use the host as a new dnode, "+alarm.RejoinHost)
		}
		await(t, "the dropped host rejects statements and gives the remedy", refuses)
		if got := statusError(t, b); !strings.Contains(got, "was dropped") || !strings.Contains(got, "move the contents of its dataDir aside") {
			t.Errorf("its status is %s, want the cause and the remedy", got)
		}
		b.Stop()
		b.Start()
		await(t, "it rejects statements after a restart", refuses)
	})
}

// TestRestartWithoutCachedView restarts a host that has no mnode replica without its cached view.
// This happens if the host is killed just after joining.
func TestRestartWithoutCachedView(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a := testhost.NewHost(t, "", "")
		b := testhost.NewHost(t, a.Peer, "")
		for _, h := range []*process{a, b} {
			h.Configure("numOfMnodes 1")
			h.Start()
		}
		awaitServing(t, a)
		programs.Admit(t, a, b)
		awaitServing(t, b)
		view := filepath.Join(b.Dir, "data", "view")
		await(t, "the view is cached", func() bool { _, err := os.Stat(view); return err == nil })
		b.Stop()
		if err := os.Remove(view); err != nil {
			t.Fatal(err)
		}
		b.Start()
		awaitServing(t, b)
		await(t, "both hosts are ready", func() bool { return columnHasOnly(t, dial(t, b), "SHOW DNODES", "status", "ready") })
		if a.CountLog("key mismatch")+b.CountLog("key mismatch") > 0 {
			t.Error("the hosts gossiped with different keys")
		}
	})
}

// TestRestoreDnode wipes the data directory of the second host and then that of the first
// host. Each host restarts empty, logs the RESTORE DNODE statement and becomes a full
// member again. It must then serve alone all rows acknowledged before and during its absence.
func TestRestoreDnode(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.PairWithTable(t)
		type loss struct {
			host, other *process
			dnode       string
		}
		losses := []loss{{b, a, "2"}, {a, b, "1"}}
		rows := 0
		for _, x := range losses {
			insertRows(t, c, rows, rows+10)
			x.host.Stop()
			wipe(t, x.host)
			if x.host == a {
				a.Configure("secondEp " + b.Peer) // only the operator can tell it which cluster to join
			}
			x.host.Start()
			onOther := dial(t, x.other)
			await(t, "the host logs the remedy and its proof", func() bool { return x.host.CountLog(alarm.ReplaceHost) > 0 && x.host.CountLog(" proof=") > 0 })
			await(t, "SHOW DNODES reports the new directory", func() bool {
				status, why := dnodeStatus(t, onOther, x.dnode)
				return status == "offline" && strings.HasPrefix(why, "new directory: ")
			})
			if _, err := dial(t, x.host).PostOnce(t.Context(), "/rest/sql", []byte("SHOW DNODES")); !strings.Contains(fmt.Sprint(err), alarm.ReplaceHost) {
				t.Errorf("its HTTP port says %v", err)
			}
			checkRejected(t, onOther, "DROP DNODE "+x.dnode, 0x0334, alarm.ReplaceHost)
			insertRows(t, onOther, rows+10, rows+20)
			programs.RestoreDnode(t, x.other, x.dnode)
			awaitInSync(t, onOther)
			awaitIdle(t, onOther)
			rows += 20
			checkSameDigests(t, c, a, b, uint64(rows))
			x.other.Stop()
			onHost := dial(t, x.host)
			if got := countRows(t, onHost); got != int64(rows) {
				t.Errorf("dnode %s alone has %d rows, %d were acknowledged", x.dnode, got, rows)
			}
			x.other.Start()
			awaitInSync(t, c)
		}
		if a.CountLog("bootstrapping a new cluster") != 1 {
			t.Error("the wiped first host bootstrapped a second cluster")
		}
	})
}

func TestAdviceForOneMnodeWorks(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const advice = "ALTER CLUSTER SET numOfMnodes 3"
		pair := testhost.New(t, 2, "numOfMnodes 1")
		pair.Arbitrator.Start()
		a, b := pair.Hosts[0].Start(), pair.Hosts[1].Start()
		awaitServing(t, a)
		c := dial(t, a)
		programs.Admit(t, a, b)
		awaitServing(t, b)
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		alarms := func() string { return fmt.Sprint(query(t, c, "SHOW ALARMS").Data) }
		await(t, "the alarm names the setting", func() bool { return strings.Contains(alarms(), advice) })
		query(t, c, advice)
		await(t, "the alarm clears", func() bool { return !strings.Contains(alarms(), "NO_FAILOVER") })
	})
}
