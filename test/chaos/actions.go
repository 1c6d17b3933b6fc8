package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode"
)

// action is something that an operator does. It begins when all members are ready, with
// a fresh growth.layout; it remembers no vgroup, for those may change.
type action struct {
	name        string
	do          func(*growth, context.Context) error
	movesWithin time.Duration // the fault that follows waits so long for a replica to move
}

// errNotNow skips an action for which the cluster is not in the state.
var errNotNow = errors.New("not now")

// actions is a round. It has more adds than drops, so that most of the time there are
// four hosts.
var actions = []action{
	{added, (*growth).add, 5 * time.Second},
	{added, (*growth).add, 5 * time.Second},
	{dropped, (*growth).drop, 4 * time.Second},
	{"redistribute", (*growth).redistribute, 4 * time.Second},
	{"kill transaction", (*growth).killTransaction, 0},
	{added, (*growth).add, 5 * time.Second},
	{"drop dead", (*growth).dropDead, 4 * time.Second},
	{"shift heat", (*growth).shiftHeat, 15 * time.Second}, // what has just moved stays for 12 s
	{"more vgroups", (*growth).split, 0},
}

// quickActions is how many of them the first round takes, which is all that "make check"
// has time for.
const quickActions = 7

// typeIn repeats a statement at one member after the other, until it succeeds or is
// refused with one of these codes, which is errNotNow.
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

// add lets a machine in with an empty directory, once its former dnode is gone.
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
		return nil // an earlier try has done it
	}
	return err
}

// drop drops a host, and leaves it running. The mnode master would refuse.
func (g *growth) drop(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotNow
	}
	return g.dropHost(ctx, draw(g.random, without(g.members, g.layout.master)))
}

func (g *growth) dropHost(ctx context.Context, name string) error {
	say("%s is to leave", name)
	err := g.typeIn(ctx, "DROP DNODE "+g.layout.dnodes[name].id, mnode.CodeNoDnode, mnode.CodeMnodeMaster)
	if err != nil && !refusedWith(err, mnode.CodeNoDnode) { // else an earlier try has done it
		return err
	}
	g.members = without(g.members, name)
	return nil
}

// missedWithin is how long the others may take to notice a death and to elect.
const missedWithin = 8 * time.Second

// dropDead kills a host for good and drops it. So soon after another fault it may be the
// only one with the newest rows of a group, which then rightly has no master: such a host
// is started again.
func (g *growth) dropDead(ctx context.Context) error {
	if len(g.members) <= 2 {
		return errNotNow
	}
	name := draw(g.random, g.members)
	say("%s dies", name)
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
	say("%s is needed and starts again: %v", name, needed)
	g.running = append(g.running, name)
	if err := g.Start(name); err != nil {
		return err
	}
	return errNotNow
}

// shiftHeat makes two other tables hot, once the cluster has come to rest under the heat
// that it has: what moves then moves for this reason.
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

// redistribute sends one replica of a vgroup to another host, or both.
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

// killTransaction calls a move off, or a round of balancing. If there is none, it begins one.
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

// split doubles the vgroups of a database whose rows are checked, once for each of them. The
// fault that follows meets the shipping, or the switch.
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
