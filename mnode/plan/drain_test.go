package plan

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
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

func TestDrainSkipsHostThatCannotLead(t *testing.T) {
	for found, stuck := range map[alarm.Code]bool{alarm.DiskDamaged: true, alarm.DiskFull: true, alarm.DiskNearlyFull: false} {
		w := drainedPair(t, 1)
		other := w.facts.Hosts[2]
		other.Report.Findings = []alarm.Finding{{Code: found}}
		w.facts.Hosts[2] = other
		if _, tasks := Next(w.now, w.v, &w.facts); len(tasks) != 1 || strings.Contains(tasks[0].Waiting, "no other replica") != stuck {
			t.Errorf("%s: got %v", found, tasks)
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
