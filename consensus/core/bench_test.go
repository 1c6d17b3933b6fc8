package core

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// BenchmarkPair measures the cost per proposal for both machines of a healthy pair, without disk,
// network or state machine. It keeps 1,024 proposals of 16 bytes in flight.
func BenchmarkPair(b *testing.B) {
	s := newCluster(nil) // no check runs, so it needs no *testing.T
	s.form(2, []string{"a", "b"})
	s.run(6e9)
	leader := s.hosts["a"]
	if !leader.m.groups[2].ready() {
		leader = s.hosts["b"]
	}
	const flight = 1024
	tickets, data := make([]uint64, flight), make([][]byte, flight)
	for i := range data {
		tickets[i], data[i] = uint64(i), make([]byte, 16)
	}
	b.ReportAllocs()
	for n := 0; n < b.N; n += flight {
		leader.inbox = append(leader.inbox, Propose{Group: 2, Tickets: tickets, Data: data})
		s.settle()
		for _, a := range s.hosts { // checkpoint, so that the log is compacted
			a.applied = nil
			g := a.m.groups[2]
			g.retention.allowed = g.applied
			a.inbox = append(a.inbox, Checkpointed{Group: id.Group(2), Index: g.applied})
		}
	}
}
