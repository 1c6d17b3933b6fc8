package main

import (
	"maps"
	"strings"
	"testing"
	"time"
)

// layoutWithHosts returns four ready hosts, with vgroup 2 on the given ones. The first one leads.
func layoutWithHosts(hosts string) layout {
	l := layout{mnodes: 3, dnodes: map[string]dnode{}}
	for _, name := range fourHosts {
		l.dnodes[name] = dnode{status: "ready"}
	}
	l.groups = []group{{id: 2, database: "d", hosts: strings.Split(hosts, ""), master: hosts[:1], healthy: len(hosts) == 2}}
	return l
}

func TestLayoutSettled(t *testing.T) {
	if err := layoutWithHosts("ab").checkSettled(fourHosts); err != nil {
		t.Error(err)
	}
	for name, mutate := range map[string]func(*layout){
		"a task":                    func(l *layout) { l.tasks = []row{{}} },
		"a host is offline":         func(l *layout) { l.dnodes["c"] = dnode{status: "offline"} },
		"a dropped host remains":    func(l *layout) { l.dnodes["e"] = dnode{status: "dropping"} },
		"the mnode lacks a replica": func(l *layout) { l.mnodes-- },
		"a vgroup lacks a replica":  func(l *layout) { *l = layoutWithHosts("a") },
	} {
		l := layoutWithHosts("ab")
		if mutate(&l); l.checkSettled(fourHosts) == nil {
			t.Errorf("%s: layout counts as settled", name)
		}
	}
}

func TestReplicasMatchLayout(t *testing.T) {
	for holders, want := range map[string]bool{"ac": true, "a": false, "ab": false, "abc": false, "": false} {
		held := map[string]map[uint32]replica{}
		for _, name := range holders {
			held[string(name)] = map[uint32]replica{2: {}}
		}
		if _, _, err := layoutWithHosts("ac").splitReplicas(held); (err == nil) != want {
			t.Errorf("shown on a and c, held by %q: got %v, want success: %v", holders, err, want)
		}
	}
}

func TestTally(t *testing.T) {
	seen := newTally()
	// One move is cancelled, a leader changes, one replica moves, and then both.
	for hosts := range strings.FieldsSeq("ab abc ab ba bac bc ad") {
		seen.observe(layoutWithHosts(hosts))
	}
	seen.countLogEvents(`msg="master changed" groups=2 from=70913808 cause="requested" detection=0s
msg="master changed" groups=5 from=70913808 cause=killed detection=0s
msg="vgroup move started" group=2 reason="dnode 3 is empty"
msg="vgroup move started" group=2 reason="dnode 1 takes more writes than dnode 3"`)
	if want := map[string]int{leaderMoved: 2, replicaMoved: 3, balanced: 2, balancedForLoad: 1}; !maps.Equal(seen.counts, want) {
		t.Errorf("got %v, want %v", seen.counts, want)
	}

	enough := counts{completed: minCompleted, unknownWrites: minUnknown}
	seen.counts = map[string]int{replicaMoved: 1, balanced: 1, balancedForLoad: 1, leaderMoved: 1, atMaster: 1, atSource: 1, atTarget: 1}
	for _, a := range actions {
		seen.counts[a.name] = 1
	}
	if err := seen.vacuous(time.Hour, enough); err != nil {
		t.Error(err)
	}
	for what := range seen.counts {
		if seen.counts[what] = 0; seen.vacuous(time.Hour, enough) == nil {
			t.Errorf("an hour without %q passes", what)
		}
		seen.counts[what] = 1
	}
}
