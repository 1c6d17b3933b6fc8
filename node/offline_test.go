package node_test

import (
	"context"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestOfflineReasons checks that three mistakes in adding a host are reported, each with its
// remedy. One of them is a different electionTimeout in the host's configuration.
func TestOfflineReasons(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const typo = "no..where" // malformed, so no name server is asked
		arb := testhost.NewArbitrator(t).Start()
		a := testhost.NewHost(t, "", arb.Peer, "electionTimeout 500").Start()
		misconfigured := testhost.NewHost(t, a.Peer, "127.0.0.1:1", "electionTimeout 600").Start()
		founder, onFounder := testhost.Single(t)
		awaitServing(t, a)
		c := dial(t, a)
		for _, endPoint := range []string{misconfigured.Peer, founder.Peer, typo + ":6030"} {
			query(t, testhost.DialSocket(t, a), "CREATE DNODE '"+endPoint+"'"+meta.ProofClause(endPoint, id.UUID{1}))
		}
		keys := "electionTimeout '600' (master: '500')"
		for why, advice := range map[string][]string{
			"cfg parameters inconsistent: " + keys:   {keys},
			"it has bootstrapped its own cluster":    {"DROP DNODE 3", "tnode join"},
			"the name " + typo + " does not resolve": {"DROP DNODE 4", "make " + typo + " resolve"},
		} {
			awaitCell(t, c, "SHOW DNODES", "offline reason", why)
			awaitCell(t, c, "SHOW ALARMS", "action", advice...)
		}
		if got := activeAlarms(t, onFounder); strings.Contains(got, "TWO_CLUSTERS") || strings.Contains(got, "UNVERIFIED_CLAIM") {
			t.Errorf("the other cluster has %s for a mistake that was made here", got)
		}

		founder.Stop()
		wipe(t, founder)
		founder.Configure("firstEp "+a.Peer, "arbitrator "+arb.Peer)
		founder.Start()
		await(t, "the host joins after following the advice", func() bool { return isDnodeReady(t, c, "3") })
	})
}

// TestArbitratorOnlyWhenEven checks that hosts connect to the arbitrator only while a group has an
// even number of replicas, and that its row in SHOW DNODES reflects its state.
func TestArbitratorOnlyWhenEven(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.New(t, 3, "numOfMnodes 3").Start()
		connected := func(want int) func() bool {
			return func() bool {
				st, err := cl.Arbitrator.ArbitratorStatus()
				n := 0
				for _, c := range st.Clusters {
					for _, h := range c.Hosts {
						if h.Connected {
							n++
						}
					}
				}
				return err == nil && n == want
			}
		}
		query(t, cl.Client, "CREATE DATABASE one REPLICA 1 VGROUPS 1")
		query(t, cl.Client, "CREATE DATABASE three REPLICA 3 VGROUPS 1")
		awaitCell(t, cl.Client, "SHOW DNODES", "offline reason", "not in use")
		await(t, "no host is connected", connected(0))

		query(t, cl.Client, "CREATE DATABASE two REPLICA 2 VGROUPS 1")
		await(t, "all hosts are connected", connected(3))
		await(t, "it is ready", func() bool { return isDnodeReady(t, cl.Client, "0") })
		rows := query(t, cl.Client, "SHOW DNODES")
		for name, want := range map[string]string{"id": "0", "end_point": cl.Arbitrator.Peer, "vnodes": "0", "cores": "0", "role": "arb"} {
			if got := column(t, rows, name)[3]; got != want {
				t.Errorf("%s of the last row: got %s, want %s", name, got, want)
			}
		}
		cl.Arbitrator.Stop()
		await(t, "it is offline", func() bool { status, _ := dnodeStatus(t, cl.Client, "0"); return status == "offline" })
		cl.Arbitrator.Start()
		await(t, "it is ready again", func() bool { return isDnodeReady(t, cl.Client, "0") })
	})
}

// TestTwoOfThreeReturn checks that after all three hosts were down, two are enough to serve data
// and metadata. The third host must catch up automatically, and must never answer without the
// rows that it missed.
func TestTwoOfThreeReturn(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.New(t, 3, "numOfMnodes 3").Start()
		query(t, cl.Client, "CREATE DATABASE d REPLICA 3 VGROUPS 1")
		query(t, cl.Client, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
		insertRows(t, cl.Client, 0, 10)
		awaitIdle(t, cl.Client)
		for _, p := range append([]*process{cl.Arbitrator}, cl.Hosts...) {
			p.Stop()
		}
		awaitServing(t, cl.Hosts[1].Start())
		awaitServing(t, cl.Hosts[2].Start())
		query(t, cl.Client, "CREATE USER u PASS 'Long-enough-1'")
		insertRows(t, cl.Client, 10, 50)

		late := cl.Hosts[0].Start()
		onLate := dial(t, late)
		await(t, "the third answers", func() bool {
			rows, err := onLate.Query(t.Context(), "SELECT COUNT(*) FROM d.t")
			if err == nil && rows.Text(0, 0) != "50" {
				t.Errorf("its first answer has %s rows, want 50", rows.Text(0, 0))
			}
			return err == nil
		})
		checkSameDigests(t, cl.Client, late, cl.Hosts[1], 50)
	})
}

// TestInsertThroughAReturningHost recreates a table with another column order while a host is
// offline. The first INSERT through that host must use the new order.
func TestInsertThroughAReturningHost(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.Pair(t)
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
		query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, a INT, b INT)")
		awaitInSync(t, c)
		b.Stop()
		c = dial(t, a)
		query(t, c, "DROP TABLE d.t")
		query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, b INT, a INT)")
		b.Start()
		through := dial(t, b)
		await(t, "the restarted host accepts writes", func() bool {
			_, err := through.Query(context.Background(), "INSERT INTO d.t VALUES (NOW, 99, 1)")
			return err == nil
		})
		rows := query(t, c, "SELECT b, a FROM d.t")
		for row := range rows.Data {
			if first, _ := rows.Int(row, 0); first != 99 {
				t.Errorf("row %d: b is %s and a is %s, want 99 and 1", row, rows.Text(row, 0), rows.Text(row, 1))
			}
		}
	})
}
