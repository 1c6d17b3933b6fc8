package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tally counts the operator's actions and their observed effects. It misses a change that is undone
// between two polls.
type tally struct {
	counts    map[string]int
	placement map[uint32][]string // hosts of each vgroup when it last had two replicas
}

// Keys of tally.counts, in addition to the names of the other actions.
const (
	added           = "add"
	dropped         = "drop"
	replicaMoved    = "replica move"
	balanced        = "replica move begun by the balancer"
	balancedForLoad = "replica move begun by the balancer for write load"
	leaderMoved     = "leader move"
	atMaster        = "fault at the mnode master during a move"
	atSource        = "fault at a source of a move"
	atTarget        = "fault at the target of a move"
	atAnyMachine    = "fault at any machine"
)

func newTally() *tally {
	return &tally{counts: map[string]int{}, placement: map[uint32][]string{}}
}

// observe counts the replicas that have moved since the previous call.
func (t *tally) observe(l layout) {
	for _, g := range l.where(func(g group) bool { return len(g.hosts) == 2 }) {
		t.counts[replicaMoved] += len(without(t.placement[g.id], g.hosts...))
		t.placement[g.id] = g.hosts
	}
}

var (
	movedForLoad = regexp.MustCompile(`msg="vgroup move started" .*takes more writes`)
	handedOver   = regexp.MustCompile(`msg="master changed" groups=(\d+) .*cause="requested"`)
)

// countLogEvents counts the events that only the logs show: to a client, a leader move looks like a
// failover. logs must hold the complete logs of all hosts.
func (t *tally) countLogEvents(logs string) {
	t.counts[balanced], t.counts[leaderMoved] = strings.Count(logs, `msg="vgroup move started"`), 0
	t.counts[balancedForLoad] = len(movedForLoad.FindAllString(logs, -1))
	for _, m := range handedOver.FindAllStringSubmatch(logs, -1) {
		groups, _ := strconv.Atoi(m[1]) // the pattern matches only digits
		t.counts[leaderMoved] += groups
	}
}

// longRun is the minimum length of a run that must observe every kind of event.
const longRun = 30 * time.Minute

// vacuous returns an error that names an event that a run of this length should have observed.
func (t *tally) vacuous(length time.Duration, c counts) error {
	wanted := []string{added, dropped, replicaMoved}
	if length >= longRun {
		if c.completed < minCompleted || c.unknownWrites < minUnknown {
			return fmt.Errorf("vacuous: wanted at least %d completed operations, %d writes of unknown outcome", minCompleted, minUnknown)
		}
		wanted = append(wanted, balanced, balancedForLoad, leaderMoved, atMaster, atSource, atTarget)
		for _, a := range actions {
			wanted = append(wanted, a.name)
		}
	}
	for _, what := range wanted {
		if t.counts[what] == 0 {
			return fmt.Errorf("vacuous: saw no %s", what)
		}
	}
	return nil
}

func (t *tally) String() string {
	var b strings.Builder
	for _, what := range slices.Sorted(maps.Keys(t.counts)) {
		fmt.Fprintf(&b, "%6d x %s\n", t.counts[what], what)
	}
	return b.String()
}
