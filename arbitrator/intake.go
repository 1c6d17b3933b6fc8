package arbitrator

import (
	"context"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file has the bounded queue between the network and the server's loop. The goroutine of each
// connection puts its frames, and blocks while its cluster's queue is full. The loop takes a fair
// share from every cluster, in order. intake.mu guards all queues. Rule R11b is in
// docs/internals/quorum.md.

// Limits on the frames queued for the server's loop.
const (
	maxFrames        = 64   // frames per cluster; more block the connection (R11b)
	maxClusterQueued = 8192 // messages per cluster; a single frame may exceed this
	maxQuota         = 1024 // most messages of one cluster that a take returns
	minQuota         = 16   // lower bound of that quota, however many clusters there are
	// maxTotalQueued limits the queued messages of all clusters. Beyond it, each cluster may queue
	// only one frame.
	maxTotalQueued = 16384
)

// frame holds the sender and the messages of one received frame.
type frame struct {
	remote   peer.Remote
	messages []peer.Message
}

// intake queues frames per cluster for the server's loop. Each take serves every cluster, so a
// cluster that floods the arbitrator delays only itself. It is safe for concurrent use.
type intake struct {
	ready loop.Waker // there may be something to take

	mu struct {
		sync.Mutex
		queues      map[id.Cluster]*queue
		order       []*queue // non-empty queues, oldest first
		totalQueued int      // messages in all of them
	}
}

// queue holds the frames of one cluster.
type queue struct {
	cluster id.Cluster
	frames  []frame
	queued  int         // messages in frames
	space   loop.Signal // notified by every take
}

func newIntake() *intake {
	in := &intake{ready: loop.NewWaker()}
	in.mu.queues = make(map[id.Cluster]*queue)
	return in
}

// put queues f. It blocks while the cluster's queue is full, and drops f if ctx ends first.
func (in *intake) put(ctx context.Context, f frame) {
	for {
		space := in.offer(f)
		if space == nil {
			return
		}
		select {
		case <-space:
		case <-ctx.Done():
			return
		}
	}
}

// offer queues f and returns nil. If the queue is full, it returns a channel that signals when to
// retry.
func (in *intake) offer(f frame) (space <-chan struct{}) {
	in.mu.Lock()
	defer in.mu.Unlock()

	q := in.mu.queues[f.remote.Cluster]
	if q == nil {
		q = &queue{cluster: f.remote.Cluster}
		in.mu.queues[q.cluster] = q
		in.mu.order = append(in.mu.order, q)
	}

	// The message limits do not apply to an empty queue. Otherwise a large frame would block its connection
	// forever.
	overLimit := q.queued+len(f.messages) > maxClusterQueued || in.mu.totalQueued > maxTotalQueued
	if len(q.frames) >= maxFrames || q.queued > 0 && overLimit {
		return q.space.Watch()
	}

	q.frames = append(q.frames, f)
	q.queued += len(f.messages)
	in.mu.totalQueued += len(f.messages)
	in.ready.Wake()
	return nil
}

// take returns some messages of every cluster, up to maxQuota of each and about
// maxTotalQueued in all, in the order in which the cluster sent them.
func (in *intake) take() []frame {
	in.mu.Lock()
	defer in.mu.Unlock()

	var out []frame
	var rest []*queue
	quota := min(maxQuota, max(minQuota, maxTotalQueued/max(1, len(in.mu.order))))
	for _, q := range in.mu.order {
		out = q.take(out, quota)
		q.space.Notify()
		if len(q.frames) > 0 {
			rest = append(rest, q)
		} else {
			delete(in.mu.queues, q.cluster)
		}
	}

	in.mu.order = rest
	for i := range out {
		in.mu.totalQueued -= len(out[i].messages)
	}

	// The loop takes frames only when it is woken, and no further frame may arrive to wake it.
	if len(rest) > 0 {
		in.ready.Wake()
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
		f.messages = f.messages[n:]
		if len(f.messages) == 0 {
			q.frames = q.frames[1:]
		}
	}
	return out
}

// The rate limit of one host's messages on an arbitrator with MaxClusters clusters. It is higher in
// proportion if there are fewer. Fair queues alone do not protect the other clusters from a flood,
// because decoding it and collecting its garbage delay the whole process.
const (
	messagesPerRecord = 64 // per second
	minRatedRecords   = 16 // a cluster with fewer records gets the rate of this many
)

// messageCost implements peer.Config.MessageCost. It is safe for concurrent use.
func (s *Store) messageCost(c id.Cluster) time.Duration {
	s.mu.RLock()
	defer s.mu.RUnlock()
	records := minRatedRecords
	if k := s.mu.clusters[c]; k != nil {
		records = max(records, k.records)
	}
	return time.Second * time.Duration(len(s.mu.clusters)) / MaxClusters / time.Duration(records*messagesPerRecord)
}

// countRecords adds n to the record count of cluster c.
func (s *Store) countRecords(c id.Cluster, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if k := s.mu.clusters[c]; k != nil {
		k.records += n
	}
}
