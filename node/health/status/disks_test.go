package status

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestWithdrawals(t *testing.T) {
	for _, c := range []struct {
		name              string
		change            func(*Overview)
		starts, continues bool
	}{
		{"the other host has space", func(*Overview) {}, true, true},
		{"it is nearly full", func(o *Overview) { o.Dnodes[1].Findings = []alarm.Finding{{Code: alarm.DiskNearlyFull}} }, false, true},
		{"it is behind", func(o *Overview) { o.Groups[0].Members[1].Role = consensus.RoleUnsynced }, false, true},
		{"it is offline", func(o *Overview) { o.Dnodes[1].Status = DnodeOffline }, false, true},
		{"it cannot reach the arbitrator", func(o *Overview) { o.Dnodes[1].ReachesArbitrator = false }, false, true},
		{"the arbitrator refuses", func(o *Overview) { o.Groups[0].Refusal = peer.Tainted }, false, true},
		{"no arbitrator", func(o *Overview) { o.Arbitrator = nil }, false, true},
		{"one replica", func(o *Overview) { o.Groups[0].Members = o.Groups[0].Members[:1] }, false, true},
		{"DEGRADE NEVER", func(o *Overview) { o.View.Databases[0].DegradeAfter = sql.DegradeNever }, false, false},
		{"DEGRADE with a delay, which the leader enforces", func(o *Overview) { o.View.Databases[0].DegradeAfter = time.Minute }, true, true},
		{"three replicas", func(o *Overview) {
			o.Arbitrator = nil
			o.Groups[0].Members = append(o.Groups[0].Members, MemberRow{Dnode: 3, Role: consensus.RoleSlave})
		}, true, true},
	} {
		o := Overview{Self: 1, View: &meta.View{}, Arbitrator: &DnodeRow{}, Groups: []GroupRow{
			{Group: 2, Database: "d", Members: []MemberRow{{Dnode: 1, Role: consensus.RoleMaster}, {Dnode: 2, Role: consensus.RoleSlave}}},
		}}
		o.View.Databases = []meta.Database{{Name: "d"}}
		for n := range id.Host(3) {
			o.Dnodes = append(o.Dnodes, DnodeRow{ID: n + 1, Status: DnodeReady, ReachesArbitrator: true})
		}
		c.change(&o)
		starts, continues := o.Withdrawals(nil) != nil, o.Withdrawals([]id.Group{2}) != nil
		if starts != c.starts || continues != c.continues {
			t.Errorf("%s: starts %t and continues %t, want %t and %t", c.name, starts, continues, c.starts, c.continues)
		}
	}
}

func TestEffectsOfAFullDisk(t *testing.T) {
	for _, c := range []struct {
		name              string
		dnode             int // the index of the host with the finding
		code              alarm.Code
		refusesRows, lags bool
		want              string
	}{
		{"nearly full", 1, alarm.DiskNearlyFull, false, false, "blocked map[], in sync map[], withdrawn map[], disks 0, short 2"},
		{"full for rows", 1, alarm.DiskFull, true, false, "blocked map[2:[database plant]], in sync map[2:2], withdrawn map[], disks 1, short 2"},
		{"full and withdrawn", 1, alarm.DiskFull, true, true, "blocked map[], in sync map[], withdrawn map[2:true], disks 1, short 0"},
		{"a follower's hangs", 1, alarm.DiskHung, false, false, "blocked map[], in sync map[], withdrawn map[], disks 0, short 0"},
		{"this host's is full for rows", 0, alarm.DiskFull, true, false, "blocked map[1:[database plant]], in sync map[], withdrawn map[], disks 0, short 1"},
		{"the leader's hangs", 0, alarm.DiskHung, false, false, "blocked map[1:[metadata database plant]], in sync map[], withdrawn map[], disks 0, short 0"},
	} {
		o := healthy()
		o.Dnodes[c.dnode].Findings, o.Dnodes[c.dnode].RefusesRows = []alarm.Finding{{Code: c.code}}, c.refusesRows
		if c.lags {
			o.Groups[0].Members[1].Role = consensus.RoleUnsynced
		}
		full := o.FullMembers()
		got := fmt.Sprintf("blocked %v, in sync %v, withdrawn %v, disks %d, short %d", o.BlockedByDisk(), full.InSync, full.Withdrawn, len(full.Space), o.ShortOfSpace("plant"))
		if got != c.want || o.ShortOfSpace("other") != 0 {
			t.Errorf("%s: got %s, want %s, and no effect on another database", c.name, got, c.want)
		}
	}
}
