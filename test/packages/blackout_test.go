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
	cuts  = flag.Int("cuts", 0, "number of power cuts in each subtest of TestBlackouts")
	sites = flag.Int("sites", 1, "number of sites that share those cuts, side by side")
)

// TestBlackouts cuts the power of the README's site while the pair is in sync, or lets a UPS stop its machines
// in turn. The machines and their network return in any order. Afterwards every acknowledged row must be
// served, and the replicas must be equal. A failure ends its site, and the other sites take the remaining cuts.
//
// With honest disks, the site must heal by itself. In the other subtest, one of the three disks lies in every
// cut. If the site does not heal by itself then, the test follows the printed advice, and counts that cut.
func TestBlackouts(t *testing.T) {
	if *cuts == 0 {
		t.Skip("make blackouts runs this test")
	}
	t.Run("honest", func(t *testing.T) { runBlackouts(t, honestPlan) })
	t.Run("lying", func(t *testing.T) { runBlackouts(t, lyingPlan) })
	t.Run("reverted", func(t *testing.T) { newSite(t).revertHost() })
}

// revertHost restores the data directory of a host from an earlier copy, as from the snapshot of a virtual machine.
// The host must replace itself under load, without a person.
func (s *site) revertHost() {
	const dir = "/var/lib/tnode"
	stopWriting := s.startWriting()
	defer stopWriting()
	s.awaitNewRow()
	s.sh(rig.B, "systemctl stop tnoded && cp -a "+dir+" /root/snapshot && systemctl start tnoded")
	s.heal()
	s.awaitNewRow()

	s.sh(rig.B, "systemctl stop tnoded && find "+dir+" -mindepth 1 -delete && cp -a /root/snapshot/. "+dir+" && systemctl start tnoded")
	s.awaitOutput(rig.B, "journalctl -u tnoded", "nothing is left to do")
	s.heal()
	s.awaitNewRow()
	stopWriting()

	if len(s.reasons) > 0 {
		s.t.Fatalf("a person was needed for %q", s.reasons)
	}
	s.checkRows()
	s.checkReplicas()
}

func runBlackouts(t *testing.T, newPlan func(seed uint64) *plan) {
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
				p := newPlan(seed)
				results.add(p, s.blackout(p))
			}
		})
	}
}

// A plan is what goes wrong in one blackout. Its times count from the return of the power.
type plan struct {
	seed   uint64
	random *rand.Rand    // for this plan, and for the blocks that the disks lose
	write  time.Duration // how long the healthy site writes before the cut
	ups    []string      // the machines that shut down in order before the cut, one after the other

	liar      string // the machine whose disk has one of the two faults below; empty if none has
	loss      powercut.Loss
	outage    time.Duration // how long reads fail
	goodReads int           // how many reads succeed after the disk is mounted, before that outage

	boot, network map[string]time.Duration
	secondCut     time.Duration // zero if the power stays on
}

// maxGoodReads is about the number of reads in the start of a host, so that an outage can begin at any of its steps.
const maxGoodReads = 120

// honestPlan returns a plan without a faulty disk. In every second one, a UPS stops two or all three machines.
func honestPlan(seed uint64) *plan {
	p := newPlan(seed)
	p.write = p.between(2*time.Second, 7*time.Second)
	if seed%2 == 1 {
		p.ups = p.shuffled(rig.AllMachines)[:2+p.random.IntN(2)]
	}
	p.planReturn(p.shuffled(rig.AllMachines)[0])
	return p
}

// lyingPlan returns a plan with a faulty disk. The kinds of faults take turns, so that a few consecutive seeds have all of them.
func lyingPlan(seed uint64) *plan {
	p := newPlan(seed)

	// Half of the losses are short. The other machines notice a long one, so a short one is more dangerous.
	p.liar = rig.AllMachines[p.random.IntN(len(rig.AllMachines))]
	forget := p.between(100*time.Millisecond, []time.Duration{3 * time.Second, powercut.MaxForget}[p.random.IntN(2)])
	switch seed % 3 {
	case 0:
		p.outage, p.goodReads = p.between(time.Second, 40*time.Second), p.random.IntN(maxGoodReads)
	case 1:
		p.loss = powercut.Loss{Forget: forget}
	case 2:
		p.loss = powercut.Loss{Forget: forget, Scatter: true}
	}
	p.write = p.loss.Forget + p.between(2*time.Second, 7*time.Second) // the pair was in sync during all that the disk loses
	p.planReturn(p.liar)

	// A UPS stops the data hosts, and the arbitrator loses its power afterwards. The last host has the only
	// copy of some rows, so its disk must be honest.
	if seed%5 == 2 {
		p.ups = p.shuffled(dataHosts)
		if p.ups[1] == p.liar {
			slices.Reverse(p.ups)
		}
	}
	return p
}

func newPlan(seed uint64) *plan {
	return &plan{seed: seed, random: rand.New(rand.NewPCG(seed, 0)), boot: map[string]time.Duration{}, network: map[string]time.Duration{}}
}

func (p *plan) between(least, most time.Duration) time.Duration {
	return (least + time.Duration(p.random.Int64N(int64(most-least)))).Round(100 * time.Millisecond)
}

func (p *plan) shuffled(names []string) []string {
	names = slices.Clone(names)
	p.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

// planReturn chooses when the machines and their network return. A second cut strikes while the machine victim starts.
func (p *plan) planReturn(victim string) {
	spread := []time.Duration{3 * time.Second, 3 * time.Second, 15 * time.Second, time.Minute}[p.random.IntN(4)]
	for _, name := range rig.AllMachines {
		p.boot[name] = p.between(0, spread)
		p.network[name] = p.boot[name]
	}

	// A managed switch forwards only after the two minutes for which a host waits for the other one.
	if p.seed%10 == 1 {
		late := spread + p.between(125*time.Second, 3*time.Minute)
		for _, name := range rig.AllMachines {
			p.network[name] = late + p.between(0, 3*time.Second)
		}
		last := rig.A // such cuts are rare, so they get the worst order: a host with an honest disk is last
		if victim == rig.A {
			last = rig.B
		}
		p.network[last] += p.between(5*time.Second, 55*time.Second)
	}
	if p.seed%4 == 0 {
		p.secondCut = p.boot[victim] + p.between(500*time.Millisecond, 6*time.Second)
	}
}

func (p *plan) String() string {
	fault := fmt.Sprintf("forgets %v", p.loss.Forget)
	if p.loss.Scatter {
		fault = fmt.Sprintf("keeps half of its last %v", p.loss.Forget)
	} else if p.outage > 0 {
		fault = fmt.Sprintf("fails reads for %v after %d good ones", p.outage, p.goodReads)
	}

	text := fmt.Sprintf("the disk of %s %s", p.liar, fault)
	if p.liar == "" {
		text = "all disks are honest"
	}
	if len(p.ups) > 0 {
		text += "; a UPS stops " + strings.Join(p.ups, ", then ")
	}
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

// disks returns the name of the subtest that has p.
func (p *plan) disks() string {
	if p.liar == "" {
		return "honest"
	}
	return "lying"
}

// blackout performs one plan on a healthy site, and leaves it healthy. It returns why a person was needed.
func (s *site) blackout(p *plan) (reasons []string) {
	s.t.Logf("cut %d: %v", p.seed, p)
	defer func() {
		if s.t.Failed() {
			s.logStatus()
			s.t.Logf("cut %d failed; repeat its plan with: %s=%[1]d make blackouts CUTS=1 DISKS=%[3]s", p.seed, seeds.Variable, p.disks())
		}
	}()
	s.reasons = nil

	stopWriting := s.startWriting()
	defer stopWriting()
	time.Sleep(p.write)
	if len(p.ups) > 0 {
		s.stopInTurn(p)
	} else if p.liar != "" {
		// Without the arbitrator, a row is acknowledged only once both hosts have it and all earlier ones.
		// That proves the premise, even if a busy machine has let one host fall behind.
		s.must(s.Cut(rig.Arbitrator))
		s.awaitNewRow()
	}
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

	failedReads := 0
	if p.liar == "" {
		s.checkUnharmed()
	} else {
		failedReads = s.disks[p.liar].FailReads(0, 0)
	}
	s.checkBootIDs()
	s.checkRows()
	s.checkReplicas()
	s.t.Logf("cut %d: healthy after %v; %d acknowledged rows are served; %d reads failed; a person was needed for %q",
		p.seed, time.Since(began).Round(time.Second), len(s.acknowledged), failedReads, s.reasons)
	return s.reasons
}

// stopInTurn shuts down the machines of a UPS. After the first one, the others acknowledge further rows.
func (s *site) stopInTurn(p *plan) {
	for i, name := range p.ups {
		s.shutDown(name)
		s.disks[name].PowerOff(p.lossOf(name), p.random)
		if i == 0 {
			s.awaitNewRow()
		}
		time.Sleep(p.between(0, 3*time.Second))
	}
}

func (p *plan) lossOf(name string) powercut.Loss {
	if name == p.liar {
		return p.loss
	}
	return powercut.Loss{}
}

// cutPower cuts the power of all machines. The disks stop first, so that nothing is written in reaction to the cut.
func (s *site) cutPower(p *plan) {
	order := p.shuffled(rig.AllMachines)
	if p.liar != "" { // no row may be acknowledged by the faulty disk alone
		s.must(s.Cut(rig.Arbitrator))
		order = slices.Insert(slices.DeleteFunc(order, func(name string) bool { return name == p.liar }), 0, p.liar)
	}
	for _, name := range order {
		s.disks[name].PowerOff(p.lossOf(name), p.random)
	}

	for _, name := range rig.AllMachines {
		s.must(s.Cut(name))
		s.switchOff(name)
	}
}

// restorePower boots the machines and connects them, each at its time. It returns after the last of these
// steps. If cutAt is not zero, it returns at that time instead.
func (s *site) restorePower(p *plan, cutAt time.Duration) {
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
	withUPS        int
	reasons        map[string]int
}

func (t *tally) add(p *plan, reasons []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.passed++
	if len(p.ups) > 0 {
		t.withUPS++
	}
	if len(reasons) > 0 {
		t.helped++
		t.reasons[strings.Join(reasons, ", and ")]++
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := fmt.Sprintf("%d of %d cuts lost no acknowledged row, and healed; %d of them had a UPS, and %d needed a person",
		t.passed, *cuts, t.withUPS, t.helped)
	for _, reason := range slices.Sorted(maps.Keys(t.reasons)) {
		text += fmt.Sprintf("\n%4d  %s", t.reasons[reason], reason)
	}
	return text
}
