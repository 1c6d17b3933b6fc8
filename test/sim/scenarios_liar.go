package main

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file tests the gate for an arbitrator's messages (R59) from both sides. A liar must not disturb
// hosts that are in sync, and an honest arbitrator must still help if it alone knows the latest term.

func gateScenarios() []scenario {
	return []scenario{
		{"lying-witness", lyingWitness},
		{"lying-witness-election", lyingWitnessDuringElection},
		{"witness-has-latest-term", witnessHasLatestTerm},
		{"witness-has-latest-term-replaced", latestTermOfReplacedReplica},
		{"witness-has-latest-term-recovered", pair(latestTermAfterRecovery)},
	}
}

// setUpAnyLayout starts a pair, four hosts, two sites, or a pair with a spare arbitrator.
func (cl *cluster) setUpAnyLayout() {
	switch cl.pick(4) {
	case 0:
		cl.setUp(2, 1+cl.pick(2))
	case 1:
		cl.setUp(4, 1)
	case 2:
		cl.setUpSites(cl.randomPrimary(), 0, 0)
	default:
		cl.setUpPlanned("W", "V")
	}
}

// lyingWitness lets the arbitrators send anything that the decoder accepts, while the hosts are in sync.
// No leader may change, no write may wait, and all invariants must hold.
func lyingWitness(cl *cluster) {
	cl.setUpAnyLayout()
	cl.load.interval = 50 * ms
	cl.run(2 * quietPeriod) // leaders move to their preferred hosts
	cl.wantArbitratorIdle(6 * sec)

	cl.witnessLies = true
	cl.markFault()
	for range 300 {
		var lies []peer.Message
		to := cl.hosts[cl.pick(len(cl.hosts))]
		for range 16 {
			if m, err := peer.DecodeFrame(peer.AppendMessages(nil, []peer.Message{cl.drawLie(to)}), peer.Beats); err == nil {
				lies = append(lies, m...)
			}
		}
		cl.sendFrame(&cl.arbs[cl.pick(len(cl.arbs))].box, &to.box, to.uuid, peer.Beats, lies)
		cl.run(cl.between(0, 8*ms))
	}
	cl.wantLeaderChanges(0)
	cl.wantGap(noiseGap + cl.load.interval)
}

// drawLie returns a message of any kind. Its numbers are small, near the truth, or extreme.
func (cl *cluster) drawLie(to *host) peer.Message {
	g := cl.groups[cl.pick(len(cl.groups))]
	near := func(truth uint64) uint64 {
		return []uint64{0, 1, truth - 1, truth, truth, truth, truth + 1, truth + 1000, math.MaxInt64, math.MaxUint64}[cl.pick(10)]
	}
	term := func() uint64 { return near(uint64(g.newestTerm)) }
	index := func() uint64 { return near(uint64(g.acked)) }
	from, self := id.Replica(1+cl.pick(len(cl.hosts)+2)), g.replicaIDOf(to)

	const retiredKind = 21
	kind := peer.Kind(1 + cl.pick(int(peer.KindAlerting)))
	if cl.chance(0.5) || kind == retiredKind {
		kind = peer.KindRaft
	}
	group := g.id
	if cl.chance(0.2) {
		group = 0
	}

	return peer.Message{
		Kind: kind, Group: group, From: from, To: self,
		Term:             id.Term(term()),
		Index:            id.Index(index()),
		Refusal:          peer.Refusal(cl.pick(8)),
		Ping:             peer.Ping{At: time.Duration(near(uint64(cl.now)))},
		SyncTime:         time.Duration(near(2)),
		State:            peer.HostState{SyncTime: 1, Ahead: true},
		Answer:           &peer.Answer{Seq: near(2), Term: id.Term(term()), Last: id.Index(index()), Reject: cl.chance(0.5)},
		Heartbeats:       []peer.Heartbeat{{Group: g.id, Leader: self, Witness: from, Term: id.Term(term())}},
		Feed:             &peer.Feed{Seq: 1, Term: 1},
		Enroll:           &peer.Enroll{Witness: cl.arb().uuid},
		RecoveryRequest:  &peer.RecoveryRequest{},
		RecoveryResponse: &peer.RecoveryResponse{},
		Raft: &raftpb.Message{
			Type: raftpb.MessageType(cl.pick(len(raftpb.MessageType_name))).Enum(),
			From: new(uint64(from)), To: new(uint64(self)),
			Term: new(term()), LogTerm: new(term()), Index: new(index()), Commit: new(index()),
			Reject:  new(cl.chance(0.5)),
			Context: [][]byte{nil, nil, {1}, []byte("12345678"), []byte("CampaignTransfer")}[cl.pick(5)],
		},
	}
}

// lyingWitnessDuringElection restarts both hosts, and answers every moment with a later term, but casts no vote.
// The hosts must still elect a leader, and then keep it.
func lyingWitnessDuringElection(cl *cluster) {
	cl.setUp(2, 1)
	g, a := cl.groups[0], cl.arb()
	for _, h := range cl.hosts {
		h.kill()
	}
	for _, h := range cl.hosts {
		h.start()
	}

	// A frozen process accepts no connection, and without one no lie would arrive.
	isConnected := func() bool {
		return !slices.ContainsFunc(cl.hosts, func(h *host) bool { return cl.net.path(&h.box, &a.box).conn == 0 })
	}
	if !cl.until(sec, isConnected) {
		cl.fail("R59", "the hosts do not connect to the arbitrator")
	}
	a.pause()

	var lie func()
	lie = func() {
		for _, h := range cl.hosts {
			jump := []id.Term{1, 1000, math.MaxUint64 - h.status(g.id).Term}[cl.pick(3)]
			cl.sendFrame(&a.box, &h.box, h.uuid, peer.Beats, []peer.Message{{
				Kind: peer.KindAnswer, Group: g.id, From: g.witnessID(), To: g.replicaIDOf(h), Answer: &peer.Answer{Term: h.status(g.id).Term + jump},
			}})
		}
		cl.after(cl.between(ms, 3*ms), lie) // more often than an election takes
	}
	cl.witnessLies = true
	lie()

	cl.load.interval = 50 * ms
	cl.run(6 * sec)
	cl.markFault()
	cl.run(5 * sec)
	cl.wantLeaderChanges(0)
	cl.wantGap(noiseGap + cl.load.interval)
}

// forgottenCampaign raises the arbitrator's term in g, as the campaigns of h do if its log is then lost. h gets no vote.
func (g *group) forgottenCampaign(h *host) {
	cl, from, to := g.cluster, g.replicaIDOf(h), g.witnessID()
	a := g.arb(to)
	a.receive(h.uuid, a.uuid, []peer.Message{{
		Kind: peer.KindRaft, Group: g.id, From: from, To: to,
		Raft: &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: new(uint64(from)), To: new(uint64(to)),
			Term: new(uint64(g.newestTerm) + 3 + uint64(cl.pick(20))), Context: []byte("CampaignTransfer"),
		},
	}})
	cl.run(50 * ms)
}

// witnessHasLatestTerm lets the hosts elect their leaders while the arbitrator is away, after their disks have forgotten some terms.
// Within three pulses of its return, each leader must report its record as tainted, or have had it replaced.
// A replacement is idle like any other record, so it must have a position one pulse later.
func witnessHasLatestTerm(cl *cluster) {
	cl.setUpAnyLayout()
	for _, h := range cl.hosts {
		h.powerOff()
	}
	for _, g := range cl.groups {
		g.forgottenCampaign(cl.hosts[0])
	}
	a := cl.groups[0].arb(cl.groups[0].witnessID())
	a.powerOff()

	cl.heal(a)
	cl.wantService(5 * sec)
	cl.load.interval = 50 * ms

	// Each leader counts its own pulses, so the leaders first move to one host (R44).
	cl.run(10 * sec)
	a.start()
	acked, original := map[*group]id.Index{}, map[*group]id.Replica{}
	for _, g := range cl.groups {
		acked[g] = g.acked
		original[g] = g.witnessID()
	}

	check := func(g *group) {
		isReported := cl.master == nil && g.leader().status(g.id).Refusal == peer.Tainted // no planner replaces it
		if !isReported && a.last(g.id, g.witnessID()).Index < acked[g] {
			cl.fail("R59", "group %d: the arbitrator records no positions, and nothing reports that", g.id)
		}
	}
	cl.run(3 * cl.conf.PulseInterval)
	for _, g := range cl.groups {
		if g.witnessID() == original[g] {
			check(g)
		}
	}
	cl.run(cl.conf.PulseInterval)
	for _, g := range cl.groups {
		check(g)
	}
	cl.wantFailover()
}

// latestTermOfReplacedReplica lets a follower campaign just before its disk is lost, and replaces it. The leader
// keeps its data quorum of three, so it drops the later term until it needs the arbitrator.
func latestTermOfReplacedReplica(cl *cluster) {
	cl.setUp(4, 1)
	cl.load.interval = 50 * ms
	g, lost := cl.groups[0], cl.follower()
	lost.powerOff()
	lost.removed = true
	g.forgottenCampaign(lost)

	fresh := cl.newHost("E")
	cl.run(100 * ms)
	r := g.assignReplicaID(&fresh.box)
	t := cl.startTask("replace", append(g.admit(fresh, r), g.changeVoters([]id.Replica{r}, g.replicaIDOf(lost)), g.changeApplied)...)
	if !cl.until(10*sec, t.done) {
		cl.fail("I9", "the replica is not replaced within 10 s")
	}
	cl.wantFailover()
}

// latestTermAfterRecovery recovers a host whose term is behind the arbitrator's, and lets it grow to a pair again.
func latestTermAfterRecovery(cl *cluster) {
	cl.groups[0].forgottenCampaign(cl.follower())
	forceRecovery(cl, false)
}

// wantFailover switches off half of the data hosts, or one site. The others must then serve with the arbitrator.
func (cl *cluster) wantFailover() {
	cl.wantArbitratorIdle(6 * sec)
	running := slices.DeleteFunc(slices.Clone(cl.hosts), func(h *host) bool { return !h.up })
	if running[0].site != "" {
		cl.loseSite(cl.randomSite())
	} else {
		for _, i := range cl.rng.Perm(len(running))[:len(running)/2] {
			running[i].powerOff()
		}
	}
	cl.run(noiseGap) // writes in flight complete
	cl.wantService(4 * sec)
}
