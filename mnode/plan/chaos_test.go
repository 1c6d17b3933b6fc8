package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// chaos applies operator commands and faults to a cluster in random order.
type chaos struct {
	*testCluster
	rng     *rand.Rand
	history []string
	uuids   byte // number of UUIDs allocated
	names   int
	dead    map[id.Host]bool // dropped hosts that never come back
}

func (c *chaos) record(format string, args ...any) {
	c.history = append(c.history, fmt.Sprintf(format, args...))
}

func (c *chaos) uuid() id.UUID {
	c.uuids++
	return id.UUID{c.uuids, 0xcc}
}

// member returns a random dnode and its host.
func (c *chaos) member() (meta.Dnode, *testHost) {
	live := c.v.CurrentDnodes()
	d := live[c.rng.IntN(len(live))]
	return d, c.hosts[d.ID]
}

// step performs one random operation.
func (c *chaos) step() {
	switch c.rng.IntN(18) {
	case 0:
		if len(c.v.CurrentDnodes()) < 5 {
			c.join()
		}
	case 1:
		if d, _ := c.member(); d.UUID != c.rafts[id.Mnode].leader {
			dead := c.healthy() && !c.hasOnlyReplica(d.ID)
			r := c.commit(command.DropDnode{Dnode: d.ID})
			c.record("drop dnode %d (dead: %v): %v", d.ID, dead, r.Error())
			if r.Err == nil && dead {
				c.dead[d.ID] = true
				c.hosts[d.ID].up = false
				c.wait()
			}
		}
	case 2, 3:
		o := meta.DefaultOptions()
		o.Replica, o.Vgroups = 1+c.rng.IntN(4), 1+c.rng.IntN(2)
		c.names++
		r := c.create(fmt.Sprint("d", c.names), o, c.v.EligibleHosts())
		c.record("create database d%d replica %d: %v", c.names, o.Replica, r.Error())
	case 4:
		if n := len(c.v.Databases); n > 0 {
			db := c.v.Databases[c.rng.IntN(n)]
			c.record("drop database %s: %v", db.Name, c.commit(command.DropDatabase{Name: db.Name}).Error())
		}
	case 5, 6:
		if n := len(c.v.Databases); n > 0 {
			db, replica := c.v.Databases[c.rng.IntN(n)], 1+c.rng.IntN(4)
			c.record("alter database %s replica %d: %v", db.Name, replica, c.commit(command.AlterReplica{Name: db.Name, Replica: replica}).Error())
		}
	case 7, 8:
		if _, h := c.member(); h != nil {
			h.up = c.rng.IntN(2) == 0
			c.record("host %s up: %v", h.endPoint, h.up)
			c.wait()
		}
	case 9:
		c.arb.up = c.rng.IntN(2) == 0
		c.record("arbitrator up: %v", c.arb.up)
		c.wait()
	case 10:
		c.loseDirectory()
	case 11:
		c.record("new master")
		c.newMaster()
	case 12:
		at := fmt.Sprintf("w%d:6042", c.rng.IntN(3))
		a := c.arbs[at]
		if a == nil {
			a = &testArbitrator{uuid: c.uuid(), up: true, records: map[Enrollment]bool{}}
			c.arbs[at] = a
		}
		if a.up {
			c.record("alter cluster arbitrator %s: %v", at, c.commit(command.SetArbitrator{EndPoint: at, UUID: a.uuid, Configured: "w:6042"}).Error())
		}
	case 13:
		c.rounds(1+c.rng.IntN(20), nil)
		return
	default:
		c.move()
	}
	c.rounds(c.rng.IntN(4), nil)
}

// wait advances the clock until the master considers silent hosts offline.
func (c *chaos) wait() { c.now = c.now.Add(2 * maxMissedReports * c.facts.Interval) }

func (c *chaos) join() {
	n := c.v.NextDnode
	at := fmt.Sprintf("h%d:6030", n)
	c.commit(command.CreateDnode{EndPoint: at})
	c.record("create dnode %d: %v", n, c.addHost(n, c.uuid(), at).Error())
}

// loseDirectory permanently destroys one directory. It first heals the cluster, which only has to
// survive one loss at a time.
func (c *chaos) loseDirectory() {
	c.heal()
	c.settle(nil)
	if !c.healthy() {
		return
	}
	if c.rng.IntN(3) == 0 {
		c.record("the arbitrator is wiped")
		c.arb.replaceKeyed(c.uuid())
		c.rounds(2, nil) // let the master detect the wipe
		return
	}
	d, h := c.member()
	if len(c.v.CurrentDnodes()) < 2 || h == nil || c.hasOnlyReplica(d.ID) {
		return
	}
	c.record("the directory of dnode %d is lost", d.ID)
	h.up = false
	c.wait()
	c.rounds(c.rng.IntN(5), nil)
	c.commit(command.RestoreDnode{Dnode: d.ID})
	if r := c.addHost(d.ID, c.uuid(), d.EndPoint); r.Err != nil {
		c.t.Fatal(r.Err)
	}
}

// hasOnlyReplica reports whether a dnode has the only replica of a group.
func (c *chaos) hasOnlyReplica(n id.Host) bool {
	return slices.ContainsFunc(c.v.Groups, func(g meta.Group) bool { _, on := g.MemberOnDnode(n); return on && len(g.DataMembers()) == 1 })
}

// healthy reports whether all machines are up and no work is pending.
func (c *chaos) healthy() bool {
	c.reconcile()
	actions, tasks := Next(c.now, c.v, &c.facts)
	down := slices.ContainsFunc(c.v.CurrentDnodes(), func(d meta.Dnode) bool { return !c.alive(d.UUID) })
	return len(actions) == 0 && len(tasks) == 0 && !down && c.arb.up
}

// heal restarts all machines except the dead hosts.
func (c *chaos) heal() {
	for n, h := range c.hosts {
		h.up = !c.dead[n]
	}
	for _, a := range c.arbs {
		a.up = true
	}
	c.record("all are up")
}

func newChaos(t *testing.T, seed uint64) *chaos {
	return &chaos{testCluster: newTestCluster(t, true), rng: rand.New(rand.NewPCG(seed, 2)), dead: map[id.Host]bool{}}
}

// After any sequence of commands and faults, once all hosts but the dead ones are back, every
// group must have the right members and no task may remain.
func TestRandomOperationsConverge(t *testing.T) {
	for _, seed := range sample.Of(t, 0, 200) {
		newChaos(t, seed).run(t, seed)
	}
}

func (c *chaos) run(t *testing.T, seed uint64) {
	defer func() {
		if t.Failed() {
			t.Logf("seed %d: %s\n%s", seed, strings.Join(c.history, "\n"), c)
		}
	}()
	c.join()
	for range 40 {
		c.step()
	}
	c.heal()
	c.settle(nil)
	if violation := c.violation(); violation != "" {
		t.Fatal(violation)
	}
}

// violation describes the first deviation from the expected final state, or returns "".
func (c *chaos) violation() string {
	if _, tasks := Next(c.now, c.v, &c.facts); len(tasks) > 0 {
		return fmt.Sprintf("%+v is not done", tasks[0])
	}
	for _, g := range c.v.Groups {
		_, witness := g.Witness()
		n := len(g.DataMembers())
		switch {
		case g.State != meta.Formed, slices.ContainsFunc(g.Members, func(m meta.Member) bool { return m.Joining || m.Leaving || c.v.DirectoryLost(m) }):
			return fmt.Sprintf("group %d is not done", g.ID)
		case g.ID != id.Mnode && n != c.v.DesiredReplicas(g), witness != (n%2 == 0):
			return fmt.Sprintf("group %d has %d data replicas, arbitrator %v", g.ID, n, witness)
		}
	}
	return ""
}
