package mnode

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// A placement is chosen from an earlier View than the one that the command is applied to. If it is
// no longer valid, the command has no effect and its result is not cached.
func TestStalePlacementIsRejected(t *testing.T) {
	w := newTestCluster(t, true)
	for _, d := range []struct {
		endPoint string
		uuid     id.UUID
	}{{"b:6030", uuidB}, {"c:6030", uuidC}, {"d:6030", id.UUID{0xd}}} {
		n := id.Host(w.commit(CreateDnode{EndPoint: d.endPoint}).Number)
		w.addHost(n, d.uuid, d.endPoint)
	}
	w.commit(CreateDnode{EndPoint: "e:6030"}) // never joins
	w.commit(DropDnode{Dnode: 4})
	o := DefaultOptions()
	o.Replica = 2
	for _, x := range []struct {
		name  string
		hosts [][]id.Host
		taken bool
	}{
		{"on two hosts each", [][]id.Host{{1, 2}, {3, 1}}, true},
		{"fewer hosts than replicas", [][]id.Host{{1}, {2, 3}}, true},
		{"a dnode that is being dropped", [][]id.Host{{1, 2}, {3, 4}}, false},
		{"a dnode without a directory", [][]id.Host{{1, 2}, {3, 5}}, false},
		{"an unknown dnode", [][]id.Host{{1, 2}, {3, 9}}, false},
		{"one host twice", [][]id.Host{{1, 2}, {3, 3}}, false},
		{"more hosts than replicas", [][]id.Host{{1, 2}, {1, 2, 3}}, false},
		{"no host", [][]id.Host{{1, 2}, {}}, false},
		{"fewer vgroups", [][]id.Host{{1, 2}}, false},
	} {
		v := w.v.clone()
		r := Envelope{Request: Request{Boot: 1, Seq: 1}, At: w.now, Command: CreateDatabase{Name: "demo", Options: o, Hosts: x.hosts}}.apply(v, v.Index, v.Term)
		if (r.Err == nil) != x.taken || !x.taken && !errors.Is(r.Err, errStale) {
			t.Errorf("%s: got %v, want accepted: %v", x.name, r.Err, x.taken)
		}
		if !x.taken {
			if !reflect.DeepEqual(v, w.v) {
				t.Errorf("%s: it was refused, and has changed the state", x.name)
			}
			continue
		}
		for i, g := range v.Vgroups("demo") {
			var on []id.Host
			for _, m := range g.Data() {
				on = append(on, m.Dnode)
			}
			if !reflect.DeepEqual(on, x.hosts[i]) {
				t.Errorf("%s: vgroup %d is on dnodes %v, want %v", x.name, g.ID, on, x.hosts[i])
			}
		}
	}
}

// instantExecutor is an Executor that commits immediately. It calls before ahead of the first
// command.
type instantExecutor struct {
	flakyExecutor
	mu     sync.Mutex
	m      *Mnode
	before func()
}

func (o *instantExecutor) Propose(_ context.Context, _ id.Group, data []byte) (any, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.before != nil {
		o.before()
		o.before = nil
	}
	results, err := o.m.Apply([]consensus.Entry{{Index: o.m.Applied() + 1, Term: 2, Data: data}})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// newPlacementMaster returns the master of three hosts that have all reported.
func newPlacementMaster(t *testing.T, dir string) (*Master, *instantExecutor) {
	m := openTest(t, dir)
	applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
		CreateDnode{EndPoint: "b:6030"}, AdmitDnode{EndPoint: "b:6030", UUID: uuidB, Vouched: true},
		CreateDnode{EndPoint: "c:6030"}, AdmitDnode{EndPoint: "c:6030", UUID: uuidC, Vouched: true}, SetLevel{level.Newest})
	m.LeaderChanged(2, uuidA, true)
	out := &instantExecutor{m: m}
	s := NewMaster(MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Second}, m, out, slog.New(slog.DiscardHandler))
	for n, u := range []id.UUID{uuidA, uuidB, uuidC} {
		if _, err := s.Report(Report{Dnode: id.Host(n + 1), UUID: u, Level: level.Newest}); err != nil {
			t.Fatal(err)
		}
	}
	return s, out
}

// A dnode is dropped after the hosts of a database were chosen, but before the command is applied.
// The master must choose again, and a retry must return the same result.
func TestHostDroppedDuringPlacement(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) { testHostDroppedDuringPlacement(t, dir) })
}

func testHostDroppedDuringPlacement(t *testing.T, dir string) {
	s, out := newPlacementMaster(t, dir)
	out.before = func() { applyAll(t, out.m, out.m.Applied()+1, DropDnode{Dnode: 2}) }
	o := DefaultOptions()
	o.Replica, o.Vgroups = 2, 1
	for range 2 { // the second call is a retry after a lost response
		r, err := s.proposeDatabase(t.Context(), Request{Boot: 1, Seq: 1}, CreateDatabase{Name: "demo", Options: o})
		if err != nil || r.Err != nil || r.Number != uint64(firstVgroup) {
			t.Fatalf("got %+v, %v, want vgroup %d", r, err, firstVgroup)
		}
	}
	g, _ := out.m.View().Group(firstVgroup)
	if on := g.Data(); len(on) != 2 || on[0].Dnode != 1 || on[1].Dnode != 3 {
		t.Errorf("the vgroup has %+v, want dnodes 1 and 3", on)
	}
}

// The placements of concurrently created databases must account for each other's replicas.
func TestConcurrentCreateDatabase(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, out := newPlacementMaster(t, dir)
		o := DefaultOptions()
		o.Vgroups = 1
		var all sync.WaitGroup
		for _, name := range []string{"x", "y", "z"} {
			all.Go(func() {
				if r, err := s.proposeDatabase(t.Context(), Request{}, CreateDatabase{Name: name, Options: o}); err != nil || r.Err != nil {
					t.Errorf("%s: %+v, %v", name, r, err)
				}
			})
		}
		all.Wait()
		if load := out.m.View().replicaCounts(); !reflect.DeepEqual(load, map[id.Host]int{1: 1, 2: 1, 3: 1}) {
			t.Errorf("replicas by dnode: got %v, want one on each", load)
		}
	})
}

// place chooses the hosts of several new vgroups, and counts them in l.
func place(hosts []id.Host, l *balance.Layout, groups, replicas int) [][]id.Host {
	places := make([][]id.Host, groups)
	for i := range places {
		places[i] = l.Place(balance.Group{}, replicas, candidates(hosts))
	}
	return places
}
