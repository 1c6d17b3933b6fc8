package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// action is something that an operator does. It starts when all members are ready, with a fresh
// growScenario.layout. It keeps no vgroup between calls, because the vgroups may change.
type action struct {
	name        string
	do          func(*growScenario, context.Context) error
	moveTimeout time.Duration // how long the next fault waits for a replica to start moving
}

// errNotReady skips an action that does not apply in the cluster's current state.
var errNotReady = errors.New("not ready")

// actions lists the actions of one round. It has more adds than drops, so that there are four
// hosts most of the time.
var actions = []action{
	{added, (*growScenario).add, 5 * time.Second},
	{added, (*growScenario).add, 5 * time.Second},
	{dropped, (*growScenario).drop, 4 * time.Second},
	{"redistribute", (*growScenario).redistribute, 4 * time.Second},
	{"kill transaction", (*growScenario).killTransaction, 0},
	{added, (*growScenario).add, 5 * time.Second},
	{"drop dead", (*growScenario).dropDead, 4 * time.Second},
	{"shift heat", (*growScenario).shiftHotTables, 15 * time.Second}, // a replica that has just moved stays for 12 s
	{splitAction, (*growScenario).split, 0},
}

const splitAction = "more vgroups"

// quickActions is the number of actions in the first round. "make check" has time for no more.
const quickActions = 7

// execWithRetry sends a statement to each member in turn until it succeeds or is refused with one
// of the given codes. In that case the error wraps errNotReady and the refusal.
func (g *growScenario) execWithRetry(ctx context.Context, statement string, codes ...int) error {
	var execErr error
	attempt := g.random.IntN(len(g.members))
	err := await(ctx, recoveryTimeout, func() error {
		attempt++
		_, execErr = query(ctx, g.load.longTimeoutClient(), g.EndPoint(g.members[attempt%len(g.members)]), statement)
		if refusedWith(execErr, codes...) {
			return nil
		}
		return execErr
	})
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", statement, err)
	case execErr != nil:
		logf("%s: %v", statement, execErr)
		return errors.Join(errNotReady, execErr)
	}
	logf("%s", statement)
	return nil
}

// add adds a machine with an empty data directory, once its former dnode has been removed.
func (g *growScenario) add(ctx context.Context) error {
	spare := without(fourHosts, g.members...)
	if len(spare) == 0 {
		return errNotReady
	}
	name := pick(g.random, spare)
	err := g.awaitLayout(ctx, rebalanceTimeout, func(l layout) error {
		if _, exists := l.dnodes[name]; exists {
			return fmt.Errorf("%s is still being dropped: %v", name, l.tasks)
		}
		return nil
	})
	if err = errors.Join(err, g.checkAlive()); err != nil {
		return err
	}
	logf("%s starts with an empty directory", name)
	if err := errors.Join(g.Kill(name), g.Wipe(name), g.Configure(name, g.members[0], g.members[1]), g.Start(name)); err != nil {
		return err
	}

	attempt := g.random.IntN(len(g.members))
	err = await(ctx, recoveryTimeout, func() error {
		attempt++
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // that member may be down
		defer cancel()
		return g.Admit(ctx, g.members[attempt%len(g.members)], name)
	})
	g.members, g.running = append(g.members, name), append(without(g.running, name), name)
	if err == nil {
		logf("%s is admitted", name)
	}
	return err
}

// drop drops a host and leaves it running. It never picks the mnode master, which would refuse.
func (g *growScenario) drop(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotReady
	}
	return g.dropHost(ctx, pick(g.random, without(g.members, g.layout.master)))
}

func (g *growScenario) dropHost(ctx context.Context, name string) error {
	logf("dropping %s", name)
	err := g.execWithRetry(ctx, "DROP DNODE "+g.layout.dnodes[name].id, errcode.NoDnode, errcode.MnodeMaster)
	if err != nil && !refusedWith(err, errcode.NoDnode) { // errcode.NoDnode: an earlier attempt succeeded
		return err
	}
	g.members = without(g.members, name)
	return nil
}

// failoverTimeout is how long the other hosts may take to detect a dead host and elect leaders.
const failoverTimeout = 8 * time.Second

// dropDead kills a host permanently and drops it. Shortly after another fault, that host may be
// the only one with the newest rows of a group, which then correctly has no master. Such a host
// is restarted instead.
func (g *growScenario) dropDead(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotReady
	}
	name := pick(g.random, g.members)
	logf("killing %s", name)
	if err := errors.Join(g.checkAlive(), g.Kill(name)); err != nil {
		return err
	}
	g.running = without(g.running, name)
	waitErr := g.awaitLayout(ctx, failoverTimeout, func(l layout) error {
		if l.dnodes[name].status != "offline" || slices.ContainsFunc(l.groups, func(x group) bool { return !slices.Contains(g.running, x.master) }) {
			return fmt.Errorf("%+v", l.groups)
		}
		return nil
	})
	if waitErr == nil {
		return g.dropHost(ctx, name)
	}
	logf("restarting %s, which is still needed: %v", name, waitErr)
	g.running = append(g.running, name)
	if err := g.Start(name); err != nil {
		return err
	}
	return errNotReady
}

// shiftHotTables makes two other tables hot. It first waits for the cluster to settle under the
// current load, so that any later move is caused by the shift.
func (g *growScenario) shiftHotTables(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotReady
	}
	if err := g.awaitLayout(ctx, rebalanceTimeout, func(l layout) error { return l.checkSettled(g.members) }); err != nil {
		return err
	}
	first := g.hotWriter.first.Add(2 + g.random.Int64N(hotTableCount-3))
	logf("%s and %s are hot", hotTable(first), hotTable(first+1))
	return nil
}

// redistribute moves one or both replicas of a vgroup to other hosts.
func (g *growScenario) redistribute(ctx context.Context) error {
	stationary := g.layout.where(func(x group) bool { return !x.moving() })
	if len(g.members) <= 2 || len(stationary) == 0 {
		return errNotReady
	}
	x := pick(g.random, stationary)
	first := pick(g.random, without(g.members, x.hosts...))
	second := pick(g.random, without(g.members, first))
	statement := fmt.Sprintf("REDISTRIBUTE VGROUP %d DNODE %s DNODE %s", x.id, g.layout.dnodes[first].id, g.layout.dnodes[second].id)
	return g.execWithRetry(ctx, statement, errcode.Conflict, errcode.NoVgroup)
}

// killTransaction cancels a move or a balancing round. If none is running, it starts a move first.
func (g *growScenario) killTransaction(ctx context.Context) error {
	var tasks []row
	find := func(l layout) error {
		tasks = slices.DeleteFunc(slices.Clone(l.tasks), func(t row) bool { return t["oper"] != "move vgroup" && t["oper"] != "balance" })
		if len(tasks) == 0 {
			return errNotReady
		}
		return nil
	}
	if find(g.layout) != nil {
		if err := g.redistribute(ctx); err != nil {
			return err
		}
		if g.awaitLayout(ctx, 2*time.Second, find) != nil {
			return errNotReady
		}
	}
	g.pause(ctx, 300*time.Millisecond)
	return g.execWithRetry(ctx, "KILL TRANSACTION "+pick(g.random, tasks)["id"], errcode.NoTransaction)
}

// split doubles the vgroups of a database whose rows are checked, at most once per database. The
// next fault hits either the data transfer or the switch to the new vgroups.
func (g *growScenario) split(ctx context.Context) error {
	name := "d"
	if g.tally.counts[splitAction] > 0 {
		name = registerDatabase
	}
	if len(g.layout.where(func(x group) bool { return x.database == name })) != initialVgroups {
		return errNotReady
	}
	if err := g.awaitLayout(ctx, rebalanceTimeout, func(l layout) error { return l.checkSettled(g.members) }); err != nil {
		return err
	}
	defer g.pause(ctx, 3*time.Second)
	return g.execWithRetry(ctx, fmt.Sprintf("ALTER DATABASE %s VGROUPS %d", name, 2*initialVgroups), errcode.Conflict, errcode.Options)
}
