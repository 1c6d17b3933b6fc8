package main

import (
	"context"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

const database = "d"

// cluster is a simulated cluster with one database. It implements replication.Host.
type cluster struct {
	w           *world
	name        string
	id, origin  id.Cluster
	keep, skew  time.Duration
	groups      []*group
	pipes       []*pipe // outgoing pipes
	mnode       definitions
	view        meta.View
	backup      *backup
	failIn      int      // counts down to the stream proposal that is lost
	needsResync bool     // its incoming pipes must resync
	joined      bool     // it has ever been the source or sink of a pipe
	had         valueSet // the values that earlier checks have found
}

// backup holds the logs of a cluster at one point in time.
type backup struct {
	taken  uint64
	groups []group
}

func (w *world) addCluster(name string, vgroups, keepDays int, skew time.Duration, inHub bool) {
	c := &cluster{w: w, name: name, id: id.Cluster(w.nextSerial()), keep: time.Duration(keepDays) * 24 * time.Hour, skew: skew, had: valueSet{}}
	if inHub {
		w.hub.databases = append(w.hub.databases, c)
		c.id = w.hub.databases[0].id
	}
	c.origin, c.mnode.c, c.groups = c.id, c, c.newGroups(vgroups)
	w.clusters = append(w.clusters, c)
}

func (c *cluster) newGroups(n int) (list []*group) {
	for range n {
		list = append(list, c.newGroup(id.Group(c.w.nextSerial()), nil))
	}
	return list
}

func (c *cluster) closeGroups() {
	for _, g := range c.groups {
		g.endStreams()
		g.master.close()
		g.second.close()
	}
	c.groups = nil
}

func (c *cluster) String() string              { return c.name }
func (c *cluster) groupOf(table string) *group { return c.groups[meta.Shard(table, len(c.groups))] }
func (c *cluster) Origin() id.Cluster          { return c.origin }
func (c *cluster) Now() time.Time              { return epoch.Add(c.w.now + c.skew) }

func (c *cluster) Grace() meta.Grace {
	return meta.Grace{Dropped: int64(c.w.nextSerial()), Until: math.MaxInt64}
}

func (c *cluster) View() *meta.View {
	v := &c.view // reused, because no caller keeps it beyond a step
	v.Cluster.ID, v.Pipes, v.Definitions = c.id, v.Pipes[:0], v.Definitions[:0]
	v.Level = level.Newest
	v.Databases = append(v.Databases[:0], meta.Database{Name: database})
	for _, g := range c.groups {
		v.Databases[0].Groups = append(v.Databases[0].Groups, g.id)
	}
	for _, p := range c.pipes {
		v.Pipes = append(v.Pipes, p.Pipe)
	}
	for _, d := range c.mnode.queue {
		v.Definitions = append(v.Definitions, meta.Definition{Database: database, Date: meta.Date(d.Date)})
	}
	return v
}

func (c *cluster) Vnode(n id.Group) (*vnode.Vnode, bool) {
	for _, g := range c.groups {
		if g.id == n {
			return g.proposer(), true
		}
	}
	return nil, false
}

func (c *cluster) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	return replication.Receiver{Host: c}.Serve(ctx, g, method, body)
}

func (c *cluster) Define(_ context.Context, d command.Define) error {
	c.w.interrupt()
	defer c.w.interrupt()
	return c.mnode.define(d.Table, func(g *group, o order) error {
		return g.change(o, op.MergeStable{Definition: d.Merge, Grace: catalog.Grace(d.Grace), Numbered: o.Numbered})
	})
}

func (c *cluster) backUp() {
	c.mnode.finish()
	c.notifyGroups()
	c.backup = &backup{taken: c.w.nextSerial()}
	for _, g := range c.groups {
		c.backup.groups = append(c.backup.groups, *g)
	}
}

// rollBack discards everything after the backup. It models restored directories or, with
// recovered, tnode recover on a host that had no later entries.
func (c *cluster) rollBack(recovered bool) {
	if c.backup == nil {
		return
	}
	if recovered {
		c.origin = id.Cluster(c.w.nextSerial())
	} else {
		for _, g := range c.groups { // otherwise P1 does not hold: see the limits in docs/internals/pipes.md
			c.w.now += max(0, g.master.AppliedHLCTime().Time().Sub(c.Now())+time.Second)
		}
	}
	c.closeGroups()
	c.mnode.queue = nil
	for _, was := range c.backup.groups {
		g := c.newGroup(was.id, was.log)
		g.compacted, g.cut, c.groups = was.compacted, was.cut, append(c.groups, g)
	}
	c.w.model.lose(c, c.backup.taken)
}

// split doubles the number of vgroups in one pass, unless there are more than two.
func (c *cluster) split() {
	n := len(c.groups)
	if n > 2 {
		return
	}
	c.mnode.finish()
	c.w.interleaved, c.failIn = nil, 0 // successors are filled concurrently
	next := c.newGroups(2 * n)
	for i, g := range c.groups {
		round := c.w.nextSerial()
		check(g.master.Seal(ctx, round))
		shipper := shipper.New(g.master, shipper.Route{
			Successors: 2, Throttle: noThrottle,
			SuccessorOf: func(table string) int { return meta.Shard(table, 2*n) / n },
			Send: func(ctx context.Context, to int, request []byte) ([]byte, error) {
				return shipper.Adopt(ctx, next[i+to*n].master, request)
			},
		})
		must(shipper.Pass(ctx, round))
		shipper.Close()
	}
	c.closeGroups()
	c.groups = next
}

func noThrottle(context.Context, int) error { return nil }
