package packages

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file plans the blackouts and counts their results. site_test.go has the machines and the
// checks, and operator_test.go the person who follows the printed advice.

var (
	cuts  = flag.Int("cuts", 0, "number of power cuts in TestBlackouts")
	sites = flag.Int("sites", 1, "number of sites that share those cuts, side by side")
)

// TestBlackouts cuts the power of the README's site while the pair is in sync. One of the three disks
// lies, and the machines and their network return in any order. Afterwards every acknowledged row must be
// served, and the replicas must be equal. If the site does not heal by itself, the test follows the printed
// advice, and counts that cut. A failure ends its site, and the other sites take the remaining cuts.
func TestBlackouts(t *testing.T) {
	if *cuts == 0 {
		t.Skip("make blackouts runs this test")
	}
	queue := make(chan uint64, *cuts)
	for i := range uint64(*cuts) {
		queue <- seeds.Base() + i
	}
	close(queue)
	results := &tally{reasons: map[string]int{}}
	t.Cleanup(func() { t.Log(results) })

	for i := range min(*sites, *cuts) {
		t.Run(fmt.Sprint("site ", i+1), func(t *testing.T) {
			s := newSite(t)
			for seed := range queue {
				results.add(s.blackout(newPlan(seed)))
			}
		})
	}
}

// A plan is what goes wrong in one blackout. Its times count from the return of the power.
type plan struct {
	seed   uint64
	random *rand.Rand    // for the blocks that the disks lose
	write  time.Duration // how long the healthy site writes before the cut

	liar      string // the machine whose disk has one of the two faults below
	loss      powercut.Loss
	outage    time.Duration // how long reads fail
	goodReads int           // how many reads succeed after the disk is mounted, before that outage

	boot, network map[string]time.Duration
	secondCut     time.Duration // zero if the power stays on
}

// maxGoodReads is about the number of reads in the start of a host, so that an outage can begin at any of its steps.
const maxGoodReads = 120

// newPlan returns the plan for a seed. The kinds of faults take turns, so that a few consecutive seeds have all of them.
func newPlan(seed uint64) plan {
	random := rand.New(rand.NewPCG(seed, 0))
	between := func(least, most time.Duration) time.Duration {
		return (least + time.Duration(random.Int64N(int64(most-least)))).Round(100 * time.Millisecond)
	}
	p := plan{seed: seed, random: random, boot: map[string]time.Duration{}, network: map[string]time.Duration{}}

	// Half of the losses are short. The other machines notice a long one, so a short one is more dangerous.
	p.liar = rig.AllMachines[random.IntN(len(rig.AllMachines))]
	forget := between(100*time.Millisecond, []time.Duration{3 * time.Second, powercut.MaxForget}[random.IntN(2)])
	switch seed % 3 {
	case 0:
		p.outage, p.goodReads = between(time.Second, 40*time.Second), random.IntN(maxGoodReads)
	case 1:
		p.loss = powercut.Loss{Forget: forget}
	case 2:
		p.loss = powercut.Loss{Forget: forget, Scatter: true}
	}
	p.write = p.loss.Forget + between(2*time.Second, 7*time.Second) // the pair was in sync during all that the disk loses

	spread := []time.Duration{3 * time.Second, 3 * time.Second, 15 * time.Second, time.Minute}[random.IntN(4)]
	for _, name := range rig.AllMachines {
		p.boot[name] = between(0, spread)
		p.network[name] = p.boot[name]
	}

	// A managed switch forwards only after the two minutes for which a host waits for the other one.
	if seed%10 == 1 {
		late := spread + between(125*time.Second, 3*time.Minute)
		for _, name := range rig.AllMachines {
			p.network[name] = late + between(0, 3*time.Second)
		}
		last := rig.A // such cuts are rare, so they get the worst order: a host with an honest disk is last
		if p.liar == rig.A {
			last = rig.B
		}
		p.network[last] += between(5*time.Second, 55*time.Second)
	}
	if seed%4 == 0 {
		p.secondCut = p.boot[p.liar] + between(500*time.Millisecond, 6*time.Second)
	}
	return p
}

func (p plan) String() string {
	fault := fmt.Sprintf("forgets %v", p.loss.Forget)
	if p.loss.Scatter {
		fault = fmt.Sprintf("keeps half of its last %v", p.loss.Forget)
	} else if p.outage > 0 {
		fault = fmt.Sprintf("fails reads for %v after %d good ones", p.outage, p.goodReads)
	}

	text := fmt.Sprintf("the disk of %s %s", p.liar, fault)
	for _, name := range rig.AllMachines {
		text += fmt.Sprintf("; %s boots at %v", name, p.boot[name])
		if p.network[name] != p.boot[name] {
			text += fmt.Sprintf(" and has a network at %v", p.network[name])
		}
	}
	if p.secondCut > 0 {
		text += fmt.Sprintf("; second cut at %v", p.secondCut)
	}
	return text
}

// blackout performs one plan on a healthy site, and leaves it healthy. It returns why a person was needed.
func (s *site) blackout(p plan) (reasons []string) {
	s.t.Logf("cut %d: %v", p.seed, p)
	defer func() {
		if s.t.Failed() {
			s.logStatus()
			s.t.Logf("cut %d failed; repeat its plan with: %s=%[1]d make blackouts CUTS=1", p.seed, seeds.Variable)
		}
	}()
	s.reasons = nil

	// Without the arbitrator, a row is acknowledged only once both hosts have it and all earlier ones.
	// That proves the premise, even if a busy machine has let one host fall behind.
	stopWriting := s.startWriting()
	defer stopWriting()
	time.Sleep(p.write)
	s.must(s.Cut(rig.Arbitrator))
	s.awaitNewRow()
	s.cutPower(p)
	stopWriting()

	if p.secondCut > 0 {
		s.restorePower(p, p.secondCut)
		s.cutPower(p)
	}

	began := time.Now()
	stopWriting = s.startWriting()
	defer stopWriting()
	s.restorePower(p, 0)
	s.heal()
	s.awaitNewRow()
	stopWriting()

	failedReads := s.disks[p.liar].FailReads(0, 0)
	s.checkBootIDs()
	s.checkRows()
	s.checkReplicas()
	s.t.Logf("cut %d: healthy after %v; %d acknowledged rows are served; %d reads failed; a person was needed for %q",
		p.seed, time.Since(began).Round(time.Second), len(s.acknowledged), failedReads, s.reasons)
	return s.reasons
}

// cutPower cuts the power of all machines. The disks stop first, so that nothing is written in reaction to the cut.
func (s *site) cutPower(p plan) {
	s.must(s.Cut(rig.Arbitrator))
	s.disks[p.liar].PowerOff(p.loss, p.random)
	for _, name := range rig.AllMachines {
		if name != p.liar {
			s.disks[name].PowerOff(powercut.Loss{}, p.random)
		}
	}

	for _, name := range rig.AllMachines {
		s.must(s.Cut(name))
		s.switchOff(name)
	}
}

// restorePower boots the machines and connects them, each at its time. It returns after the last of these
// steps. If cutAt is not zero, it returns at that time instead.
func (s *site) restorePower(p plan, cutAt time.Duration) {
	type step struct {
		at time.Duration
		do func()
	}
	var steps []step
	for _, name := range rig.AllMachines {
		boot := func() {
			s.mountData(name)
			if name == p.liar {
				s.disks[name].FailReads(p.goodReads, p.outage)
			}
			s.switchOn(name)
		}
		steps = append(steps, step{p.network[name], func() { s.must(s.Plug(name)) }}, step{p.boot[name], boot})
	}
	if cutAt > 0 {
		steps = slices.DeleteFunc(steps, func(x step) bool { return x.at > cutAt })
		steps = append(steps, step{cutAt, func() {}})
	}
	slices.SortStableFunc(steps, func(x, y step) int { return cmp.Compare(x.at, y.at) })

	began := time.Now()
	for _, x := range steps {
		time.Sleep(x.at - time.Since(began))
		x.do()
	}
}

// A tally counts the cuts that have passed. It is safe for concurrent use.
type tally struct {
	mu             sync.Mutex
	passed, helped int
	reasons        map[string]int
}

func (t *tally) add(reasons []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.passed++
	if len(reasons) > 0 {
		t.helped++
		t.reasons[strings.Join(reasons, ", and ")]++
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := fmt.Sprintf("%d of %d cuts lost no acknowledged row, and healed; %d of them needed a person", t.passed, *cuts, t.helped)
	for _, reason := range slices.Sorted(maps.Keys(t.reasons)) {
		text += fmt.Sprintf("\n%4d  %s", t.reasons[reason], reason)
	}
	return text
}
