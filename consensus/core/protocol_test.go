package core

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The tests in this file connect the real sender of each message to its real receiver,
// through the real codec. Each scenario runs twice: it must have its effect, and it must
// not have it when the message under test is dropped. So a message that the receiver
// ignores fails the test.

// scenario acts on a healthy pair that a leads, and reports whether it had its effect.
type scenario func(cl *cluster, a, b *host) bool

var kindScenarios = map[peer.Kind]scenario{
	peer.KindRaft:     replicates,
	peer.KindFeed:     commitsAlone,
	peer.KindAnswer:   commitsAlone,
	peer.KindRefusal:  wipedArbitratorRefuses(peer.UnknownGroup),
	peer.KindPing:     pingsArbitrator,
	peer.KindPong:     pingsArbitrator,
	peer.KindEnroll:   enrols,
	peer.KindEnrolled: enrols,
	peer.KindRetire:   retires,
	peer.KindRetired:  retires,

	peer.KindHostHeartbeat:    keepsLeadingAlone,
	peer.KindHostHeartbeatAck: keepsLeadingAlone,
	peer.KindHung: func(cl *cluster, a, b *host) bool {
		cl.hung["a"] = true
		cl.write(a, 1, 1)
		cl.run(cl.conf.HungAfter + 4*cl.conf.Tick)
		return b.m.peer(a.uuid).hung
	},
	peer.KindGoodbye: func(cl *cluster, a, b *host) bool {
		a.inbox = append(a.inbox, Leaving{})
		cl.settle()
		cl.offline["a"] = true
		cl.run(4 * cl.conf.Tick) // less than an election timeout
		return b.m.groups[2].leading()
	},
	peer.KindCompact: func(cl *cluster, a, b *host) bool {
		before := b.m.groups[2].retention.allowed
		cl.write(a, 5, 1)
		cl.checkpoint(a)
		cl.run(2 * time.Second)
		return b.m.groups[2].retention.allowed > before
	},
	peer.KindUnready: func(cl *cluster, a, _ *host) bool {
		cl.slow["b"] = true
		cl.writeBatch(a, maxBehind+1)
		cl.write(a, 1, 1) // b learns of the commit
		a.inbox = append(a.inbox, Transfer{Group: 2, To: 2})
		cl.settle()
		return a.m.refusedRecently(a.m.groups[2], 2)
	},
	peer.KindDiskResponse: learnsWitnessSync,
	peer.KindHostState:    avoidsFullDisk,
	peer.KindProbe:        probesPass,
	peer.KindProbeReply:   probesPass,
	peer.KindBeacon: func(cl *cluster, a, b *host) bool {
		cl.form(id.Mnode, []string{"a"})
		p := Placement{Hosts: []PlacedHost{{UUID: a.uuid, Site: "east"}, {UUID: b.uuid, Site: "west"}}}
		a.inbox, b.inbox = append(a.inbox, p), append(b.inbox, p)
		cl.run(time.Second)
		return !b.m.awaitsMnode(b.m.groups[2])
	},
	// The host's side of these three kinds is in node/data/recovery, which this package cannot import.
	peer.KindPosition: func(cl *cluster, a, _ *host) bool {
		return arbitratorAnswers(cl, a, peer.Message{Kind: peer.KindPosition, Group: 2, To: 3}, peer.KindPosition)
	},
	peer.KindRecoveryRequest:  asksToSurvive,
	peer.KindRecoveryResponse: asksToSurvive,
}

var refusalScenarios = map[peer.Refusal][]scenario{
	peer.UnknownGroup: {wipedArbitratorRefuses(peer.UnknownGroup)},
	peer.WrongWitness: {
		func(cl *cluster, a, _ *host) bool { // the arbitrator has the group under another replica id
			cl.arb = newArbitrator()
			return askArbitrator(cl, a, 2, 9, false) == nil && feedIsRefused(cl, a, peer.WrongWitness)
		},
		func(cl *cluster, a, _ *host) bool {
			cl.arb = arbitrator.NewMachine(arbitrator.DefaultConfig(), id.UUID{0xef}, 0, nil)
			return errors.Is(askArbitrator(cl, a, 7, 3, false), ErrWitnessRefused) && errors.Is(askArbitrator(cl, a, 7, 3, true), ErrWitnessRefused)
		},
	},
	peer.Tainted: {func(cl *cluster, a, _ *host) bool {
		write := cl.arb.Step(cl.now, []arbitrator.Event{arbitrator.RolledBack{Cluster: clusterID}})[0].(arbitrator.Write)
		cl.arb.Step(cl.now, []arbitrator.Event{arbitrator.Synced{Seq: write.Seq}})
		return feedIsRefused(cl, a, peer.Tainted)
	}},
	peer.TooLong: {func(cl *cluster, a, _ *host) bool { // no host sends such a feed, so the test lengthens it in transit
		wire := cl.wire
		cl.wire = func(msgs []peer.Message) []peer.Message {
			msgs = wire(msgs)
			for _, m := range msgs {
				if m.Feed != nil {
					m.Feed.Last = m.Feed.Base + peer.MaxFeedEntries + 1
				}
			}
			return msgs
		}
		return feedIsRefused(cl, a, peer.TooLong)
	}},
	peer.Retired: {
		func(cl *cluster, a, b *host) bool { return retires(cl, a, b) && feedIsRefused(cl, a, peer.Retired) },
		func(cl *cluster, a, b *host) bool {
			return retires(cl, a, b) && errors.Is(askArbitrator(cl, a, 2, 3, false), ErrRetired)
		},
	},
	peer.Full: {func(cl *cluster, a, _ *host) bool {
		cfg := arbitrator.DefaultConfig()
		cfg.MaxGroups = 1
		cl.arb = arbitrator.NewMachine(cfg, arbUUID, 0, nil)
		return askArbitrator(cl, a, 7, 3, false) == nil && errors.Is(askArbitrator(cl, a, 8, 3, false), ErrWitnessFull)
	}},
}

func TestEveryKindReachesItsReceiver(t *testing.T) {
	for name, n := range wireConstants(t, "Kind") {
		if slices.Contains([]peer.Kind{peer.KindVersion, peer.KindStorage, peer.KindClusterName, peer.KindAlerting}, peer.Kind(n)) {
			continue // they never leave the transport: see TestVersionReachesArbitrator, TestVolatileStorage, TestClusterName and TestAlerting
		}
		t.Run(name, func(t *testing.T) {
			s := kindScenarios[peer.Kind(n)]
			if s == nil {
				t.Fatal("kindScenarios has no row for this kind")
			}
			checkDependsOn(t, s, func(m peer.Message) bool { return m.Kind == peer.Kind(n) })
		})
	}
}

func TestEveryRefusalReachesTheHost(t *testing.T) {
	for name, n := range wireConstants(t, "Refusal") {
		t.Run(name, func(t *testing.T) {
			scenarios := refusalScenarios[peer.Refusal(n)]
			if len(scenarios) == 0 {
				t.Fatal("refusalScenarios has no row for this reason")
			}
			for _, s := range scenarios {
				checkDependsOn(t, s, func(m peer.Message) bool { return m.Refusal == peer.Refusal(n) })
			}
		})
	}
}

// A refusal of an earlier enrolment must not fail the retirement of the same record.
func TestLateRefusalDoesNotEndARetirement(t *testing.T) {
	cl, a, _ := newPair(t)
	cl.offline["arbitrator"] = true
	a.inbox = append(a.inbox, EnrollWitness{Group: 7, To: 3, Witness: arbUUID, Retire: true, Ticket: 1},
		Received{From: arbUUID, Role: peer.Arbitrator, Messages: []peer.Message{{Kind: peer.KindRefusal, Group: 7, From: 3, Refusal: peer.Full}}})
	cl.settle()
	if err, answered := cl.answers[1]; answered {
		t.Errorf("the retirement ended with %v", err)
	}
}

// wireConstants returns the constants of a type of package peer, by name.
func wireConstants(t *testing.T, typeName string) map[string]int {
	t.Helper()
	source, err := os.ReadFile("../peer/message.go")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^\t(\w+) +`+typeName+` = (\d+)`).FindAllStringSubmatch(string(source), -1) {
		all[m[1]], _ = strconv.Atoi(m[2])
	}
	if len(all) == 0 {
		t.Fatalf("found no constants of type %s", typeName)
	}
	return all
}

// checkDependsOn checks that s has its effect if and only if the selected messages arrive.
func checkDependsOn(t *testing.T, s scenario, selected func(peer.Message) bool) {
	t.Helper()
	for _, arrives := range []bool{true, false} {
		cl, a, b := newPair(t)
		cl.wire = func(msgs []peer.Message) []peer.Message {
			msgs, err := peer.DecodeMessages(peer.AppendMessages(nil, msgs))
			if err != nil {
				t.Fatal(err)
			}
			return slices.DeleteFunc(msgs, func(m peer.Message) bool { return !arrives && selected(m) })
		}
		if got := s(cl, a, b); got != arrives {
			t.Errorf("message arrives: %t, has its effect: %t", arrives, got)
		}
	}
}

func replicates(cl *cluster, a, b *host) bool { return commits(cl, a) && len(b.applied) > 0 }

func commits(cl *cluster, a *host) bool {
	cl.write(a, 1, 1)
	cl.run(400 * time.Millisecond)
	return len(a.applied) > 0
}

func commitsAlone(cl *cluster, a, _ *host) bool {
	cl.offline["b"] = true
	return commits(cl, a)
}

func pingsArbitrator(cl *cluster, a, _ *host) bool {
	a.m.peer(arbUUID).ponged = false
	cl.run(2 * fastPingInterval)
	return a.m.peer(arbUUID).ponged
}

var errUnanswered = errors.New("no answer")

// askArbitrator makes host a enrol or retire a record, and returns the result.
func askArbitrator(cl *cluster, a *host, g id.Group, r id.Replica, retire bool) error {
	cl.next++
	cl.answers[cl.next] = errUnanswered
	a.inbox = append(a.inbox, EnrollWitness{Group: g, To: r, Witness: arbUUID, Retire: retire, Ticket: cl.next})
	cl.settle()
	return cl.answers[cl.next]
}

func enrols(cl *cluster, a, _ *host) bool  { return askArbitrator(cl, a, 7, 3, false) == nil }
func retires(cl *cluster, a, _ *host) bool { return askArbitrator(cl, a, 2, 3, true) == nil }

// feedIsRefused makes host a send a feed, and reports whether its status shows the refusal why.
func feedIsRefused(cl *cluster, a *host, why peer.Refusal) bool {
	commitsAlone(cl, a, nil)
	return a.m.Status()[0].Refusal == why
}

func wipedArbitratorRefuses(why peer.Refusal) scenario {
	return func(cl *cluster, a, _ *host) bool {
		cl.arb = newArbitrator()
		return feedIsRefused(cl, a, why)
	}
}

func asksToSurvive(cl *cluster, a, _ *host) bool {
	return arbitratorAnswers(cl, a, peer.Message{Kind: peer.KindRecoveryRequest, RecoveryRequest: &peer.RecoveryRequest{Witness: arbUUID, Dnode: 1}}, peer.KindRecoveryResponse)
}

func arbitratorAnswers(cl *cluster, a *host, request peer.Message, want peer.Kind) bool {
	cl.toArb(a, []peer.Message{request})
	return slices.ContainsFunc(a.inbox, func(e Event) bool {
		r, _ := e.(Received)
		return slices.ContainsFunc(r.Messages, func(m peer.Message) bool { return m.Kind == want })
	})
}

func keepsLeadingAlone(cl *cluster, a, _ *host) bool {
	g := a.m.groups[2]
	term := g.term
	cl.offline["b"] = true
	cl.run(3 * time.Second)
	return g.leading() && g.term == term
}

func probesPass(cl *cluster, a, b *host) bool {
	cl.run(linkProbeInterval + ProbeTimeout + time.Second)
	links := a.m.Health().Links
	return links[b.uuid].Result == ProbePassed && links[arbUUID].Result == ProbePassed
}
