package hosttest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A load balancer must take a host without a quorum out of service, while an operator can still use it.
func TestPingFailsWithoutQuorum(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		pair := testhost.StartPair(t)
		a, b := pair.Hosts[0], pair.Hosts[1]
		pair.Exec("CREATE DATABASE d REPLICA 2")
		pair.AwaitHealthy()
		pair.Arbitrator.Stop()
		a.Stop()
		onB := programs.Dial(t, b)
		programs.Await(t, "the ping fails", func() bool { return onB.Ping(t.Context(), b.HTTP) != nil })
		programs.Query(t, onB, "SHOW ALARMS")
		for _, path := range []string{"/write?db=d&", "/prometheus/v1/remote_write/d?"} { // its list of accounts may be out of date
			apitest.CheckPost(t, b, path+"u=newcomer&p=something", "", 503, "cannot reach any master")
		}
		a.Start()
		programs.Await(t, "the ping succeeds", func() bool { return onB.Ping(t.Context(), b.HTTP) == nil })
	})
}
