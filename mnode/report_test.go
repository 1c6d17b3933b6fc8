package mnode

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// A report wakes the master if anything but a log position has changed.
func TestWhichReportsWakeTheMaster(t *testing.T) {
	for _, change := range []string{
		"Groups:[{Applied:1}]", "Done:1", "EndPoint:x", "Groups:[]", "Groups:[{Group:2}]", "Groups:[{Role:1}]", "Groups:[{Leader:@a}]",
		"Groups:[{Formed:true}]", "Groups:[{Fault:x}]", "Groups:[{Shipped:{Round:1}}]", "Groups:[{Members:[{}]}]", "History:{Depositions:[{}]}",
	} {
		s := NewMaster(MasterConfig{}, nil, nil, nil)
		first, next := plan.Report{Groups: make([]plan.GroupReport, 1)}, plan.Report{Groups: make([]plan.GroupReport, 1)}
		expect.Equal(t, literal.Parse(change, &next), nil)
		s.storeReport(meta.Dnode{}, plan.ReceivedReport{Report: first})
		woken := s.reported.Watch()
		s.storeReport(meta.Dnode{}, plan.ReceivedReport{Report: next})
		expect.Equal(t, woken != s.reported.Watch(), change != "Groups:[{Applied:1}]", change)
	}
}

// The master's arbitrator setting is "a,b". It has adopted that, and has since switched to b.
func TestSettingsOfAReport(t *testing.T) {
	shared := map[string]string{plan.SettingArbitrator: "a:1,b:1", "locale": "C"}
	s := NewMaster(MasterConfig{Settings: func() Settings { return Settings{Shared: shared} }}, nil, nil, nil)
	v := &meta.View{Arbitrator: meta.Arbitrator{EndPoint: "b:1", Configured: "a:1,b:1"}}
	for settings, ready := range map[string]bool{
		`{arbitrator:"b:1" locale:C}`: true, `{arbitrator:"a:1,c:1"}`: true, `{locale:"b:1"}`: false, `{}`: true,
	} {
		var r plan.Report
		expect.Equal(t, literal.Parse("Settings:"+settings, &r), nil)
		expect.Equal(t, s.checkSettings(v, r).Reason == "", ready, settings)
	}
}

// A host that still runs on a dropped directory is refused, and the new dnode at its end point shows that for 5 s.
func TestReportOfADroppedDirectory(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, out := newPlacementMaster(t, dir)
		applyAll(t, out.m, out.m.Applied()+1, command.DropDnode{Dnode: 3}, command.RemoveDnode{Dnode: 3}, command.CreateDnode{EndPoint: "c:6030"})
		for _, c := range []struct {
			dnode    id.Host
			uuid     id.UUID
			endPoint string
			problems int
		}{{1, uuidB, "c:6030", 0}, {3, uuidC, "b:6030", 0}, {3, uuidC, "c:6030", 1}} {
			_, err := s.Report(plan.Report{Dnode: c.dnode, UUID: c.uuid, EndPoint: c.endPoint, Level: level.Newest})
			expect.Equal(t, (&meta.Error{Code: errcode.NotAdmitted}).Is(err), true, c, err)
			time.Sleep(refusedJoinTTL - 1)
			expect.Equal(t, len(s.DnodeProblems()), c.problems, c)
		}
		time.Sleep(time.Nanosecond)
		expect.Equal(t, s.DnodeProblems(), nil)

		// A member gets the View only if its own is older, and the reports of all other hosts.
		for seen, getsView := range map[id.Index]bool{out.m.Applied() - 1: true, out.m.Applied(): false} {
			response, err := s.Report(plan.Report{Dnode: 2, UUID: uuidB, Seen: seen, Level: level.Newest})
			own := slices.ContainsFunc(response.Others, func(o RelayedReport) bool { return o.Report.Dnode == 2 })
			expect.Equal(t, []any{err, response.View != nil, own}, []any{nil, getsView, false}, seen)
		}
	})
}
