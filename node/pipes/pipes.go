// Package pipes runs the replication streams of the vgroups that a host leads, connects them to
// their sinks over HTTP, and reports their status to operators. It contains no replication logic:
// package mnode defines the pipes, and package replication decides the actions of a stream.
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

// pollInterval bounds the delay until a stream starts after a leader change or a change of its
// pipe.
const pollInterval = 100 * time.Millisecond

// Host is the interface to the host on which Streams runs.
type Host interface {
	replication.Host
	// Refresh returns up-to-date metadata.
	Refresh(ctx context.Context) (*mnode.View, error)
	Exec(ctx context.Context, c mnode.Command) error
	LeadsMetadata() bool
	// ObserveClock reports the time that a sink's clock shows now.
	ObserveClock(time.Time)
	// Committed and Throttle implement the fields of the same name in replication.Config.
	Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]consensus.Entry, error)
	Throttle(ctx context.Context, bytes int) error
	// Runway returns the remaining retention budget of a stream that needs g's entries above after.
	Runway(g id.Group, after id.Index) RetentionBudget
	// Others returns the other hosts that are not known to be offline. Ask calls a method on one.
	Others() []id.UUID
	Ask(ctx context.Context, host id.UUID, g id.Group, method string, body []byte) ([]byte, error)
}

// A Key identifies a stream within its cluster.
type Key struct {
	Pipe  uint64 // mnode.Pipe.Number
	Group id.Group
}

// Streams starts and stops a host's streams to match the metadata View.
type Streams struct {
	host     Host
	endPoint string
	log      *slog.Logger
	began    time.Time

	senders  sync.Map // jobKey to *replication.Sender, for running streams
	learning sync.Map // numbers of the pipes with a LearnSink command in progress
	outlook  atomic.Pointer[CachedStatus]
	mu       struct {
		sync.Mutex
		ledgers   map[uint64]*pipeStats // by pipe number; removed when the pipe is dropped
		greetings map[vnode.StreamID]greeting
	}
}

// pipeStats holds this host's statistics for a pipe.
type pipeStats struct {
	meter
	users string // why copying users failed; empty if it succeeded or runs on another host
}

// jobKey identifies a background job, normally a stream. Without a pipe, the job updates the
// vgroup's set of pipes. Without a vgroup, it replicates users. The zero key runs watch.
type jobKey struct {
	Key
	v      *vnode.Vnode
	term   id.Term
	origin id.Cluster
	wanted string // other settings whose change restarts the job
}

// New returns the Streams of the host at endPoint.
func New(host Host, endPoint string, log *slog.Logger) *Streams {
	s := &Streams{host: host, endPoint: endPoint, log: log, began: time.Now()}
	s.mu.ledgers, s.mu.greetings = map[uint64]*pipeStats{}, map[vnode.StreamID]greeting{}
	s.outlook.Store(&CachedStatus{})
	return s
}

// Run starts and stops streams until ctx is done.
func (s *Streams) Run(ctx context.Context) error {
	var running jobs.Set[jobKey]
	defer running.Follow(ctx, nil)
	for loop.Pause(ctx, pollInterval) == nil {
		view, duties := s.host.View(), map[jobKey]func(context.Context){{}: s.watch}
		for db, v := range s.led(view) {
			s.addJobs(view, db, v, duties)
		}
		for _, p := range view.Pipes {
			if p.Users && (!p.Stopped || len(p.Except) > 0) && s.host.LeadsMetadata() {
				duties[jobKey{Key: Key{Pipe: p.Number}, wanted: fmt.Sprint(p.Sink, p.Starts)}] = func(ctx context.Context) { s.offerUsers(ctx, view, p) }
			}
		}
		running.Follow(ctx, duties)
	}
	return nil
}

// led iterates over the vgroups that this host leads, with their databases.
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

// addJobs adds the jobs for a vgroup that this host leads to wanted.
func (s *Streams) addJobs(view *mnode.View, db mnode.Database, v *vnode.Vnode, duties map[jobKey]func(context.Context)) {
	pipes := view.PipesOf(db.Name)
	if waitsForSchemaChange(view, db.Name) {
		return
	}
	if !pipesUpToDate(v, pipes) {
		duties[jobKey{v: v}] = func(ctx context.Context) { s.updatePipesLoop(ctx, v, db.Name) }
	}
	for _, p := range pipes {
		if !p.Runs(db.Name) {
			continue
		}
		d := s.dutyOf(view, db.Name, v, p)
		duties[d] = func(ctx context.Context) { s.ship(ctx, d, view, db, p) }
	}
}

func (s *Streams) dutyOf(view *mnode.View, database string, v *vnode.Vnode, p mnode.Pipe) jobKey {
	db, _ := view.Database(database) // after inheriting a restore mark, a stream must greet again before it delivers
	return jobKey{Key{p.Number, v.Group()}, v, v.Leads(), s.host.Origin(), fmt.Sprint(database, p.Sink, p.OwnOnly, p.Starts, p.Resyncs, len(view.Skips), db.RestoreID)}
}

func numbers(pipes []mnode.Pipe) (list []uint64) {
	for _, p := range pipes {
		list = append(list, p.Number)
	}
	return list
}

// waitsForSchemaChange reports whether the start of a database's first pipe, or the removal of its
// last, is waiting for a schema change to finish.
func waitsForSchemaChange(view *mnode.View, database string) bool {
	return view.Piped(database) != (len(view.PipesOf(database)) > 0)
}

// pipesUpToDate reports whether the piped flag of v matches pipes, and v retains its log for no
// other pipe.
func pipesUpToDate(v *vnode.Vnode, pipes []mnode.Pipe) bool {
	on, holders := v.Piped()
	return on == (len(pipes) > 0) && !slices.ContainsFunc(holders, func(n uint64) bool { return !slices.Contains(numbers(pipes), n) })
}

// updatePipesLoop repeats updatePipes until ctx ends.
func (s *Streams) updatePipesLoop(ctx context.Context, v *vnode.Vnode, database string) {
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = time.Second {
		s.updatePipes(ctx, v, database)
	}
}

// updatePipes records a vgroup's outgoing pipes in its log, unless they are already up to date.
// Releasing a retention pin is irreversible, so it uses the newest metadata.
func (s *Streams) updatePipes(ctx context.Context, v *vnode.Vnode, database string) {
	view, err := s.host.Refresh(ctx)
	if err == nil && !view.InTrash(v.Group()) && !waitsForSchemaChange(view, database) && !pipesUpToDate(v, view.PipesOf(database)) {
		err = v.SetPipes(ctx, numbers(view.PipesOf(database)))
	}
	if err != nil { // the group's alarms report why it accepts no entries
		s.log.Debug("updating the pipes of a vgroup failed", "group", v.Group(), "err", err)
	}
}

func (s *Streams) ship(ctx context.Context, d jobKey, view *mnode.View, db mnode.Database, p mnode.Pipe) {
	client := s.clientOf(view, p)
	defer client.Close()
	sender := replication.NewSender(replication.Config{
		Hello: replication.Hello{
			Pipe: p.Name, Cluster: view.Cluster.ID, From: s.endPoint, Database: db.Name, Options: db.Options,
			Stream: vnode.StreamID{Source: d.origin, Group: d.Group, Pipe: d.Pipe},
		},
		Pipe:  p,
		Skips: slices.DeleteFunc(slices.Clone(view.Skips), func(k mnode.Skip) bool { return Key{k.Number, k.Group} != d.Key }),
		Vnode: d.v, Groups: db.Groups, Sink: streamSink{client, s, d}, Throttle: s.host.Throttle, Now: s.host.Now,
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

func (s *Streams) ledgerLocked(pipe uint64) *pipeStats {
	if s.mu.ledgers[pipe] == nil {
		s.mu.ledgers[pipe] = &pipeStats{}
	}
	return s.mu.ledgers[pipe]
}

// usersEvery is the interval at which users and grants are sent to a sink.
const usersEvery = 5 * time.Second

// Offer is the request body of PathUsers. The sink adds the users and grants that it lacks, and
// responds with the number of affected users.
type Offer struct {
	To    id.Cluster `json:",omitzero"` // see replication.Hello.To
	Users []mnode.User
}

// offerUsers periodically sends the users to the sink until ctx is done. It runs on the mnode leader.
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

// noteUsers records the result of sending users, for the pipe's status note and alarm.
func (s *Streams) noteUsers(p mnode.Pipe, err error) {
	why := ""
	if err != nil {
		why = sanitize(err.Error(), maxReason)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledgerLocked(p.Number).users = why
}
