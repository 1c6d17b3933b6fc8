package core

import (
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// pairLedByA returns a pair in sync, whose only group is 2.
func pairLedByA(t *testing.T) *cluster {
	cryptotest.SetGlobalRandom(t, 1)
	cl := newCluster(t)
	cl.form(2, []string{"a", "b"})
	cl.campaign("a")
	cl.run(time.Second)
	return cl
}

func (cl *cluster) campaign(name string) {
	h := cl.host(name)
	h.m.withGroup(2, (*group).campaign)
	h.inbox = append(h.inbox, Sync{})
	cl.settle()
}

func (cl *cluster) leads(name string) bool { return cl.host(name).m.groups[2].leading() }

// The arbitrator's vote counts in both halves of a joint configuration, so it needs the consent or the absence of
// both other data voters. Host c replaces b, and the arbitrator knows no entry.
func TestFalseVoteDuringReplacement(t *testing.T) {
	cl := pairLedByA(t)
	a, c := cl.host("a"), cl.host("c")
	newcomer := Member{Replica: 4, UUID: c.uuid}
	c.inbox = append(c.inbox, Create{Spec: GroupSpec{Group: 2, Replica: 4, Formed: true, Members: a.m.groups[2].conf.list()}})
	cl.change(a, Change{AddLearner: []Member{newcomer}})

	// The entry that would end the change stays on a, which therefore refuses its vote to the others.
	joint := uint64(a.m.groups[2].lastIndex + 1)
	cl.wire = func(msgs []peer.Message) []peer.Message {
		return slices.DeleteFunc(slices.Clone(msgs), func(m peer.Message) bool {
			return slices.ContainsFunc(m.Raft.GetEntries(), func(e *raftpb.Entry) bool { return e.GetIndex() > joint })
		})
	}
	cl.change(a, Change{AddVoter: []Member{newcomer}, Remove: replicas([]uint64{2})})
	for _, name := range cl.names() {
		cl.restart(name)
	}
	cl.settle()
	if !c.m.groups[2].conf.joint() {
		t.Fatal("c is not in the joint configuration")
	}

	cl.campaign("c")
	if cl.leads("c") {
		t.Fatal("c has won with the arbitrator, although a refuses")
	}

	cl.offline["a"] = true
	cl.run(2 * time.Second)
	if !cl.leads("b") && !cl.leads("c") {
		t.Error("the arbitrator does not stand in for a")
	}
}

// A replica with the longer log refuses its vote. If it does not campaign itself, the other one must still be elected.
func TestRefusalOfReplicaThatCannotLeadIsSilence(t *testing.T) {
	cl := pairLedByA(t)
	a := cl.host("a")
	cl.unplugged["a"] = true
	a.inbox = append(a.inbox, Propose{Group: 2, Tickets: []uint64{1}, Data: [][]byte{[]byte("x")}})
	cl.settle()
	delete(cl.unplugged, "a")
	cl.restart("a")
	cl.restart("b")
	cl.settle()

	// From here on, b learns nothing from a but its refusals.
	a.m.groups[2].inbound.state = inboundInstalling
	cl.wire = func(msgs []peer.Message) []peer.Message {
		decoded, err := peer.DecodeFrame(peer.AppendMessages(nil, msgs), peer.Beats)
		if err != nil {
			return msgs // entries travel on another connection
		}
		return decoded
	}
	cl.campaign("b")
	cl.run(cl.conf.FailoverAfter)
	if !cl.leads("b") {
		t.Error("the group has no leader")
	}
}

// A process that keeps pausing must still notice that its follower has gone.
func TestStarvedLeaderEngagesArbitrator(t *testing.T) {
	cl := pairLedByA(t)
	cl.offline["b"] = true
	for range 6 {
		cl.now += 300 * time.Millisecond
		cl.run(cl.conf.Tick)
	}
	if state := cl.host("a").m.groups[2].engagement.state; state != ArbitratorEngaged {
		t.Errorf("the arbitrator is %v", state)
	}
}
