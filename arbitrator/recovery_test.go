package arbitrator

import (
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

var hostTwo = peer.Identity{Cluster: testCluster, Host: 2, Secret: peer.Secret{42}}

// TestRecoveryRefusedWhileOtherHostConnected checks that a forced recovery is refused while another
// host is connected. Even without one it is not permitted immediately, as a host may reconnect.
func TestRecoveryRefusedWhileOtherHostConnected(t *testing.T) {
	s := serve(t, waltest.NewDisk(1))
	uuid := s.store.UUID()
	a := connect(t, s.addr, uuid, hostOne)
	a.enroll(t, 7, 3)
	ask := peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{Witness: uuid, OthersLost: true, Replicas: []peer.WitnessReplica{{Group: 7, Replica: 3}}}}
	if got := a.roundTrip(t, ask); got.Kind != peer.KindRecoveryResponse || got.RecoveryResponse.Permission != peer.RetryLater {
		t.Errorf("alone: %+v", got)
	}
	b := connect(t, s.addr, uuid, hostTwo)
	b.roundTrip(t, peer.Message{Kind: peer.KindPing}) // the response proves that the server has registered the connection
	if got := a.roundTrip(t, ask).RecoveryResponse; got == nil || *got != (peer.RecoveryResponse{Permission: peer.OtherAlive, Directory: peer.Key{8: 2}.UUID(), Dnode: 2}) {
		t.Errorf("with dnode 2 connected: %+v", got)
	}
	if got := b.roundTrip(t, ask).RecoveryResponse; got == nil || got.Permission != peer.OtherAlive || got.Dnode != 1 {
		t.Errorf("with dnode 1 connected: %+v", got)
	}
}

// TestRecoveryRequestRegistersCluster checks that a wiped arbitrator registers an unknown cluster
// on its first forced recovery request.
func TestRecoveryRequestRegistersCluster(t *testing.T) {
	s := serve(t, waltest.NewDisk(1))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	got := a.roundTrip(t, peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{Witness: s.store.UUID()}})
	if _, known := s.store.VotesKeys(testCluster); !known || got.Kind != peer.KindRecoveryResponse {
		t.Errorf("known: %t, answer %+v", known, got)
	}
}

// TestSurvivorDeclaredLostIsRefused checks that a survivor that was declared lost is refused, with
// the reason, once it serves. tnode recover can still connect from its directory.
func TestSurvivorDeclaredLostIsRefused(t *testing.T) {
	disk := waltest.NewDisk(1)
	store := openStore(t, disk)
	op, _ := store.RegisterCluster(testCluster, hostOne.VotesKeys())
	write(t, store, op)
	over := Survivor{Cluster: testCluster, Directory: peer.Key{8: 2}.UUID(), Superseded: peer.Key{8: 1}.UUID()}
	write(t, store, store.Ops(Write{Seq: 1, Survivors: []Survivor{over}})...)
	if err := store.Log().Close(); err != nil {
		t.Fatal(err)
	}

	s := serve(t, disk)
	tool := connect(t, s.addr, s.store.UUID(), hostOne)
	if got := tool.roundTrip(t, peer.Message{Kind: peer.KindPing}); got.Kind != peer.KindPong {
		t.Errorf("ping from tnode recover: %+v", got)
	}
	tool.AnnounceSequence(5) // only a serving host sends this
	select {
	case why := <-tool.refused:
		if !strings.Contains(why, peer.AbandonedPrefix) {
			t.Errorf("refused because %q", why)
		}
	case <-time.After(wait.Limit):
		t.Error("the host that was declared lost was not refused")
	}
	other := connect(t, s.addr, s.store.UUID(), hostTwo)
	other.AnnounceSequence(5)
	if got := other.roundTrip(t, peer.Message{Kind: peer.KindPing}); got.Kind != peer.KindPong {
		t.Errorf("ping from the current survivor: %+v", got)
	}
}

// TestRecoveryResumesAfterPartialWrite starts from a crash during the Write that grants permission:
// the survivor is stored, but only some records are retired. That host can repeat its request, and
// other hosts are refused.
func TestRecoveryResumesAfterPartialWrite(t *testing.T) {
	m := NewMachine(DefaultConfig(), selfUUID, 1, []Record{
		{Key: Key{testCluster, 7, 3}, Retired: true}, {Key: Key{testCluster, 8, 3}},
	}, Survivor{Cluster: testCluster, Directory: hostA})
	ask := func(from id.UUID) (last peer.Permission) {
		r := Received{Cluster: testCluster, From: from, To: selfUUID, Messages: []peer.Message{{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{
			Witness: selfUUID, Replicas: []peer.WitnessReplica{{Group: 7, Replica: 3}, {Group: 8, Replica: 3}},
		}}}}
		for now := m.cfg.RecoveryWait; now <= 3*m.cfg.RecoveryWait; now += maxRecoveryRequestGap / 2 {
			for _, effects := range [][]Effect{checkedStep(m, now, []Event{r}), checkedStep(m, now, []Event{Synced{Seq: m.lastWrite}})} {
				for _, e := range effects {
					if s, ok := e.(Send); ok {
						last = s.Messages[0].RecoveryResponse.Permission
					}
				}
			}
		}
		return last
	}
	if got := ask(hostB); got != peer.OtherContinued {
		t.Errorf("another host gets answer %d, want %d", got, peer.OtherContinued)
	}
	if got := ask(hostA); got != peer.Permitted {
		t.Errorf("the survivor gets answer %d, want %d", got, peer.Permitted)
	}
	if live, _, _ := m.ClusterCounts(testCluster); live > 0 {
		t.Errorf("%d replicas may still vote", live)
	}
}

// TestSurvivorsPersist checks that the latest survivor of each cluster survives a power cut.
func TestSurvivorsPersist(t *testing.T) {
	disk := waltest.NewDisk(1)
	s := openStore(t, disk)
	first := Survivor{Cluster: testCluster, Directory: hostA, Dnode: 1, At: 9}
	second := Survivor{Cluster: testCluster, Directory: hostB, Dnode: 2, At: 10, Superseded: hostA, Expired: true}
	write(t, s, s.Ops(Write{Seq: 1, Survivors: []Survivor{first, {Cluster: 8, Directory: hostC}}})...)
	write(t, s, s.Ops(Write{Seq: 2, Survivors: []Survivor{second}})...)
	disk.PowerOff()
	_ = s.Log().Abandon()
	got := openStore(t, disk).Survivors()
	if len(got) != 2 || got[0] != second && got[1] != second {
		t.Errorf("kept %+v, want %+v", got, second)
	}
}
