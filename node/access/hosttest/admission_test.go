package hosttest

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// The configuration is written by hand, and lacks remoteAdmission.
func TestPasswordAdmitsNoHost(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE USER anna PASS 'something' SUPER 1")
		second := c.AddHost().Start()
		for _, statement := range []string{"CREATE DNODE '" + second.Peer + "'", "RESTORE DNODE 1"} {
			testhost.CheckRejected(t, c.As("anna", "something"), statement, errcode.Denied, "sudo tnode sql")
			testhost.CheckRejected(t, c.Client, statement, errcode.Denied, "sudo tnode sql")
		}

		programs.Admit(t, c.Hosts[0], second)
		programs.AwaitServing(t, second)
	})
}

func TestRemoteAdmissionCanBeEnabled(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "remoteAdmission 1")
		second := c.AddHost().Start()
		c.Exec("CREATE DNODE '" + second.Peer + "'")
		programs.AwaitServing(t, second)
	})
}

func TestJoinTokenEndsWithTheChangeOfTheSecret(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.AwaitSettled()
		a := c.Hosts[0]
		c.Arbitrator.Stop() // the change waits for it
		c.Exec("ALTER CLUSTER SECRET")

		token, setting, err := invite.NewToken(c.Services(0).Cluster.View().Dnodes[0].UUID, time.Now().Add(time.Hour))
		if err == nil {
			err = programs.DialSocket(t, a).SetSetting(t.Context(), conf.Invitation, setting)
		}
		if err != nil {
			t.Fatal(err)
		}
		key := peer.NewKey()
		if _, err := token.Preview(t.Context(), a.Peer, key); err != nil {
			t.Fatalf("during the change: %v", err)
		}

		c.Arbitrator.Start()
		programs.Await(t, "the change has finished", func() bool { return c.Services(0).Cluster.View().Cluster.Former == peer.Secret{} })
		if _, err := token.Preview(t.Context(), a.Peer, key); err == nil || !strings.Contains(err.Error(), "run tnode invite") {
			t.Errorf("after the change: got %v, want a refusal", err)
		}
	})
}
