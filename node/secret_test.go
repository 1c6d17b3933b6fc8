package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestSecretRotation rotates the cluster secret while the cluster serves. The arbitrator must learn
// the new secret before the old one expires, so that a host can die afterwards without an outage
// and then rejoin.
func TestSecretRotation(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.PairWithTable(t)
		query(t, c, "ALTER CLUSTER SECRET")
		query(t, c, "INSERT INTO d.t VALUES (1700000001000, 1)")
		for _, h := range []*process{a, b} {
			await(t, "the old secret expires", func() bool { return h.CountLog("number=1 former_valid=false") > 0 })
		}
		await(t, "no transaction is left", func() bool { return len(query(t, c, "SHOW TRANSACTIONS").Data) == 0 })
		a.Stop()
		query(t, c, "INSERT INTO d.t VALUES (1700000002000, 2)")
		a.Start()
		awaitInSync(t, c)
		b.Stop()
		query(t, c, "INSERT INTO d.t VALUES (1700000003000, 3)")
		if got := column(t, query(t, c, "SELECT n FROM d.t"), "n"); len(got) != 3 {
			t.Errorf("rows %v, want 3", got)
		}
		query(t, c, "ALTER CLUSTER SECRET")
		await(t, "SHOW TRANSACTIONS lists the pending rotation", func() bool {
			rows := query(t, c, "SHOW TRANSACTIONS")
			return len(rows.Data) == 1
		})
		checkRejected(t, c, "ALTER CLUSTER SECRET", 0x03D3, "a secret change is already in progress")
		b.Start()
		await(t, "the old secret expires", func() bool { return b.CountLog("number=2 former_valid=false") > 0 })
	})
}

// TestSecretOfIdleArbitrator rotates the secret while the arbitrator is not in use. The arbitrator
// must still accept the new secret when it is needed again.
func TestSecretOfIdleArbitrator(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		cl := testhost.New(t, 3, "numOfMnodes 3").Start()
		arbitratorReady := func() bool { return isDnodeReady(t, cl.Client, "0") }
		query(t, cl.Client, "CREATE DATABASE d REPLICA 2")
		await(t, "the arbitrator votes", arbitratorReady)
		query(t, cl.Client, "DROP DATABASE d")
		query(t, cl.Client, "PURGE DATABASE d")
		awaitIdle(t, cl.Client)
		query(t, cl.Client, "ALTER CLUSTER SECRET")
		for _, h := range cl.Hosts {
			await(t, "the old secret expires", func() bool { return h.CountLog("number=1 former_valid=false") > 0 })
		}
		query(t, cl.Client, "CREATE DATABASE d REPLICA 2")
		await(t, "the arbitrator votes again", arbitratorReady)
	})
}

// A holder of the old secret can store a join token that never expires. No statement lists it, and it would give
// away the new secret.
func TestSecretRotationRevokesJoinToken(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		cluster := c.Services(0).Cluster
		host := cluster.View().Dnodes[0]
		token, setting, err := invite.NewToken(host.UUID, time.Now().Add(24*time.Hour))
		expect.Equal(t, err, nil)
		expect.Equal(t, cluster.Exec(t.Context(), command.SetSetting{Name: conf.Invitation, Value: setting}), nil)

		key, endPoint := peer.NewKey(), host.EndPoint
		_, err = token.Preview(t.Context(), endPoint, key)
		expect.Equal(t, err, nil)

		c.Exec("ALTER CLUSTER SECRET")
		if _, err := token.Preview(t.Context(), endPoint, key); !strings.Contains(fmt.Sprint(err), "run tnode invite") {
			t.Errorf("after the change, the token gives %v, want a refusal", err)
		}
	})
}
