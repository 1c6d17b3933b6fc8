package plan

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// drainedPair returns a cluster of two hosts, led by the first, in which machine n has just been
// drained.
func drainedPair(t *testing.T, n id.Host) *testCluster {
	w := newTestCluster(t, true)
	w.commit(command.CreateDnode{EndPoint: "b:6030"})
	w.addHost(2, uuidB, "b:6030")
	w.settle(nil)
	w.commit(command.DrainMachine{Dnode: n})
	return w
}

// Only a leader of release 0.1.0 needs a request.
func TestDrainSkipsHostThatCannotLead(t *testing.T) {
	for _, c := range []struct {
		name      string
		asked     time.Duration // time since the last, unsuccessful transfer request
		found     alarm.Code
		transfers int
	}{
		{"asked just now", time.Second, "", 0},
		{"asked a while ago", drainRetryInterval, "", 1},
		{"damaged", time.Hour, alarm.DiskDamaged, 0},
		{"full", time.Hour, alarm.DiskFull, 0},
		{"nearly full", time.Hour, alarm.DiskNearlyFull, 1},
	} {
		w := drainedPair(t, 1)
		w.facts.TransferRequestedAt = map[id.Group]time.Time{id.Mnode: w.now.Add(-c.asked)}
		leader := w.facts.Hosts[1]
		leader.Report.Level = level.First
		w.facts.Hosts[1] = leader
		other := w.facts.Hosts[2]
		other.Report.Findings = []alarm.Finding{{Code: c.found}}
		w.facts.Hosts[2] = other
		if actions, tasks := Next(w.now, w.v, &w.facts); len(actions) != c.transfers || len(tasks) != 1 {
			t.Errorf("%s: got %v and %v, want %d transfers and a task", c.name, actions, tasks, c.transfers)
		}
	}
}

func TestDrainEndsWhenMachineIsRemoved(t *testing.T) {
	for _, c := range []struct {
		drained id.Host
		then    command.Command
		stays   bool
	}{
		{2, command.Recover{MetadataHost: 1}, false},
		{2, command.DropDnode{Dnode: 2}, false},
		{2, command.SetArbitrator{}, true},
		{0, command.SetArbitrator{}, false},
		{0, command.SetArbitrator{EndPoint: "w:6042", Configured: "w:6042"}, true},
		{0, command.DropDnode{Dnode: 2}, true},
	} {
		w := drainedPair(t, c.drained)
		w.commit(c.then)
		w.settle(nil)
		if got := w.v.Drained(c.drained); got != c.stays {
			t.Errorf("%s after %#v: drained is %t, want %t", meta.MachineName(c.drained), c.then, got, c.stays)
		}
	}
}
