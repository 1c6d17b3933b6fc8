package arbitrator

import (
	"context"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// All records share one budget of memory, whoever invents how many clusters. It has
// two parts: each cluster's own share, which nobody else can fill, and what is common,
// first come, first served. There are at most MaxClusters, so the whole has a bound.
//
// Only what is new is ever refused. A vote is never forgotten for want of room: records
// that were on the disk count, also above the budget.

// MaxClusters bounds the clusters that an arbitrator serves.
const MaxClusters = 1024

// What things count, in bytes: measured, with all that the program and its log keep
// beside them.
const (
	// groupBytes is for a group, with a record, the one that takes its place some day,
	// and a tombstone: a group that has a vote here always gets a new one.
	groupBytes  = 2 << 10
	groupRoom   = 3
	recordBytes = 1 << 10 // of each record above
)

// maxRecords bounds the records of one group: more is nonsense.
const maxRecords = 8

// keptDropped is how many dropped groups of a cluster are remembered at least. An
// enrolment that was under way when the group was dropped must find it.
const keptDropped = 8

// bytesOf is what a group with so many records counts, but for their runs.
func bytesOf(records int) int {
	if records == 0 {
		return 0
	}
	return groupBytes + recordBytes*max(0, records-groupRoom)
}

// takes reports whether there is room for one more record of a group.
func (m *Machine) takes(c *cluster, g id.Group) bool {
	n := len(c.groups[g])
	return n < maxRecords && (n > 0 || len(c.groups)-len(c.dropped) < m.cfg.MaxGroups) && m.fits(c, bytesOf(n+1)-bytesOf(n))
}

// charge notes that the records of c have grown.
func (m *Machine) charge(c *cluster, bytes int) {
	m.common -= max(0, c.bytes-m.cfg.Share)
	c.bytes += bytes
	m.common += max(0, c.bytes-m.cfg.Share)
}

// fits reports whether c may grow by so many bytes. What it remembers of dropped groups
// gives way first: it takes no common room.
func (m *Machine) fits(c *cluster, bytes int) bool {
	if bytes <= 0 {
		return true // also where there is more already than may be
	}
	m.trim(c, bytes)
	more := c.bytes + bytes - m.cfg.Share
	return more <= 0 || m.common+more-max(0, c.bytes-m.cfg.Share) <= m.cfg.Common
}

// trim forgets dropped groups, the oldest first, until c has so many bytes left in its
// share: their numbers are never given again. The lowest is the oldest, because groups
// are numbered in order.
func (m *Machine) trim(c *cluster, bytes int) {
	for i := 0; c.bytes+bytes > m.cfg.Share && len(c.dropped) > keptDropped && i < len(c.dropped); {
		if !m.forget(c, c.dropped[i]) {
			i++
		}
	}
}

// forget removes the tombstones of a dropped group, unless the disk has yet to take one.
func (m *Machine) forget(c *cluster, g id.Group) bool {
	for _, rep := range c.groups[g] {
		if rep.inDirty || rep.waits > 0 {
			return false
		}
	}
	for _, rep := range c.groups[g] {
		m.remove(c, rep)
	}
	return true
}

// remove takes a tombstone out of the machine and out of the store.
func (m *Machine) remove(c *cluster, rep *replica) {
	delete(c.groups[rep.Group], rep.Replica)
	left := len(c.groups[rep.Group])
	if left == 0 {
		delete(c.groups, rep.Group)
	}
	c.retired--
	m.charge(c, bytesOf(left)-bytesOf(left+1)) // a tombstone has no runs
	c.noteDropped(rep.Group)
	m.removed = append(m.removed, rep.Key)
	m.write = true
}

// noteDropped keeps c.dropped true after a change of a group.
func (c *cluster) noteDropped(g id.Group) {
	dropped := len(c.groups[g]) > 0
	for _, rep := range c.groups[g] {
		dropped = dropped && rep.Retired
	}
	switch i, there := slices.BinarySearch(c.dropped, g); {
	case dropped && !there:
		c.dropped = slices.Insert(c.dropped, i, g)
	case !dropped && there:
		c.dropped = slices.Delete(c.dropped, i, i+1)
	}
}

// outdate removes the tombstones that a newer one of the same group stands for: the ids
// of replicas are counted, so none below a retired one is ever enrolled again (R38).
func (m *Machine) outdate(c *cluster, by *replica) {
	for _, rep := range c.groups[by.Group] {
		if rep.Retired && rep.Replica < by.Replica && !rep.inDirty && rep.waits == 0 {
			m.remove(c, rep)
		}
	}
}

// Room is how much of the budget is in use.
type Room struct {
	Common int `json:"common_bytes"` // in use, of what clusters share
	Limit  int `json:"common_limit_bytes"`
}

// Full reports whether a cluster that has used up its own share gets nothing more.
func (r Room) Full() bool { return r.Common+groupBytes > r.Limit }

// Room returns how much of the budget is in use.
func (m *Machine) Room() Room { return Room{Common: m.common, Limit: m.cfg.Common} }

// The bounds of what waits for the machine.
const (
	maxFrames   = 64   // of one cluster: a connection that brings more is held back (R11b)
	maxQueued   = 8192 // messages in them; a single frame may hold more
	maxMessages = 1024 // of one cluster in one Step
	minMessages = 16   // ... however many clusters there are
	// maxWaiting bounds the messages of all clusters. Beyond it each may have one frame.
	maxWaiting = 16384
)

// frame is what one frame brought.
type frame struct {
	remote   peer.Remote
	messages []peer.Message
}

// intake holds the frames of all clusters until the machine's owner takes them,
// some of every cluster each time: a cluster that floods waits for itself, and
// nobody waits for it.
type intake struct {
	ready loop.Bell // there may be something to take

	mu struct {
		sync.Mutex
		queues  map[id.Cluster]*queue
		order   []*queue // those that hold frames, the one served longest ago first
		waiting int      // messages in all of them
	}
}

// queue holds the frames of one cluster.
type queue struct {
	cluster id.Cluster
	frames  []frame
	queued  int         // messages in frames
	room    loop.Signal // notified by every take
}

func newIntake() *intake {
	in := &intake{ready: loop.NewBell()}
	in.mu.queues = make(map[id.Cluster]*queue)
	return in
}

// put adds a frame. While its cluster has too many it waits.
func (in *intake) put(ctx context.Context, f frame) {
	for {
		room := in.offer(f)
		if room == nil {
			return
		}
		select {
		case <-room:
		case <-ctx.Done():
			return
		}
	}
}

// offer adds f, or returns what tells when to try again.
func (in *intake) offer(f frame) (room <-chan struct{}) {
	in.mu.Lock()
	defer in.mu.Unlock()
	q := in.mu.queues[f.remote.Cluster]
	if q == nil {
		q = &queue{cluster: f.remote.Cluster}
		in.mu.queues[q.cluster] = q
		in.mu.order = append(in.mu.order, q)
	}
	if len(q.frames) >= maxFrames || q.queued > 0 && (q.queued+len(f.messages) > maxQueued || in.mu.waiting > maxWaiting) {
		return q.room.Watch()
	}
	q.frames = append(q.frames, f)
	q.queued += len(f.messages)
	in.mu.waiting += len(f.messages)
	in.ready.Ring()
	return nil
}

// take returns some messages of every cluster, up to maxMessages of each and about
// maxWaiting in all, in the order in which the cluster sent them.
func (in *intake) take() []frame {
	in.mu.Lock()
	defer in.mu.Unlock()
	var out []frame
	var rest []*queue
	most := min(maxMessages, max(minMessages, maxWaiting/max(1, len(in.mu.order))))
	for _, q := range in.mu.order {
		out = q.take(out, most)
		q.room.Notify()
		if len(q.frames) > 0 {
			rest = append(rest, q)
		} else {
			delete(in.mu.queues, q.cluster)
		}
	}
	in.mu.order = rest
	for i := range out {
		in.mu.waiting -= len(out[i].messages)
	}
	if len(rest) > 0 {
		in.ready.Ring()
	}
	return out
}

// take moves up to left messages of q to out.
func (q *queue) take(out []frame, left int) []frame {
	for len(q.frames) > 0 && left > 0 {
		f := &q.frames[0]
		n := min(left, len(f.messages))
		out = append(out, frame{f.remote, f.messages[:n]})
		left -= n
		q.queued -= n
		if f.messages = f.messages[n:]; len(f.messages) == 0 {
			q.frames = q.frames[1:]
		}
	}
	return out
}
