package e2e

import (
	"syscall"
	"testing"
)

// A load balancer must take a host without a quorum out of service, while an operator can still use it.
func TestPingFailsWithoutQuorum(t *testing.T) {
	t.Parallel()
	w, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2")
	awaitInSync(t, c)
	w.StopWith(syscall.SIGKILL)
	a.StopWith(syscall.SIGKILL)
	onB := dial(t, b)
	await(t, "the ping fails", func() bool { return onB.Ping(t.Context(), b.HTTP) != nil })
	query(t, onB, "SHOW ALARMS")
	for _, path := range []string{"/write?db=d&", "/prometheus/v1/remote_write/d?"} { // its list of accounts may be out of date
		checkPost(t, b, path+"u=newcomer&p=something", "", 503, "cannot reach any master")
	}
	a.Start()
	await(t, "the ping succeeds", func() bool { return onB.Ping(t.Context(), b.HTTP) == nil })
}
