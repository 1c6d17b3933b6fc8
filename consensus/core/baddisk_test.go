package core

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// avoidsFullDisk is the scenario of KindHostState: a damaged leader stays if the other disk is worse.
func avoidsFullDisk(cl *cluster, a, b *host) bool {
	term := a.m.groups[2].term
	b.inbox = append(b.inbox, Withdraw{Groups: []id.Group{7}})
	cl.run(time.Second)
	a.inbox = append(a.inbox, DiskDamaged{Damaged: true})
	cl.run(time.Second)
	return a.m.groups[2].term == term
}

// learnsWitnessSync is the scenario of KindDiskResponse.
func learnsWitnessSync(cl *cluster, a, b *host) bool {
	a.inbox = append(a.inbox, Received{From: b.uuid, Role: peer.Member, Messages: cl.wire([]peer.Message{{Kind: peer.KindDiskResponse, SyncTime: time.Second}})})
	cl.settle()
	return a.m.peer(b.uuid).witnessSync > 0
}

// tickUntil delivers the ticks before end on time, so that a sync does not look like a wait for a CPU.
func (l *lagging) tickUntil(end time.Duration) {
	for at := l.now + l.m.conf.Tick; at < end; at += l.m.conf.Tick {
		l.m.Step(at, []Event{Tick{}})
	}
}

// A host that receives a snapshot writes more than the sender, so its syncs may take longer.
func TestCatchingUpIsNotSlow(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	for _, catchesUp := range []bool{false, true} {
		l := newLagging(t, 1)
		if catchesUp {
			l.step(l.heartbeat(1), l.offer(1))
		}
		fast := Received{From: l.leader, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindHostState, State: peer.HostState{SyncTime: time.Millisecond}}}}
		for ; l.now < speedSeconds*time.Second; l.now += syncTime {
			l.m.Step(l.now, []Event{Written{Seq: l.m.seq}, l.heartbeat(1), fast, Tick{}, HealthCheck{}}) // the check causes a Write
			l.tickUntil(l.now + syncTime)
		}
		if l.m.DiskSlow() == catchesUp {
			t.Errorf("catching up: %t, slow: %t", catchesUp, l.m.DiskSlow())
		}
	}
}

// A host with a full disk stores no rows, so its syncs say nothing about the disk of the host that does.
func TestFullDiskIsNotCompared(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	for disk, wantSlow := range map[peer.DiskCondition]bool{peer.DiskDamaged: true, peer.DiskNoRows: false, peer.DiskFull: false} {
		l := newLagging(t, 1)
		state := peer.HostState{Disk: disk, SyncTime: time.Millisecond}
		fast := Received{From: l.leader, Role: peer.Member, Messages: []peer.Message{{Kind: peer.KindHostState, State: state}}}
		for ; l.now < speedSeconds*time.Second; l.now += syncTime {
			l.m.Step(l.now, []Event{Written{Seq: l.m.seq}, l.heartbeat(1), fast, Tick{}, HealthCheck{}})
			l.tickUntil(l.now + syncTime)
		}
		if l.m.DiskSlow() != wantSlow {
			t.Errorf("the other disk has condition %d; slow: %t, want %t", disk, l.m.DiskSlow(), wantSlow)
		}
	}
}
