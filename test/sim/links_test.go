package main

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// linkStatesHeader starts the table of outcomes. A is the master when the links fail, B is the other
// host, and W is the arbitrator.
const linkStatesHeader = `| A and B | A and W | B and W | master | writable | changes of master |
| --- | --- | --- | --- | --- | --- |
`

func (s linkState) describe(from, to string) string {
	return [...]string{"up", "only " + to + " → " + from, "only " + from + " → " + to, "down"}[s]
}

// TestLinkStates checks all states of the three links, and the table of their outcomes.
func TestLinkStates(t *testing.T) {
	table := []byte(linkStatesHeader)
	for n := range numLinkStates {
		s, writable := nthLinkStates(n), "no"
		run := func(cl *cluster) {
			if mode := cl.checkLinkStates(s); mode != "" {
				writable = "yes, " + mode
			}
		}
		if r := runSeed(scenario{"link-states", run}, uint64(n+1), nil); r.violation != nil {
			t.Errorf("%+v: %s", s, r.violation.text)
		}
		master, changes := s.master()
		table = fmt.Appendf(table, "| %s | %s | %s | %s | %s | %d |\n",
			s.ab.describe("A", "B"), s.aw.describe("A", "W"), s.bw.describe("B", "W"), master, writable, changes)
	}
	golden.Check(t, "link-states.golden", table)
}
