package core

import (
	"errors"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestProposeIsRefusedInAnotherTerm(t *testing.T) {
	s := newCluster(t)
	s.form(2, []string{"a", "b"})
	s.run(5 * time.Second)
	leader := s.hosts["a"]
	if leader.m.Status()[0].Role != RoleMaster {
		leader = s.hosts["b"]
	}

	current := leader.m.Status()[0].Term
	for term, isAccepted := range map[id.Term]bool{0: true, current - 1: current == 1, current: true, current + 1: false} {
		before := leader.m.Status()[0].Commit
		s.next++
		leader.inbox = append(leader.inbox, Propose{Group: 2, Term: term, Tickets: []uint64{s.next}, Data: [][]byte{[]byte("x")}})
		s.run(time.Second)

		_, isRefused := errors.AsType[*NotLeaderError](s.answers[s.next])
		isCommitted := leader.m.Status()[0].Commit > before
		if isRefused == isAccepted || isCommitted != isAccepted {
			t.Errorf("a proposal for term %d in term %d: error %v, committed %t", term, current, s.answers[s.next], isCommitted)
		}
	}
}
