package core

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// A leader's status shows when the arbitrator refuses to vote in its group, and DiskHung shows when
// its disk hangs.
func TestStatusShowsRefusalAndHungDisk(t *testing.T) {
	s := newCluster(t)
	s.form(2, []string{"a", "b"})
	s.run(5 * time.Second)
	var leader *host
	for _, n := range s.names() {
		if s.hosts[n].m.Status()[0].Role == RoleMaster {
			leader = s.hosts[n]
		}
	}
	if leader == nil {
		t.Fatal("no leader after 5 s")
	}
	if r := leader.m.Status()[0].Refusal; r != 0 {
		t.Errorf("a healthy arbitrator is shown to refuse: %v", r)
	}
	s.arb = newArbitrator() // as if its directory had been wiped
	leader.inbox = append(leader.inbox, Propose{Group: 2, Tickets: []uint64{1}, Data: [][]byte{[]byte("x")}})
	s.run(10 * time.Second) // the next pulse carries the new commit index
	if r := leader.m.Status()[0].Refusal; r != peer.WrongWitness && r != peer.UnknownGroup {
		t.Errorf("a wiped arbitrator is shown as %v", r)
	}

	if d := leader.m.DiskHung(); d != 0 {
		t.Errorf("a healthy disk hangs for %v", d)
	}
	s.hung[leader.name] = true
	s.run(3 * time.Second) // the probe interval plus HungAfter
	if d := leader.m.DiskHung(); d < DefaultConfig().HungAfter {
		t.Errorf("a hung disk hangs for %v, want at least %v", d, DefaultConfig().HungAfter)
	}
}

// The status shows how long a response from the arbitrator is overdue, until it responds.
func TestStatusShowsUnresponsiveArbitrator(t *testing.T) {
	s := newCluster(t)
	s.form(2, []string{"a", "b"})
	s.run(5 * time.Second)
	unanswered := func() (most time.Duration) {
		for _, n := range s.names() {
			most = max(most, s.hosts[n].m.Status()[0].Unanswered)
		}
		return most
	}
	write := func() {
		for _, n := range s.names() {
			if a := s.hosts[n]; a.m.Status()[0].Role == RoleMaster {
				s.next++
				a.inbox = append(a.inbox, Propose{Group: 2, Tickets: []uint64{s.next}, Data: [][]byte{[]byte("x")}})
			}
		}
		s.run(2 * DefaultConfig().PulseInterval)
	}
	if write(); unanswered() != 0 {
		t.Errorf("a healthy arbitrator is overdue by %v", unanswered())
	}
	s.offline["arbitrator"] = true
	write()
	first := unanswered()
	if first < DefaultConfig().PulseInterval {
		t.Errorf("an offline arbitrator is overdue by only %v", first)
	}
	s.run(time.Minute)
	if got := unanswered(); got != first+time.Minute {
		t.Errorf("a minute later it is overdue by %v, want %v", got, first+time.Minute)
	}
	delete(s.offline, "arbitrator")
	if write(); unanswered() != 0 {
		t.Errorf("it responds again, but is still overdue by %v", unanswered())
	}
}
