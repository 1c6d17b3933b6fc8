package arbitrator

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// TestRefusals checks that a host's refusal of this directory as stale stays in effect until that
// host connects or another directory replaces it.
func TestRefusals(t *testing.T) {
	at := time.Unix(1000, 0)
	r := staleRefusals{}
	r.record(testCluster, hostA, at)
	hosts := func(u id.UUID) map[id.Host]KnownHost { return map[id.Host]KnownHost{1: {UUID: u}} }
	for _, c := range []struct {
		name          string
		cluster       id.Cluster
		hosts         map[id.Host]KnownHost
		connected     bool
		after         time.Duration
		stand, lately bool
	}{
		{"at once", testCluster, hosts(hostA), false, time.Second, true, true},
		{"in another cluster", testCluster + 1, hosts(hostA), false, time.Second, false, false},
		{"the host is not in the store", testCluster, nil, false, time.Second, true, true},
		{"the host has died since", testCluster, hosts(hostA), false, time.Hour, true, false},
		{"it was replaced since", testCluster, hosts(hostB), false, time.Hour, false, false},
		{"it has connected", testCluster, hosts(hostA), true, time.Second, false, true},
	} {
		now, connected := at.Add(c.after), map[id.UUID]bool{hostA: c.connected}
		if got := r.inEffect(c.cluster, c.hosts, connected, now); got != c.stand {
			t.Errorf("%s: inEffect = %v, want %v", c.name, got, c.stand)
		}
		if got := r.isRecent(c.cluster, hostA, now); got != c.lately {
			t.Errorf("%s: isRecent = %v, want %v", c.name, got, c.lately)
		}
	}
}
