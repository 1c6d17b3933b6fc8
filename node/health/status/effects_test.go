package status

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
)

// TestOneCauseGivesOneAlarm checks the headlines that people see after common faults.
func TestOneCauseGivesOneAlarm(t *testing.T) {
	async := func(o *Overview) { o.groups(func(g *GroupRow) { g.Mode = consensus.ModeAsync }) }
	for _, c := range []struct {
		name  string
		fault func(*Overview)
		want  string
	}{
		{"a dead host", (*Overview).otherDies, "HOST_OFFLINE dnode 2 (b:6030) unexpectedly"},
		{"a drained host", func(o *Overview) { o.otherDies(); o.View.Drain.Dnode = 2 }, "HOST_OFFLINE dnode 2 (b:6030) for maintenance"},
		{"a dead arbitrator", func(o *Overview) { o.Arbitrator.Status = DnodeOffline }, "ARBITRATOR_UNREACHABLE arbitrator"},
		{"this host's cable is pulled", func(o *Overview) {
			o.otherDies()
			o.Arbitrator.Status = DnodeOffline
			o.noMaster()
		}, "CUT_OFF dnode 1 (a:6030)"},
		{"a full disk", func(o *Overview) {
			async(o)
			o.Dnodes[1].Findings = []alarm.Finding{{Code: alarm.DiskFull, Object: "dnode 2"}}
		}, "DISK_FULL dnode 2 (b:6030)"},
		{"a stopped replica", func(o *Overview) {
			o.Groups[0].Mode, o.Groups[0].Members[1].Fault = consensus.ModeAsync, "bad block"
		}, "FAULTY vgroup 2 on dnode 2 (b:6030)"},
		{"an effect without a known cause", async, "ASYNC database plant, ASYNC metadata"},
		{"an effect that is worse than its cause", func(o *Overview) {
			o.otherDies()
			o.noMaster()
		}, "NO_MASTER cluster, HOST_OFFLINE dnode 2 (b:6030) unexpectedly"},
		{"two causes", func(o *Overview) {
			o.otherDies()
			o.View.Users[0].Default = true
		}, "HOST_OFFLINE dnode 2 (b:6030) unexpectedly, DEFAULT_PASSWORD user root"},
	} {
		o := healthy()
		c.fault(o)
		var board alarm.Board
		board.Step(time.Unix(0, 0), o.Findings())
		board.Step(time.Unix(60, 0), o.Findings())
		var got []string
		for _, a := range alarm.WithoutEffects(board.Raised()) {
			got = append(got, string(a.Code)+" "+a.Headline())
		}
		if got := strings.Join(got, ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// A cause hides the alarm ASYNC, so its description must mention the missing copy.
func TestCauseOfAsyncNamesTheMissingCopy(t *testing.T) {
	const oneCopy = "new rows have only one copy"
	hung := func(o *Overview) { o.Dnodes[1].Findings = []alarm.Finding{{Code: alarm.DiskHung, Object: "dnode 2"}} }
	for name, c := range map[string]struct {
		fault func(*Overview)
		code  alarm.Code
		want  string
	}{
		"a dead host":       {(*Overview).otherDies, alarm.HostOffline, oneCopy},
		"a stale host":      {func(o *Overview) { o.otherDies(); o.Dnodes[1].Stale = true }, alarm.StaleDirectory, oneCopy},
		"a hung disk":       {func(o *Overview) { hung(o); o.Groups[0].Mode = consensus.ModeAsync }, alarm.DiskHung, oneCopy},
		"a lagging disk":    {func(o *Overview) { hung(o); o.Groups[0].OneCopyAge = maxOneCopyAge }, alarm.DiskHung, oneCopy},
		"still in sync":     {hung, alarm.DiskHung, ""},
		"no master":         {func(o *Overview) { o.otherDies(); o.noMaster() }, alarm.HostOffline, ""},
		"an unrelated code": {func(o *Overview) { o.otherDies(); o.View.Users[0].Default = true }, alarm.DefaultPassword, ""},
		"the arbitrator":    {func(o *Overview) { o.otherDies(); o.Arbitrator.Stale = true }, alarm.StaleDirectory, ""},
		"three replicas": {func(o *Overview) {
			o.otherDies()
			o.groups(func(g *GroupRow) { g.Members = append(g.Members, MemberRow{Dnode: 3, Role: consensus.RoleSlave}) })
		}, alarm.HostOffline, "new rows have fewer copies than configured"},
	} {
		o := healthy()
		c.fault(o)
		found := o.Findings()
		f := found[slices.IndexFunc(found, func(f alarm.Finding) bool { return f.Code == c.code })]
		if _, got, _ := strings.Cut(f.Description, "; "); got != c.want {
			t.Errorf("%s: got %q, want it to end in %q", name, f.Description, c.want)
		}
	}
}
