package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode"
)

// action is something that an operator does. It starts when all members are ready, with a fresh
// growScenario.layout. It keeps no vgroup between calls, because the vgroups may change.
type action struct {
	name        string
	do          func(*growth, context.Context) error
	movesWithin time.Duration // how long the next fault waits for a replica to start moving
}

// errNotReady skips an action that does not apply in the cluster's current state.
var errNotNow = errors.New("not ready")

// actions lists the actions of one round. It has more adds than drops, so that there are four
// hosts most of the time.
var actions = []action{
	{added, (*growth).add, 5 * time.Second},
	{added, (*growth).add, 5 * time.Second},
	{dropped, (*growth).drop, 4 * time.Second},
	{"redistribute", (*growth).redistribute, 4 * time.Second},
	{"kill transaction", (*growth).killTransaction, 0},
	{added, (*growth).add, 5 * time.Second},
	{"drop dead", (*growth).dropDead, 4 * time.Second},
	{"shift heat", (*growth).shiftHeat, 15 * time.Second}, // a replica that has just moved stays for 12 s
	{"more vgroups", (*growth).split, 0},
}

// quickActions is the number of actions in the first round. "make check" has time for no more.
const quickActions = 7

// execWithRetry sends a statement to each member in turn until it succeeds or is refused with one
// of the given codes. In that case the error wraps errNotReady and the refusal.
func (g *growth) typeIn(ctx context.Context, statement string, codes ...int) error {
	var answer error
	turn := g.random.IntN(len(g.members))
	err := await(ctx, healWithin, func() error {
		turn++
		_, answer = query(ctx, g.load.patient(), g.EndPoint(g.members[turn%len(g.members)]), statement)
		if refusedWith(answer, codes...) {
			return nil
		}
		return answer
	})
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", statement, err)
	case answer != nil:
		say("%s: %v", statement, answer)
		return errors.Join(errNotNow, answer)
	}
	say("%s", statement)
	return nil
}

// add adds a machine with an empty data directory, once its former dnode has been removed.
func (g *growth) add(ctx context.Context) error {
	spare := without(fourHosts, g.members...)
	if len(spare) == 0 {
		return errNotNow
	}
	name := draw(g.random, spare)
	err := g.until(ctx, restWithin, func(l layout) error {
		if _, there := l.dnodes[name]; there {
			return fmt.Errorf("%s is still being dropped: %v", name, l.tasks)
		}
		return nil
	})
	if err = errors.Join(err, g.alive()); err != nil {
		return err
	}
	say("%s starts with an empty directory", name)
	if err := errors.Join(g.Kill(name), g.Wipe(name), g.Configure(name, g.members[0], g.members[1]), g.Start(name)); err != nil {
		return err
	}
	err = g.typeIn(ctx, fmt.Sprintf("CREATE DNODE '%s'", g.PeerEndPoint(name)), mnode.CodeDnodeExists)
	g.members, g.running = append(g.members, name), append(without(g.running, name), name)
	if refusedWith(err, mnode.CodeDnodeExists) {
		return nil // an earlier attempt succeeded
	}
	return err
}

// drop drops a host and leaves it running. It never picks the mnode master, which would refuse.
func (g *growth) drop(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotNow
	}
	return g.dropHost(ctx, draw(g.random, without(g.members, g.layout.master)))
}

func (g *growth) dropHost(ctx context.Context, name string) error {
	say("dropping %s", name)
	err := g.typeIn(ctx, "DROP DNODE "+g.layout.dnodes[name].id, mnode.CodeNoDnode, mnode.CodeMnodeMaster)
	if err != nil && !refusedWith(err, mnode.CodeNoDnode) { // CodeNoDnode: an earlier attempt succeeded
		return err
	}
	g.members = without(g.members, name)
	return nil
}

// failoverTimeout is how long the other hosts may take to detect a dead host and elect leaders.
const missedWithin = 8 * time.Second

// dropDead kills a host permanently and drops it. Shortly after another fault, that host may be
// the only one with the newest rows of a group, which then correctly has no master. Such a host
// is restarted instead.
func (g *growth) dropDead(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotNow
	}
	name := draw(g.random, g.members)
	say("killing %s", name)
	if err := errors.Join(g.alive(), g.Kill(name)); err != nil {
		return err
	}
	g.running = without(g.running, name)
	needed := g.until(ctx, missedWithin, func(l layout) error {
		if l.dnodes[name].status != "offline" || slices.ContainsFunc(l.groups, func(x group) bool { return !slices.Contains(g.running, x.master) }) {
			return fmt.Errorf("%+v", l.groups)
		}
		return nil
	})
	if needed == nil {
		return g.dropHost(ctx, name)
	}
	say("restarting %s, which is still needed: %v", name, needed)
	g.running = append(g.running, name)
	if err := g.Start(name); err != nil {
		return err
	}
	return errNotNow
}

// shiftHotTables makes two other tables hot. It first waits for the cluster to settle under the
// current load, so that any later move is caused by the shift.
func (g *growth) shiftHeat(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotNow
	}
	if err := g.until(ctx, restWithin, func(l layout) error { return l.atRest(g.members) }); err != nil {
		return err
	}
	first := g.heat.first.Add(2 + g.random.Int64N(heatTables-3))
	say("%s and %s are hot", heatTable(first), heatTable(first+1))
	return nil
}

// redistribute moves one or both replicas of a vgroup to other hosts.
func (g *growth) redistribute(ctx context.Context) error {
	still := g.layout.where(func(x group) bool { return !x.moving() })
	if len(g.members) <= 2 || len(still) == 0 {
		return errNotNow
	}
	x := draw(g.random, still)
	first := draw(g.random, without(g.members, x.hosts...))
	second := draw(g.random, without(g.members, first))
	statement := fmt.Sprintf("REDISTRIBUTE VGROUP %d DNODE %s DNODE %s", x.id, g.layout.dnodes[first].id, g.layout.dnodes[second].id)
	return g.typeIn(ctx, statement, mnode.CodeConflict, mnode.CodeNoVgroup)
}

// killTransaction cancels a move or a balancing round. If none is running, it starts a move first.
func (g *growth) killTransaction(ctx context.Context) error {
	var tasks []row
	find := func(l layout) error {
		tasks = slices.DeleteFunc(slices.Clone(l.tasks), func(t row) bool { return t["oper"] != "move vgroup" && t["oper"] != "balance" })
		if len(tasks) == 0 {
			return errNotNow
		}
		return nil
	}
	if find(g.layout) != nil {
		if err := g.redistribute(ctx); err != nil {
			return err
		}
		if g.until(ctx, 2*time.Second, find) != nil {
			return errNotNow
		}
	}
	g.pause(ctx, 300*time.Millisecond)
	return g.typeIn(ctx, "KILL TRANSACTION "+draw(g.random, tasks)["id"], mnode.CodeNoTransaction)
}

// split doubles the vgroups of a database whose rows are checked, at most once per database. The
// next fault hits either the data transfer or the switch to the new vgroups.
func (g *growth) split(ctx context.Context) error {
	name := draw(g.random, []string{"d", registerDatabase})
	if len(g.layout.where(func(x group) bool { return x.database == name })) != firstVgroups {
		return errNotNow
	}
	if err := g.until(ctx, restWithin, func(l layout) error { return l.atRest(g.members) }); err != nil {
		return err
	}
	defer g.pause(ctx, 3*time.Second)
	return g.typeIn(ctx, fmt.Sprintf("ALTER DATABASE %s VGROUPS %d", name, 2*firstVgroups), mnode.CodeConflict, mnode.CodeOptions)
}
