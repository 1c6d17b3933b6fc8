package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// growScenario runs a cluster of two to four data hosts. An operator acts, and as soon as a replica
// moves, a fault hits a host that takes part in the move. The next action does not wait for the
// previous one to finish.
type growScenario struct {
	*cluster
	hotWriter *hotWriter
	members   []string // hosts that were added and not dropped
	running   []string // members, and dropped hosts that still run and get client requests
	layout    layout   // last observed
	tally     *tally
}

var fourHosts = []string{rig.A, rig.B, rig.C, rig.D}

// initialVgroups is the number of vgroups that each database starts with.
const initialVgroups = 3

func growSetup() setup {
	return setup{
		hosts: fourHosts, vgroups: initialVgroups, newScenario: newGrowScenario,
		config: []string{"balanceInterval 1"},
		// The load is light enough to run for hours alongside other work.
		delays: clientDelays{row: 500 * time.Millisecond, register: 500 * time.Millisecond, database: 10 * time.Second},
	}
}

func newGrowScenario(cl *cluster) scenario {
	return &growScenario{
		cluster: cl, hotWriter: &hotWriter{load: cl.load}, tally: newTally(),
		members: []string{rig.A, rig.B}, running: []string{rig.A, rig.B},
	}
}

func (g *growScenario) serving() []string { return g.members }

func without(names []string, these ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(these, n) })
}

// logf prints a line with the current time, so that it can be matched with the hosts' logs.
func logf(format string, args ...any) {
	fmt.Printf("  %s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// injectFaults runs every action once, in random order. The first round runs only the quick ones,
// in the order of the table.
func (g *growScenario) injectFaults(ctx context.Context, n int) (string, error) {
	if err := g.hotWriter.recreateTables(ctx, g.Rig, g.members[0]); err != nil {
		return "", err
	}
	heating, stop := context.WithCancel(ctx)
	var heater sync.WaitGroup
	heater.Go(func() { g.hotWriter.run(heating) })
	defer heater.Wait()
	defer stop()
	list := slices.Clone(actions)
	if n == 0 {
		list = list[:quickActions]
	} else {
		g.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	}
	for _, a := range list {
		if err := g.step(ctx, a); err != nil {
			return a.name, fmt.Errorf("%s: %w\nlast layout: %+v", a.name, err, g.layout)
		}
	}
	used, err := g.DiskUsed(g.members[0])
	return fmt.Sprintf("hosts %v, %d MB on the oldest", g.members, used/1e6), err
}

// step runs one action and one fault.
func (g *growScenario) step(ctx context.Context, a action) error {
	if err := g.awaitLayout(ctx, recoveryTimeout, func(l layout) error { return l.checkReady(g.members) }); err != nil {
		return errors.Join(g.checkAlive(), err)
	}
	switch err := a.do(g, ctx); {
	case errors.Is(err, errNotReady):
		return nil
	case err != nil:
		return err
	}
	g.tally.counts[a.name]++
	victim, role := g.pickVictim(ctx, a.moveTimeout)
	others := without(g.running, victim)
	faults := append(hostFaults(victim, pick(g.random, others), others), isolatedHost(victim, others...))
	f, err := g.nextFault(faults)
	if err = errors.Join(err, g.checkAlive(), ctx.Err()); err != nil {
		return err
	}
	if a.name == splitAction && g.tally.counts[splitAction] == 1 { // marked reads must meet the split of the writers' database
		f = isolatedHost(victim, others...)
	}
	if f.kind == "arbitrator" {
		role = atAnyMachine
	}
	logf("%s (%s)", f, role)
	g.tally.counts[role]++
	return g.injectAndHeal(ctx, f)
}

// pickVictim waits for a replica to move, and returns a host and its role in the move.
func (g *growScenario) pickVictim(ctx context.Context, timeout time.Duration) (victim, role string) {
	var moving []group
	err := g.awaitLayout(ctx, timeout, func(l layout) error {
		if moving = l.where(group.moving); len(moving) == 0 {
			return errNotReady
		}
		return nil
	})
	if err == nil {
		m := pick(g.random, moving)
		last := len(m.hosts) - 1
		role = pick(g.random, []string{atMaster, atSource, atTarget})
		// One of the old replicas sends the snapshot, and one of them is removed.
		victim = map[string]string{atMaster: g.layout.master, atSource: pick(g.random, m.hosts[:last]), atTarget: m.hosts[last]}[role]
	}
	if !slices.Contains(g.running, victim) {
		return pick(g.random, g.running), atAnyMachine
	}
	return victim, role
}

// checkAlive detects a process that exited unexpectedly, which the next kill would hide.
func (g *growScenario) checkAlive() error {
	for _, name := range append([]string{rig.Arbitrator}, g.running...) {
		if !g.Running(name) {
			return fmt.Errorf("%s exited unexpectedly: see %s", name, g.Log(name))
		}
	}
	return nil
}

// pollInterval keeps the operator's queries from dominating the load.
const pollInterval = 100 * time.Millisecond

// awaitLayout polls the layout until cond returns nil. It trusts only the mnode master, because
// other hosts may return stale metadata.
func (g *growScenario) awaitLayout(ctx context.Context, timeout time.Duration, cond func(layout) error) error {
	host, attempt := g.layout.master, 0
	return await(ctx, timeout, func() error {
		if !slices.Contains(g.running, host) {
			attempt++
			host = g.running[attempt%len(g.running)]
		}
		l, err := g.layoutAt(ctx, host)
		if err != nil || l.master != host {
			host = l.master
			return errors.Join(errors.New("no mnode master answers"), err)
		}
		g.layout = l
		g.tally.observe(l)
		if err = cond(l); err != nil {
			sleep(ctx, pollInterval)
		}
		return err
	})
}

// rebalanceTimeout is how long a healed cluster may keep moving replicas, one at a time.
const rebalanceTimeout = 2 * time.Minute

// check waits until no task is running and every vgroup has exactly its replicas, with exactly
// the acknowledged rows.
func (g *growScenario) check(ctx context.Context) error {
	err := g.awaitLayout(ctx, rebalanceTimeout, func(l layout) (err error) {
		if err := l.checkSettled(g.members); err != nil {
			return err
		}
		held := map[string]map[uint32]replica{}
		for _, name := range g.members {
			if held[name], err = g.replicas(ctx, name); err != nil {
				return err
			}
		}
		a, b, err := l.splitReplicas(held)
		if err != nil {
			return err
		}
		return g.checkReplicas(a, b)
	})
	if err != nil {
		err = fmt.Errorf("%w\nlast layout: %+v", err, g.layout)
	}
	return errors.Join(g.checkAlive(), err, g.readLogs())
}

func (g *growScenario) readLogs() error {
	var all strings.Builder
	for _, name := range fourHosts {
		log, err := os.ReadFile(g.Log(name))
		if err != nil {
			return err
		}
		all.Write(log)
	}
	g.tally.countLogEvents(all.String())
	return nil
}

func (g *growScenario) vacuous() error { return g.tally.vacuous(*length, g.registers.counts()) }

func (g *growScenario) summary() {
	fmt.Print(g.tally)
	g.cluster.summary()
}
