// Package split does a host's share when a database gets more vgroups: it fills the successors
// of the vgroups that the host leads, and makes their seals equal to the View.
//
// It decides nothing: package mnode says when, and package vnode what is shipped.
package split

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/jobs"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Method is how the master of a new vgroup is given a shipment.
const Method = "vgroup.adopt"

// How often the View is looked at: during a split clients may wait for that.
const (
	idleLook = 250 * time.Millisecond
	busyLook = 10 * time.Millisecond
)

// Cluster is what a Splitter asks of its host.
type Cluster interface {
	View() *mnode.View
	Vnode(g id.Group) (*vnode.Vnode, bool)
	Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)
	// NoteShipped sets what the host's reports say of a vgroup.
	NoteShipped(g id.Group, s mnode.Shipped)
}

// Splitter follows the View.
type Splitter struct {
	cluster Cluster
	pace    func(ctx context.Context, bytes int) error
	log     *slog.Logger
}

// duty is something that the View wants of a replica that leads.
type duty struct {
	v      *vnode.Vnode
	term   id.Term
	ship   uint64 // the epoch of a split, or
	unseal uint64 // a round
}

// New makes a Splitter. pace waits until so many bytes may be read.
func New(cluster Cluster, pace func(ctx context.Context, bytes int) error, log *slog.Logger) *Splitter {
	return &Splitter{cluster: cluster, pace: pace, log: log}
}

// Adopt is the handler of Method.
func (s *Splitter) Adopt(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	v, ok := s.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	return v.Adopt(ctx, body)
}

// Run works until ctx ends.
func (s *Splitter) Run(ctx context.Context) error {
	var running jobs.Set[duty] // so a replica has one shipper at a time
	defer running.Follow(ctx, nil)
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; {
		pause = idleLook
		view, duties := s.cluster.View(), map[duty]func(context.Context){}
		for _, db := range view.Databases {
			if s.look(view, db, duties); db.Split.Filling() {
				pause = busyLook
			}
		}
		running.Follow(ctx, duties)
	}
	return nil
}

// look adds the duties that this host has for a database.
func (s *Splitter) look(view *mnode.View, db mnode.Database, duties map[duty]func(context.Context)) {
	fills := db.Split.Filling()
	for _, n := range db.Split.Groups {
		g, _ := view.Group(n)
		fills = fills && g.State == mnode.Formed // until then it may give way to another
		if v, ok := s.cluster.Vnode(n); ok && db.Split.Phase == mnode.Switched {
			v.Supersede()
		}
	}
	for _, n := range db.Groups {
		v, ok := s.cluster.Vnode(n)
		if !ok || v.Leads() == 0 {
			continue
		}
		if round := v.Sealed(); round != 0 && view.GivenUp(db, round) {
			duties[duty{v: v, unseal: round}] = func(ctx context.Context) { unseal(ctx, v, round) }
		}
		if fills {
			x := &shipping{Splitter: s, v: v, db: db, place: slices.Index(db.Groups, n)}
			duties[duty{v: v, term: v.Leads(), ship: db.Split.Epoch}] = x.run
		}
	}
}

// unseal tries until it is done. Why a group takes no entries is told by its alarms.
func unseal(ctx context.Context, v *vnode.Vnode, round uint64) {
	for v.Unseal(ctx, round) != nil {
		if loop.Pause(ctx, busyLook) != nil {
			return
		}
	}
}

const (
	betweenPasses = 200 * time.Millisecond // also how often progress is noted
	afterFault    = time.Second
)

// shipping fills the successors of one vgroup while this host leads it.
type shipping struct {
	*Splitter
	v     *vnode.Vnode
	db    mnode.Database // as it was when this began
	place int            // of the vgroup among those of db

	shipped mnode.Shipped
	unpaced time.Time // until when the pass at hand gives way to nobody
}

func (s *shipping) run(ctx context.Context) {
	g := s.v.Group()
	defer s.cluster.NoteShipped(g, mnode.Shipped{})
	for said := ""; ; {
		err := s.passes(ctx)
		s.cluster.NoteShipped(g, mnode.Shipped{Fault: err.Error()})
		if loop.Pause(ctx, afterFault) != nil {
			return
		}
		if said != err.Error() {
			said = err.Error()
			s.log.Warn("shipping to new vgroups is tried again", "group", g, "err", err)
		}
	}
}

// route: of n old vgroups that at place p has the successors at p, p+n, p+2n and so on.
func (s *shipping) route() vnode.Route {
	n, next := len(s.db.Groups), s.db.Split.Groups
	return vnode.Route{
		Successors: len(next) / n,
		Of:         func(table string) int { return mnode.Shard(table, len(next)) / n },
		Send: func(ctx context.Context, successor int, request []byte) ([]byte, error) {
			return s.cluster.Forward(ctx, next[s.place+successor*n], Method, request)
		},
		Pace: func(ctx context.Context, bytes int) error {
			if time.Now().Before(s.unpaced) || s.split().Phase == mnode.Sealed {
				return nil
			}
			return s.pace(ctx, bytes)
		},
	}
}

// split is the split as it is now; zero if it is over.
func (s *shipping) split() mnode.Split {
	if db, _ := s.cluster.View().Database(s.db.Name); db.Split.Epoch == s.db.Split.Epoch {
		return db.Split
	}
	return mnode.Split{}
}

// passes ships until there is an error.
func (s *shipping) passes(ctx context.Context) error {
	shipper := s.v.NewShipper(s.route())
	defer shipper.Close()
	s.shipped = mnode.Shipped{}
	var ended time.Time
	var rush time.Duration
	for loop.Pause(ctx, busyLook) == nil {
		now, last := s.split(), s.shipped
		if !now.Filling() || now.Round == last.Round && (last.Final || time.Since(ended) < betweenPasses) {
			continue
		}
		if now.Phase == mnode.Sealed {
			if err := s.v.Seal(ctx, now.Round); err != nil {
				return err
			}
		}
		s.unpaced = time.Now().Add(rush)
		if err := s.pass(ctx, shipper, now.Round); err != nil {
			return err
		}
		ended, rush = time.Now(), rushAfter(last.Took, s.shipped.Took, rush)
	}
	return ctx.Err()
}

// rushAfter is for how long a pass is not paced, after two that took so long and the rush of the
// second. Once passes stop getting shorter clients write as fast as the pace allows to ship,
// and at that pace the split would never end.
func rushAfter(before, last, rush time.Duration) time.Duration {
	if rush == 0 && (before == 0 || last < before*3/4) {
		return 0
	}
	return last + mnode.ShortPass
}

// pass runs one, and notes how far it is.
func (s *shipping) pass(ctx context.Context, shipper *vnode.Shipper, round uint64) error {
	note := func() {
		s.shipped.Done, s.shipped.Tables, s.shipped.Bytes = shipper.Progress()
		s.cluster.NoteShipped(s.v.Group(), s.shipped)
	}
	s.shipped.Pass++
	var final bool
	var err error
	began, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		final, err = shipper.Pass(ctx, round)
	}()
	for {
		select {
		case <-time.After(betweenPasses):
			s.shipped.Took = max(s.shipped.Took, time.Since(began)) // no seal in the middle of a long one
			note()
		case <-done:
			if err == nil {
				s.shipped.Round, s.shipped.Took, s.shipped.Final = round, time.Since(began), final
				note()
			}
			return err
		}
	}
}
