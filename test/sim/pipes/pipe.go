package main

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// pipe runs its streams as node/pipes does, one action at a time.
type pipe struct {
	meta.Pipe
	source, sink *cluster
	link         link
	senders      map[*group]*sender
	lastResync   uint64 // the serial number at which one of its streams last started a resync
	resyncBytes  int    // the bytes that its resyncs have read and sent
}

type sender struct {
	*replication.Sender
	act       replication.Action // the action in progress
	entries   int                // maximum number of entries per batch
	discarded []time.Duration    // when the sink has discarded rows of a shipped batch
}

func (p *pipe) String() string { return p.Name }

func (c *cluster) pipeTo(sink *cluster) *pipe {
	for _, p := range c.pipes {
		if p.sink == sink {
			return p
		}
	}
	return nil
}

func (c *cluster) addPipe(sink *cluster) {
	c.notifyGroups()
	if len(c.pipes) == 0 {
		c.w.model.firstPipes = append(c.w.model.firstPipes, event{cluster: c, began: c.w.nextSerial()})
	}
	p := &pipe{source: c, sink: sink, senders: map[*group]*sender{}}
	p.Pipe, p.link.p = meta.Pipe{Name: c.name + ">" + sink.name, Number: c.w.nextSerial(), All: true, NoRemovals: sink.inHub()}, p
	p.Created = c.Now()
	c.w.model.joins = append(c.w.model.joins, join{sink, c.w.serial, hlc.At(p.Created)}, join{c, c.w.serial, math.MaxInt64})
	c.pipes, c.joined, sink.joined = append(c.pipes, p), true, true
}

func (c *cluster) removePipe(p *pipe) {
	c.notifyGroups() // every vgroup must learn of a pipe before its removal: see the limits in docs/internals/pipes.md
	c.pipes = slices.DeleteFunc(c.pipes, func(o *pipe) bool { return o == p })
	c.w.model.disconnect(c)
	c.w.model.mix()
}

func (c *cluster) notifyGroups() {
	for _, g := range c.groups {
		g.notifyPipes()
	}
}

// waitsForDefinition reports whether a queued definition delays the creation of the first pipe or
// the removal of the last.
func (c *cluster) waitsForDefinition() bool {
	return len(c.mnode.queue) > 0 && c.View().Piped(database) != (len(c.pipes) > 0)
}

// notifyPipes sends the current list of pipes to a vgroup, unless it is up to date.
func (g *group) notifyPipes() {
	if g.c.waitsForDefinition() {
		return
	}
	var numbers []uint64
	for _, p := range g.c.pipes {
		numbers = append(numbers, p.Number)
	}
	on, holders := g.master.OutgoingPipes()
	if on != (len(numbers) > 0) || slices.ContainsFunc(holders, func(n uint64) bool { return !slices.Contains(numbers, n) }) {
		for errors.Is(g.master.SetPipes(ctx, numbers), consensus.ErrLost) {
			g.c.w.tracef("    %s retries SetPipes", g)
		}
	}
}

func (p *pipe) newSender(g *group) *sender {
	c, s, sink := p.source, &sender{}, &countingSink{&p.link, map[replication.Action]delta.RowCounts{}}
	s.Sender = replication.NewSender(replication.Config{
		Handshake: replication.HandshakeRequest{
			Pipe: p.Name, Cluster: c.id, Database: database, Stream: op.StreamID{Source: c.origin, Group: g.id, Pipe: p.Number},
		},
		Pipe: p.Pipe, Vnode: g.master.Vnode, Groups: c.View().Databases[0].Groups,
		Sink: sink, Throttle: p.countResyncBytes, Now: c.Now, Parallel: 1, Log: quiet,
		Committed: func(_ context.Context, after id.Index, _ int) ([]consensus.Entry, error) {
			if after < g.compacted && s.act == replication.Ship && g.master.RetentionPin(p.Number).Pipe != 0 {
				c.w.failf("P6", "%s needs the log of %s after %d, but it is compacted up to %d", p, g, after, g.compacted)
			}
			if after < max(g.compacted, g.cut) {
				return nil, fault.ErrGap
			}
			defer c.w.interrupt()
			return g.log[after:min(g.last(), after+id.Index(s.entries))], nil
		},
		Done: func(t replication.Task) {
			if t.Action == replication.Ship && t.Sent != t.Stored+t.TooOld+t.Dropped {
				c.w.failf("P9", "%s has not counted all rows: %+v", p, t.Counts)
			}
			if t.RowCounts != sink.reported[t.Action] {
				c.w.failf("P9", "%s has counted %+v, but the sink reported %+v", p, t.RowCounts, sink.reported[t.Action])
			}
			if t.Action == replication.Ship && t.TooOld+t.Dropped+t.Partial > 0 {
				s.discarded = append(s.discarded, c.w.now)
			}
			delete(sink.reported, t.Action)
		},
	})
	return s
}

func (p *pipe) countResyncBytes(_ context.Context, bytes int) error {
	p.resyncBytes += bytes
	return nil
}

// stop ends the streams as Sender.Run does.
func (p *pipe) stop() {
	p.Stopped = true
	for _, g := range p.source.groups {
		if s := p.senders[g]; s != nil {
			s.SaveSent(ctx)
		}
	}
	clear(p.senders)
}

// countingSink wraps the link of one sender. It sums the row counts that the sink has reported
// since the sender's last task of each kind.
type countingSink struct {
	*link
	reported map[replication.Action]delta.RowCounts
}

func (a *countingSink) Deliver(ctx context.Context, r replication.DeliveryRequest) (delta.DeliveryResult, error) {
	done, err := a.link.Deliver(ctx, r)
	act := replication.Ship
	if r.ResyncCutoff != 0 {
		act = replication.Compare
	}
	sum := a.reported[act]
	sum.Add(done.RowCounts)
	a.reported[act] = sum
	return done, err
}

func (p *pipe) ship() {
	for _, g := range p.source.groups {
		p.run(g, 12, 99)
	}
}

// run has one stream perform up to acts actions. It waits out a timer only before the first action,
// and otherwise returns when the stream has to wait.
func (p *pipe) run(g *group, acts, entries int) {
	if g.proposing || g.c.waitsForDefinition() {
		return
	}
	if g.notifyPipes(); p.Stopped {
		return
	}
	if p.senders[g] == nil {
		p.senders[g] = p.newSender(g)
	}
	w, s := g.c.w, p.senders[g]
	for i := 0; i < acts && s.act == replication.Wait; i++ {
		e := s.Next(w.now)
		if e.Action == replication.Wait && !e.WakeOnNewEntry && i == 0 {
			w.now = e.Until
			e = s.Next(w.now)
		}
		if p.checkDiscarding(s); e.Action == replication.Wait {
			return
		}
		if w.trace != nil && e.Action != replication.Handshake && e.Action != replication.SaveProgress && e.Action != replication.Confirm {
			w.tracef("  %s>%s %s after %d (%s)", g, p.sink, e.Action, s.Status().Current, s.Status().Resync.Why)
		}
		if e.Action != replication.Handshake {
			w.acts++
		}
		s.act, s.entries = e.Action, entries
		s.Do(ctx, e)
		if s.act == replication.StartResync {
			p.lastResync = p.source.w.serial
		}
		s.act = replication.Wait
	}
}

// link is the network under a pipe, and its replication.Sink. The receiver encodes every request and
// answer on its way to a vgroup.
type link struct {
	p       *pipe
	down    bool   // all requests are lost
	lose    string // "request" or "answer"
	loseIn  int
	sent    []replication.DeliveryRequest
	shipped int64 // rows from the log that the sink has stored
}

var errLost = &replication.Failure{Cause: replication.Unavailable, Text: "lost"}

func (l *link) Handshake(ctx context.Context, h replication.HandshakeRequest) (replication.HandshakeResponse, error) {
	if l.down {
		return replication.HandshakeResponse{}, errLost
	}
	defer l.p.sink.w.interrupt()
	receiver, name := l.p.sink.receiver()
	h.Database = name
	return receiver.Handshake(ctx, h)
}

func (l *link) Deliver(_ context.Context, r replication.DeliveryRequest) (delta.DeliveryResult, error) {
	l.p.sink.w.interrupt()
	lost := ""
	if l.sent, l.loseIn = append(l.sent, r), l.loseIn-1; l.loseIn == -1 {
		lost = l.lose
	}
	if lost == "request" || l.down {
		return delta.DeliveryResult{}, errLost
	}
	done, err := l.arrive(r)
	if lost == "answer" {
		return delta.DeliveryResult{}, errLost
	}
	return done, err
}

func (l *link) late(n int) {
	if n < len(l.sent) {
		_, _ = l.arrive(l.sent[len(l.sent)-1-n]) // the answer is discarded
	}
}

func (l *link) arrive(r replication.DeliveryRequest) (delta.DeliveryResult, error) {
	w := l.p.sink.w
	defer w.recoverPanic()
	receiver, name := l.p.sink.receiver()
	r.Database = name
	done, err := receiver.Deliver(ctx, r)
	if len(r.Payload) > 0 || err != nil {
		w.tracef("    %s/%d: %+v, differ %v, error %v", l.p.sink, r.Group, done.RowCounts, done.Differ, err)
	}
	if err == nil {
		w.model.delivered(l.p, r, done)
	}
	return done, err
}
