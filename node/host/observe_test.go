package host

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// The age of a task does not depend on the clock of the host that reports it.
func TestAgeOfATask(t *testing.T) {
	h := hostWith(memberRecord(t), Config{Interval: time.Second}, &meta.View{})
	asked := time.Now()
	h.handleReportReply(mnode.ReportResponse{Tasks: []plan.Task{{What: "add replica", Since: asked.Add(-time.Hour), Age: 5 * time.Second}}}, asked)
	_, tasks := h.problemsAndTasks()
	if len(tasks) != 1 || !tasks[0].Since.Equal(asked.Add(-5*time.Second)) {
		t.Errorf("got %+v, want it to have begun 5 s ago", tasks)
	}
}

// A host shows the findings that the other host reports about itself.
func TestReportsCarryFindings(t *testing.T) {
	bubble(t, func(t *testing.T) {
		tc, a, b := startPair(t)
		b.kill()
		full := alarm.Finding{Code: alarm.DiskFull, Object: "dnode 2", Description: "its disk is full", Action: "free space"}
		var isFull atomic.Bool
		b.edit = func(c *Config) {
			c.FillReport = func(r *plan.Report) {
				if isFull.Load() {
					r.Findings = []alarm.Finding{full}
				}
			}
		}
		b.start()
		titled := full
		titled.Title = "dnode 2 (" + addrB + ")"
		shown := func() bool { return slices.Contains(a.Overview().Findings(), titled) }
		tc.waitFor("b is back", func() bool {
			o := a.Overview()
			return o.Dnodes[1].Status == status.DnodeReady && o.WorstMode() == consensus.ModeSync
		})
		if shown() {
			t.Error("a shows a finding that b has not reported")
		}
		isFull.Store(true)
		tc.waitFor("a shows that b's disk is full", shown)
		isFull.Store(false)
		tc.waitFor("a no longer shows the finding", func() bool { return !shown() })
	})
}

// While every group has an odd number of replicas, no host connects to the arbitrator. Its row
// gives that reason instead of only showing it as offline.
func TestUnusedArbitratorStatus(t *testing.T) {
	v := &meta.View{
		Arbitrator: meta.Arbitrator{EndPoint: "w:6042"},
		Groups:     []meta.Group{{ID: 1, State: meta.Formed, Members: []meta.Member{{Replica: 1, Dnode: 1, UUID: id.UUID{1}}}}},
	}
	for _, c := range []struct{ what, want string }{
		{"every group is odd", "not in use: no group has an even number of replicas"},
		{"a group has it as a member", ""},
	} {
		h, _ := isolatedHost(memberRecord(t), v)
		row := h.Overview().Arbitrator
		if row.Status != status.DnodeOffline || row.Reason != c.want {
			t.Errorf("%s: %s, %q, want offline, %q", c.what, row.Status, row.Reason, c.want)
		}
		v.Groups[0].Members = append(v.Groups[0].Members, meta.Member{Replica: 2, Witness: true})
	}
}
