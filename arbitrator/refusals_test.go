package arbitrator

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A host that has called this directory an old copy is believed until it connects,
// or another directory is in its place.
func TestRefusals(t *testing.T) {
	at := time.Unix(1000, 0)
	r := refusals{}
	r.note(tale, hostA, at)
	hosts := func(u id.UUID) map[id.Host]Member { return map[id.Host]Member{1: {UUID: u}} }
	for _, c := range []struct {
		name          string
		cluster       id.Cluster
		hosts         map[id.Host]Member
		connected     bool
		after         time.Duration
		stand, lately bool
	}{
		{"at once", tale, hosts(hostA), false, time.Second, true, true},
		{"in another cluster", tale + 1, hosts(hostA), false, time.Second, false, false},
		{"the copy does not know the host", tale, nil, false, time.Second, true, true},
		{"the host has died since", tale, hosts(hostA), false, time.Hour, true, false},
		{"it was replaced since", tale, hosts(hostB), false, time.Hour, false, false},
		{"it has connected", tale, hosts(hostA), true, time.Second, false, true},
	} {
		now, connected := at.Add(c.after), map[id.UUID]bool{hostA: c.connected}
		if got := r.inEffect(c.cluster, c.hosts, connected, now); got != c.stand {
			t.Errorf("%s: an old copy: %v, want %v", c.name, got, c.stand)
		}
		if got := r.lately(c.cluster, hostA, now); got != c.lately {
			t.Errorf("%s: refused lately: %v, want %v", c.name, got, c.lately)
		}
	}
}
