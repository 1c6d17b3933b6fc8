// Package pipes runs the streams of the vgroups that a host leads, as its View has them, and takes them
// to their sinks over HTTP; it tells operators how they do. It decides nothing: package mnode says which
// pipes there are, and package replication what a stream does.
package pipes

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/jobs"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// lookEvery is how soon a stream begins under a new master, or after a change of its pipe.
const lookEvery = 100 * time.Millisecond

// Host is what Streams needs of its host.
type Host interface {
	replication.Host
	// Refresh is the metadata as of now.
	Refresh(ctx context.Context) (*mnode.View, error)
	Exec(ctx context.Context, c mnode.Command) error
	LeadsMetadata() bool
	// ObserveClock reports the time that a sink's clock shows now.
	ObserveClock(time.Time)
	// Committed and Pace are those of replication.Config.
	Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]consensus.Entry, error)
	Pace(ctx context.Context, bytes int) error
	// Runway is that of a stream that needs the log of a group behind an entry.
	Runway(g id.Group, after id.Index) Runway
	// Others is the other hosts of the cluster that are not known to be away. Ask runs a method on one.
	Others() []id.UUID
	Ask(ctx context.Context, host id.UUID, g id.Group, method string, body []byte) ([]byte, error)
}

// Key names a stream within its cluster.
type Key struct {
	Pipe  uint64 // its Number
	Group id.Group
}

// Streams follows the View.
type Streams struct {
	host     Host
	endPoint string
	log      *slog.Logger
	began    time.Time

	senders  sync.Map // duty to *replication.Sender, of those that run
	learning sync.Map // the pipes of which one stream is noting what it has learned
	outlook  atomic.Pointer[Outlook]
	mu       struct {
		sync.Mutex
		ledgers   map[uint64]*ledger // by pipe, until it is dropped
		greetings map[vnode.StreamID]greeting
	}
}

// ledger is what this host remembers of a pipe.
type ledger struct {
	meter
	users string // why they can't be copied; empty: they can, or it is not up to this host
}

// duty is a stream as the View wants it; without a pipe it is to tell the vgroup which there are.
// Without a vgroup it is to offer the users. The zero duty is to watch.
type duty struct {
	Key
	v      *vnode.Vnode
	term   id.Term
	origin id.Cluster
	wanted string // all else that it is begun again for
}

// New makes Streams for the host at an end point.
func New(host Host, endPoint string, log *slog.Logger) *Streams {
	s := &Streams{host: host, endPoint: endPoint, log: log, began: time.Now()}
	s.mu.ledgers, s.mu.greetings = map[uint64]*ledger{}, map[vnode.StreamID]greeting{}
	s.outlook.Store(&Outlook{})
	return s
}

// Run works until ctx ends.
func (s *Streams) Run(ctx context.Context) error {
	var running jobs.Set[duty]
	defer running.Follow(ctx, nil)
	for loop.Pause(ctx, lookEvery) == nil {
		view, duties := s.host.View(), map[duty]func(context.Context){{}: s.watch}
		for db, v := range s.led(view) {
			s.look(view, db, v, duties)
		}
		for _, p := range view.Pipes {
			if p.Users && (!p.Stopped || len(p.Except) > 0) && s.host.LeadsMetadata() {
				duties[duty{Key: Key{Pipe: p.Number}, wanted: fmt.Sprint(p.Sink, p.Starts)}] = func(ctx context.Context) { s.offerUsers(ctx, view, p) }
			}
		}
		running.Follow(ctx, duties)
	}
	return nil
}

// led is the vgroups that this host leads, each with its database.
func (s *Streams) led(view *mnode.View) iter.Seq2[mnode.Database, *vnode.Vnode] {
	return func(yield func(mnode.Database, *vnode.Vnode) bool) {
		for _, db := range view.Databases {
			for _, g := range db.Groups {
				if v, ok := s.host.Vnode(g); ok && db.Ready && v.Leads() != 0 && !yield(db, v) {
					return
				}
			}
		}
	}
}

// look adds the duties of a vgroup that this host leads.
func (s *Streams) look(view *mnode.View, db mnode.Database, v *vnode.Vnode, duties map[duty]func(context.Context)) {
	pipes := view.PipesOf(db.Name)
	if waits(view, db.Name) {
		return
	}
	if !knows(v, pipes) {
		duties[duty{v: v}] = func(ctx context.Context) { s.tell(ctx, v, db.Name) }
	}
	for _, p := range pipes {
		if !p.Runs(db.Name) {
			continue
		}
		d := s.dutyOf(view, db.Name, v, p)
		duties[d] = func(ctx context.Context) { s.ship(ctx, d, view, db, p) }
	}
}

func (s *Streams) dutyOf(view *mnode.View, database string, v *vnode.Vnode, p mnode.Pipe) duty {
	db, _ := view.Database(database) // after inheriting a restore mark, a stream must greet again before it delivers
	return duty{Key{p.Number, v.Group()}, v, v.Leads(), s.host.Origin(), fmt.Sprint(database, p.Sink, p.OwnOnly, p.Starts, p.Resyncs, len(view.Skips), db.RestoreID)}
}

func numbers(pipes []mnode.Pipe) (list []uint64) {
	for _, p := range pipes {
		list = append(list, p.Number)
	}
	return list
}

// waits reports whether the first pipe of a database, or the end of its last, waits for a definition.
func waits(view *mnode.View, database string) bool {
	return view.Piped(database) != (len(view.PipesOf(database)) > 0)
}

// knows reports whether a vgroup knows that it has pipes or none, and holds its log for no other.
func knows(v *vnode.Vnode, pipes []mnode.Pipe) bool {
	on, holders := v.Piped()
	return on == (len(pipes) > 0) && !slices.ContainsFunc(holders, func(n uint64) bool { return !slices.Contains(numbers(pipes), n) })
}

// tell repeats updatePipes until ctx ends.
func (s *Streams) tell(ctx context.Context, v *vnode.Vnode, database string) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = time.Second {
		s.updatePipes(ctx, v, database)
	}
}

// updatePipes writes into a vgroup's log which pipes leave it, unless the log says so already.
// A released hold cannot be taken back, so it uses the newest metadata.
func (s *Streams) updatePipes(ctx context.Context, v *vnode.Vnode, database string) {
	view, err := s.host.Refresh(ctx)
	if err == nil && !view.InTrash(v.Group()) && !waits(view, database) && !knows(v, view.PipesOf(database)) {
		err = v.SetPipes(ctx, numbers(view.PipesOf(database)))
	}
	if err != nil { // the group's alarms report why it takes no entries
		s.log.Debug("updating the pipes of a vgroup failed", "group", v.Group(), "err", err)
	}
}

func (s *Streams) ship(ctx context.Context, d duty, view *mnode.View, db mnode.Database, p mnode.Pipe) {
	client := s.clientOf(view, p)
	defer client.Close()
	sender := replication.NewSender(replication.Config{
		Hello: replication.Hello{
			Pipe: p.Name, Cluster: view.Cluster.ID, From: s.endPoint, Database: db.Name, Options: db.Options,
			Stream: vnode.StreamID{Source: d.origin, Group: d.Group, Pipe: d.Pipe},
		},
		Pipe:  p,
		Skips: slices.DeleteFunc(slices.Clone(view.Skips), func(k mnode.Skip) bool { return Key{k.Number, k.Group} != d.Key }),
		Vnode: d.v, Groups: db.Groups, Sink: streamSink{client, s, d}, Pace: s.host.Pace, Now: s.host.Now,
		ObserveClock: s.host.ObserveClock,
		Committed: func(ctx context.Context, after id.Index, bytes int) ([]consensus.Entry, error) {
			return s.host.Committed(ctx, d.Group, after, bytes)
		},
		Done: func(t replication.Task) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ledgerLocked(p.Number).count(time.Since(s.began), db.Name, d.Group, t)
		},
		Log: s.log.With("pipe", p.Name, "database", db.Name, "group", d.Group),
	})
	s.senders.Store(d, sender)
	defer s.senders.Delete(d)
	sender.Run(ctx)
}

func (s *Streams) ledgerLocked(pipe uint64) *ledger {
	if s.mu.ledgers[pipe] == nil {
		s.mu.ledgers[pipe] = &ledger{}
	}
	return s.mu.ledgers[pipe]
}

// usersEvery is how soon a sink gets a new user or grant.
const usersEvery = 5 * time.Second

// Offer is the body of PathUsers. The sink takes what it lacks, and answers for how many users it did.
type Offer struct {
	To    id.Cluster `json:",omitzero"` // as that of replication.Hello
	Users []mnode.User
}

// offerUsers is a duty of the mnode's master, until ctx ends.
func (s *Streams) offerUsers(ctx context.Context, view *mnode.View, p mnode.Pipe) {
	sink := s.clientOf(view, p)
	defer sink.Close()
	defer s.noteUsers(p, nil)
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = usersEvery {
		users := s.host.View().Offered(p.Name)
		_, err := callAny[int](ctx, sink, PathUsers, func(to id.Cluster) any { return Offer{to, users} })
		s.noteUsers(p, err)
	}
}

// noteUsers keeps what has come of an offer for the pipe's note, and its alarm.
func (s *Streams) noteUsers(p mnode.Pipe, err error) {
	why := ""
	if err != nil {
		why = brief(err.Error(), maxReason)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledgerLocked(p.Number).users = why
}
