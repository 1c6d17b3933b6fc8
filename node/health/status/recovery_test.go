package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestRecoveryAdvice(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Overview)
		want   bool
	}{
		"election":       {func(*Overview) {}, false},
		"no arbitrator":  {func(o *Overview) { o.Arbitrator.Status = DnodeOffline }, false},
		"behind":         {(*Overview).otherDies, true},
		"alone":          {func(o *Overview) { o.otherDies(); o.Arbitrator.Status = DnodeOffline }, true},
		"other restored": {func(o *Overview) { o.View.Dnodes[1].UUID = id.UUID{9} }, true},
	} {
		o := healthy()
		o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
		c.change(o)
		o.noMaster()
		named := false
		for _, f := range o.Findings() {
			before, after, found := strings.Cut(f.Action, "tnode recover")
			explained := strings.Contains(before, "Nothing is lost if you wait until the data of dnode 2 is") && strings.Contains(after, "it loses")
			misleading := strings.Contains(before, "wait for an election")
			if found && (misleading || !explained) {
				t.Errorf("%s: want waiting first, and the loss: %s", name, f.Action)
			}
			named = named || found
		}
		if named != c.want {
			t.Errorf("%s: tnode recover is named: %t, want %t", name, named, c.want)
		}
	}
}

// A host whose replica has stopped may have served alone. Recovering the other host would then lose rows.
func TestStoppedReplicaIsNotAbandonedUnseen(t *testing.T) {
	for stopped := range 2 {
		o := healthy()
		o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
		o.Groups[0].Members[stopped].Fault = "its log is lost"
		o.noMaster()

		got := o.actionOf(alarm.NoMaster)
		for _, want := range []string{fmt.Sprintf("files of dnode %d", stopped+1), "on each without confirming", "tnode salvage"} {
			if !strings.Contains(got, want) || strings.Contains(got, "switched off") || strings.Contains(got, "wait for an election") {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

// A stale host never returns, and may have more rows than the host that tnode recover would keep.
func TestStaleHostIsSalvagedBeforeARecovery(t *testing.T) {
	for _, arbitrator := range []DnodeStatus{DnodeReady, DnodeOffline} {
		o := healthy()
		o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
		o.otherDies()
		o.noMaster()
		o.Dnodes[1].Stale, o.Arbitrator.Status = true, arbitrator

		all := fmt.Sprint(o.Findings())
		if strings.Contains(all, "Nothing is lost") || strings.Contains(all, "bring back dnode 2") {
			t.Errorf("arbitrator %s: it advises waiting: %s", arbitrator, all)
		}
		if got := o.actionOf(alarm.StaleDirectory); !strings.Contains(got, "tnode salvage") {
			t.Errorf("arbitrator %s: got %q, want tnode salvage", arbitrator, got)
		}
	}
}

func TestAdviceWhenEveryReplicaHasStopped(t *testing.T) {
	o := healthy()
	o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
	o.noMaster()
	o.Groups[0].Members = []MemberRow{{Dnode: 1, Fault: "its log is lost"}, {Dnode: 2, Fault: "its log is lost"}}
	if got := o.actionOf(alarm.NoMaster); strings.Contains(got, "wait for") || !strings.Contains(got, "tnode recover") {
		t.Errorf("NO_MASTER: got %q", got)
	}
	if got := o.actionOf(alarm.Faulty); strings.Contains(got, "by itself") {
		t.Errorf("FAULTY: got %q", got)
	}
}

func TestAlarmSaysThatTheDataIsReadable(t *testing.T) {
	for _, arbitratorDies := range []bool{false, true} {
		o := healthy()
		o.otherDies()
		o.noMaster()
		if arbitratorDies {
			o.Arbitrator.Status = DnodeOffline
		}
		if got := fmt.Sprint(o.Findings()); !strings.Contains(got, "Trends in the console and tnode sql --stale") {
			t.Errorf("the arbitrator dies: %t; got %s", arbitratorDies, got)
		}
	}
}

func TestNoMasterStatesTheLossAsATime(t *testing.T) {
	const early, late = 60e9 + 9e8, 120e9
	for want, horizons := range map[string]Horizons{
		"complete until 1970-01-01 00:02:00 UTC. ":                    {2: late, 3: late + 1, 9: early}, // vgroup 9 does not wait
		"complete until 1970-01-01 00:01:00 UTC. ":                    {2: late, 3: early},
		"until 1970-01-01 00:02:00 UTC, except possibly in vgroup 3 ": {2: late},
		"data-first. Nothing is lost":                                 nil,
	} {
		o := healthy()
		o.View.Dnodes = []meta.Dnode{{ID: 1}, {ID: 2}}
		o.otherDies()
		o.noMaster()
		o.Groups = append(o.Groups, GroupRow{Group: 3, Database: "plant", Status: meta.Formed})
		o.Horizons = horizons
		if got := fmt.Sprint(o.Findings()); !strings.Contains(got, want) {
			t.Errorf("%v: got %s, want %q", horizons, got, want)
		}
	}
}
