package node

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
)

func TestOneCopyTimer(t *testing.T) {
	led := func(mode consensus.Mode, age time.Duration) consensus.Status {
		return consensus.Status{Formed: true, Mode: mode, OneCopyAge: age, Members: []consensus.MemberStatus{{Role: consensus.RoleMaster}}}
	}
	var timer oneCopyTimer
	now := time.Now()
	for _, step := range []struct {
		name   string
		status consensus.Status
		want   string
	}{
		{"the follower fails", led(consensus.ModeAsync, time.Second), "1s"},
		{"the arbitrator fails", consensus.Status{Formed: true}, "unknown"},
		{"elected again", led(consensus.ModeAsync, time.Second), "2m1s"},
		{"catching up", led(consensus.ModeSyncRecover, 5*time.Second), "5s"},
		{"in sync", led(consensus.ModeSync, 0), "0s"},
		{"the follower fails again", led(consensus.ModeAsync, time.Second), "1s"},
	} {
		now = now.Add(time.Minute)
		got := "unknown"
		if age := timer.age(now, []consensus.Status{step.status}); age != nil {
			got = age.String()
		}
		if got != step.want {
			t.Errorf("%s: the age is %s, want %s", step.name, got, step.want)
		}
	}
}
