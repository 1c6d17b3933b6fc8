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
