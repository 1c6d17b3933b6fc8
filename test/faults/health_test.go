package faults

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// promisePeriod is how long monitoring may report OK for a pair that cannot lose a machine.
const promisePeriod = 30 * time.Second

var dataHosts = []string{rig.A, rig.B}

// awaitOK waits until the monitoring of both hosts reports OK.
func (cl *cluster) awaitOK() {
	cl.t.Helper()
	for _, host := range dataHosts {
		cl.await("host "+host+" reports OK", func() bool {
			verdict, _ := cl.Monitor(cl.t.Context(), host)
			return verdict == status.OK
		})
	}
}

// awaitWarning requires that both hosts warn at once within promisePeriod, and that at least one
// of them names one of the alarms. It calls load, if not nil, before each poll.
func (cl *cluster) awaitWarning(load func(), alarms ...string) {
	cl.t.Helper()
	var outputs string
	for began := time.Now(); time.Since(began) < promisePeriod; time.Sleep(200 * time.Millisecond) {
		if load != nil {
			load()
		}
		outputs = ""
		warnings := 0
		for _, host := range dataHosts {
			verdict, output := cl.Monitor(cl.t.Context(), host)
			outputs += fmt.Sprintf("\nhost %s: %s", host, output)
			if verdict == status.Warning || verdict == status.Critical {
				warnings++
			}
		}
		named := slices.ContainsFunc(alarms, func(code string) bool { return strings.Contains(outputs, "\n"+code+" ") })
		if named && warnings == len(dataHosts) {
			cl.t.Logf("after %v:%s", time.Since(began).Round(time.Second), outputs)
			return
		}
	}
	cl.t.Fatalf("want a warning of both hosts within %v, with one of %v; got:%s", promisePeriod, alarms, outputs)
}

// TestLargePacketsDropped gives one direction of a link a wrong MTU, so that only heartbeats pass.
func TestLargePacketsDropped(t *testing.T) {
	t.Parallel()
	wrongMTU := rig.Line{MaxPacketBytes: 1400}
	t.Run("with writes", func(t *testing.T) {
		cl := newCluster(t, rig.Options{})
		master, other := cl.roles()
		cl.awaitOK()
		cl.must(cl.Degrade(master, []string{other}, wrongMTU))
		cl.awaitWarning(func() { cl.writeMany(master, 2000) }, "ASYNC")
		cl.must(cl.RestoreLines())
		cl.checkIntact()
	})
	t.Run("without writes", func(t *testing.T) {
		cl := newCluster(t, rig.Options{})
		master, other := cl.roles()
		cl.awaitOK()
		cl.must(cl.Degrade(master, []string{other}, wrongMTU))
		cl.awaitWarning(nil, "NO_FAILOVER", "ASYNC")
	})
	t.Run("to the arbitrator", func(t *testing.T) {
		cl := newCluster(t, rig.Options{})
		_, other := cl.roles()
		cl.awaitOK()
		cl.must(cl.Degrade(other, []string{rig.Arbitrator}, wrongMTU))
		cl.awaitWarning(nil, "NO_FAILOVER", "ARBITRATOR_UNREACHABLE")
	})
}

// TestSlowArbitrator checks that an arbitrator on a worn memory card causes a warning, and still votes.
func TestSlowArbitrator(t *testing.T) {
	cl := newCluster(t, rig.Options{Config: []string{"maxRetryWaitTime 20s"}}) // the default
	master, other := cl.roles()
	cl.write(master)
	cl.awaitOK()
	restore, err := cl.SlowSyncs(rig.Arbitrator, 2*time.Second)
	cl.must(err)
	defer restore()
	cl.awaitWarning(nil, "ARBITRATOR_SLOW")
	cl.awaitHealthy()
	cl.must(cl.Cut(master), cl.Kill(master))

	cl.await("a write after the master's death", func() bool { return cl.tryWrite(other) })
	terms := cl.terms(other)
	for range 2 {
		if !cl.tryWrite(other) {
			t.Fatal("a write failed after the failover")
		}
	}
	if cl.terms(other) != terms {
		t.Error("the new master did not keep its leadership")
	}
	restore()
	cl.must(cl.Plug(master), cl.Start(master))
	cl.checkIntact()
}

// tryWrite inserts the next row into all tables with one statement, and reports whether it succeeded.
func (cl *cluster) tryWrite(host string) bool {
	statement := "INSERT INTO"
	for i := range tables {
		statement += fmt.Sprintf(" %s VALUES (%d, 0)", table(i), 1_700_000_000_000+cl.rows)
	}
	response := cl.rawResponse(host, statement)
	if !strings.HasPrefix(response, `{"code":0,`) {
		cl.t.Logf("write at %s: %s", host, response)
		return false
	}
	cl.rows++
	return true
}

// TestLastHostForAddress unplugs the client cable of the host without the service address.
// Monitoring must warn, and tnode drain must refuse to take the other host out of service.
func TestLastHostForAddress(t *testing.T) {
	t.Parallel()
	const address = "10.91.8.50"
	cl := newMachines(t, rig.Options{Config: []string{"serviceAddress " + address + "/24"}})
	for i, host := range dataHosts {
		cl.ip(host, "link add eth1 type veth peer name switch")
		cl.ip(host, fmt.Sprintf("addr add 10.91.8.%d/24 dev eth1", i+1))
		cl.ip(host, "link set eth1 up")
		cl.ip(host, "link set switch up")
	}
	cl.bootstrap()
	master, other := cl.roles()
	hasAddress := func() bool { return cl.HasAddress(master, address) }
	cl.await("the master has the address", hasAddress)
	cl.awaitOK()

	cl.ip(other, "link set switch down")
	cl.awaitWarning(nil, "NO_SERVICE_ADDRESS")
	drain := cl.Command(master, tnodePath(), "drain", "-c", cl.ConfigFile(master), "--timeout", "5s", cl.PeerEndPoint(master))
	if out, err := drain.CombinedOutput(); err == nil || !strings.Contains(string(out), "address") {
		t.Fatalf("tnode drain: got %v, want a refusal because of the address:\n%s", err, out)
	}
	cl.await("the master still has the address", hasAddress)
	cl.ip(other, "link set switch up")
	cl.awaitOK()
}

// ip runs the program ip on a machine.
func (cl *cluster) ip(name, arguments string) {
	cl.t.Helper()
	if out, err := cl.Command(name, strings.Fields("ip "+arguments)...).CombinedOutput(); err != nil {
		cl.t.Fatalf("ip %s: %v: %s", arguments, err, out)
	}
}

// TestAddressFollowsRows cuts the link between the hosts, and then pauses the serving host. The
// other host can win the groups without new entries, but not those with new rows. The service
// address, /-/ping and all masters must end on the host with the rows.
func TestAddressFollowsRows(t *testing.T) {
	t.Parallel()
	t.Run("one database", func(t *testing.T) {
		cl := newCluster(t, rig.Options{ServiceAddress: true})
		cl.checkServingSide(cl.cutAndPause())
	})
	t.Run("with an idle database", func(t *testing.T) {
		cl := newCluster(t, rig.Options{ServiceAddress: true})
		cl.query(cl.both(), "CREATE DATABASE idle REPLICA 2 VGROUPS 3") // more vgroups than d
		cl.query(cl.both(), "CREATE TABLE idle.t (ts TIMESTAMP, n BIGINT)")
		cl.awaitHealthy()
		serving := cl.cutAndPause()
		cl.checkServingSide(serving)
		cl.await("the same host stores rows of the idle database", func() bool {
			return strings.HasPrefix(cl.rawResponse(serving, "INSERT INTO idle.t VALUES (NOW, 1)"), `{"code":0,`)
		})
	})
}

// cutAndPause separates the hosts, writes rows to one of them, pauses it, and returns its name.
func (cl *cluster) cutAndPause() (serving string) {
	cl.t.Helper()
	master, other := cl.roles()
	cl.writeToAddress()
	cl.cut([2]string{master, other})
	holdFault()
	serving = other
	cl.await("one host stores rows", func() bool {
		serving = otherHost(serving)
		return cl.tryWrite(serving)
	})
	cl.must(cl.Freeze(serving))
	time.Sleep(1500 * time.Millisecond)
	cl.must(cl.Thaw(serving))
	return serving
}

// checkServingSide waits until clients have been led to one host for longer than a lease lasts.
func (cl *cluster) checkServingSide(serving string) {
	cl.t.Helper()
	since := time.Now()
	cl.await("the address and /-/ping lead only to host "+serving, func() bool {
		if !cl.HasServiceAddress(serving) || !cl.pings(serving) || cl.pings(otherHost(serving)) {
			since = time.Now()
		}
		return time.Since(since) > 6*time.Second
	})
	cl.writeToAddress()
}

// pings reports whether a load balancer's check of a host succeeds.
func (cl *cluster) pings(host string) bool {
	c := http.Client{Timeout: 5 * time.Second}
	resp, err := c.Get("http://" + cl.EndPoint(host) + "/-/ping")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
