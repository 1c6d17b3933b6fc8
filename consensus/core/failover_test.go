package core

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

func TestFailoverLastsUntilTheLastGroupServes(t *testing.T) {
	cl, a, b := newPair(t)
	cl.form(3, []string{"a", "b"})
	a.m.withGroup(3, (*group).campaign)
	cl.run(2 * time.Second)

	const outage = 700 * time.Millisecond
	end := cl.now + outage
	cl.wire = func(msgs []peer.Message) []peer.Message {
		return slices.DeleteFunc(msgs, func(m peer.Message) bool { return m.Group == 3 && m.Kind == peer.KindFeed && cl.now < end })
	}
	cl.offline["a"] = true
	cl.run(300 * time.Millisecond)
	cl.write(b, 1, 1) // to group 2
	failover := b.m.failovers.recent[0]
	if failover.Groups != 2 || failover.FirstWrite == 0 {
		t.Fatalf("got %+v, want both groups and a write within 300 ms", failover)
	}
	cl.run(2 * time.Second)
	if failover.FirstWrite < outage {
		t.Errorf("got an outage of %v, but group 3 could not commit for %v", failover.FirstWrite, outage)
	}
}

// A killed process may close its port only after the failover timeout, or during the election.
func TestExitIsTheCauseWheneverItIsNoticed(t *testing.T) {
	for delay := time.Duration(0); delay <= 700*time.Millisecond; delay += 50 * time.Millisecond {
		cl, a, b := newPair(t)
		cl.arbitratorDelay = 100 * time.Millisecond
		cl.offline["a"] = true
		cl.run(delay)
		b.m.peerExited(a.uuid, CauseKilled)
		cl.run(2 * time.Second)
		if got := b.m.failovers.recent[0].Cause; got != CauseKilled {
			t.Errorf("exit noticed after %v: got the cause %v, want %v", delay, got, CauseKilled)
		}
	}
}

// The standby is paused, and the master dies. The standby reads the master's last message only when it resumes.
func TestOutageIncludesThePauseOfTheStandby(t *testing.T) {
	const pause = 8 * time.Second
	cl, a, b := newPair(t)
	cl.offline["a"] = true
	cl.now += pause
	cl.perform(b, b.m.Step(cl.now, []Event{Received{From: a.uuid, Role: peer.Member}}))
	cl.run(2 * time.Second)
	if got := b.m.failovers.recent[0].Detection; got < pause || got > pause+time.Second {
		t.Errorf("the detection took %v, want a little more than %v", got, pause)
	}
}
