package main

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

const linkStatesIntro = `# Link failures

Two data hosts and an arbitrator have three links. Each works in both directions, in one, or not at all, which makes 64 states.
A is the master when the links fail, B is the other host, and W is the arbitrator.

- The cluster is writable if any one link works in both directions.
- The master changes at most once, and only if A has no such link. It does not change back when the links are repaired.
- Two hosts never acknowledge writes of one group at the same time.

The table assumes that the hosts are in sync, that the links fail together, and that the round trip to the arbitrator is under 50 ms.
Otherwise the arbitrator may know of writes that B lacks. B then [cannot take over](../internals/quorum.md#an-election-after-the-master-dies).

This command simulates every state with three groups under load, and generates this page:

    go test ./test/sim -run TestLinkStates -golden

| A and B | A and W | B and W | master | writable | changes of master |
| --- | --- | --- | --- | --- | --- |
`

func (s linkState) describe(from, to string) string {
	return [...]string{"up", "only " + to + " → " + from, "only " + from + " → " + to, "down"}[s]
}

// TestLinkStates checks all states of the three links, and the page that lists them.
func TestLinkStates(t *testing.T) {
	page := []byte(linkStatesIntro)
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
		page = fmt.Appendf(page, "| %s | %s | %s | %s | %s | %d |\n",
			s.ab.describe("A", "B"), s.aw.describe("A", "W"), s.bw.describe("B", "W"), master, writable, changes)
	}
	golden.Check(t, "../../../docs/reference/link-failures.md", page)
}
