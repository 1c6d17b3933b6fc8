package core

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// leavesFullDisk is the scenario of both disk messages: a leader hands over only to a host that responds.
func leavesFullDisk(cl *cluster, a, b *host) bool {
	a.inbox = append(a.inbox, Withdraw{Groups: []id.Group{2}})
	cl.run(3 * time.Second)
	return b.m.groups[2].ready()
}

// A host that receives a snapshot writes more than the sender, so its syncs may take longer.
func TestCatchingUpIsNotSlow(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	for _, catchesUp := range []bool{false, true} {
		l := newLagging(t, 1)
		if catchesUp {
			l.step(l.heartbeat(1), l.offer(1))
		}
		fast := Received{From: l.leader, Messages: []peer.Message{{Kind: peer.KindDiskResponse, SyncTime: time.Millisecond}}}
		for ; l.now < 2*slowAfter; l.now += syncTime {
			l.m.Step(l.now, []Event{Written{Seq: l.m.seq}, l.heartbeat(1), fast, Tick{}, HealthCheck{}}) // the check causes a Write
		}
		if l.m.DiskSlow() == catchesUp {
			t.Errorf("catching up: %t, slow: %t", catchesUp, l.m.DiskSlow())
		}
	}
}
