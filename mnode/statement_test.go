package mnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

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
	applyAll(t, m, 2, command.BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash},
		command.CreateDnode{EndPoint: "b:6030"}, command.AdmitDnode{EndPoint: "b:6030", UUID: uuidB, Vouched: true},
		command.CreateDnode{EndPoint: "c:6030"}, command.AdmitDnode{EndPoint: "c:6030", UUID: uuidC, Vouched: true}, command.SetLevel{Level: level.Newest})
	m.LeaderChanged(2, uuidA, true)
	out := &instantExecutor{m: m}
	s := NewMaster(MasterConfig{Self: uuidA, Settings: oneMnode, Interval: time.Second}, m, out, slog.New(slog.DiscardHandler))
	for n, u := range []id.UUID{uuidA, uuidB, uuidC} {
		if _, err := s.Report(plan.Report{Dnode: id.Host(n + 1), UUID: u, Level: level.Newest}); err != nil {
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
	const firstVgroup = id.Mnode + 1
	s, out := newPlacementMaster(t, dir)
	out.before = func() { applyAll(t, out.m, out.m.Applied()+1, command.DropDnode{Dnode: 2}) }
	o := meta.DefaultOptions()
	o.Replica, o.Vgroups = 2, 1
	for range 2 { // the second call is a retry after a lost response
		r, err := s.proposeDatabase(t.Context(), meta.Request{Boot: 1, Seq: 1}, command.CreateDatabase{Name: "demo", Options: o})
		if err != nil || r.Err != nil || r.Number != uint64(firstVgroup) {
			t.Fatalf("got %+v, %v, want vgroup %d", r, err, firstVgroup)
		}
	}
	g, _ := out.m.View().Group(firstVgroup)
	if on := g.DataMembers(); len(on) != 2 || on[0].Dnode != 1 || on[1].Dnode != 3 {
		t.Errorf("the vgroup has %+v, want dnodes 1 and 3", on)
	}
}

// The placements of concurrently created databases must account for each other's replicas.
func TestConcurrentCreateDatabase(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, out := newPlacementMaster(t, dir)
		o := meta.DefaultOptions()
		o.Vgroups = 1
		var all sync.WaitGroup
		for _, name := range []string{"x", "y", "z"} {
			all.Go(func() {
				if r, err := s.proposeDatabase(t.Context(), meta.Request{}, command.CreateDatabase{Name: name, Options: o}); err != nil || r.Err != nil {
					t.Errorf("%s: %+v, %v", name, r, err)
				}
			})
		}
		all.Wait()
		if load := out.m.View().ReplicaCounts(); !reflect.DeepEqual(load, map[id.Host]int{1: 1, 2: 1, 3: 1}) {
			t.Errorf("replicas by dnode: got %v, want one on each", load)
		}
	})
}

func TestCreateDatabaseWithinSupportVnodes(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, out := newPlacementMaster(t, dir)
		limits := map[id.Host]int{1: 1, 2: 4, 3: 3}
		for i, u := range []id.UUID{uuidA, uuidB, uuidC} {
			n := id.Host(i + 1)
			if _, err := s.Report(plan.Report{Dnode: n, UUID: u, Level: level.Newest, Quota: plan.Quota{MaxVnodes: limits[n]}}); err != nil {
				t.Fatal(err)
			}
		}
		o := meta.DefaultOptions()
		o.Replica, o.Vgroups = 2, 1
		create := func(seq uint64, name string) error {
			r, err := s.proposeDatabase(t.Context(), meta.Request{Boot: 1, Seq: seq}, command.CreateDatabase{Name: name, Options: o})
			return errors.Join(err, r.Error())
		}
		if err := create(1, "first"); err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for i := range uint64(8) {
			all.Go(func() {
				if err := create(2+i, fmt.Sprint("d", i)); err != nil && !errors.Is(err, &meta.Error{Code: errcode.OutOfVnodes}) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if load := out.m.View().ReplicaCounts(); !maps.Equal(load, limits) {
			t.Errorf("replicas by dnode: got %v, want %v", load, limits)
		}
		if err := create(1, "first"); err != nil {
			t.Errorf("repetition: %v", err)
		}
		if err := create(20, "first"); !errors.Is(err, &meta.Error{Code: errcode.DatabaseExists}) {
			t.Errorf("existing database: got %v, want errcode.DatabaseExists", err)
		}
	})
}

func TestInternalCommandsAreRejected(t *testing.T) {
	s := &Master{mnode: &Mnode{}, cfg: MasterConfig{Self: uuidA}}
	s.mnode.mu.leads = true
	for _, c := range []command.Command{command.Recover{MetadataHost: 2}, command.NoteFailover{}} {
		if r, err := s.Exec(t.Context(), meta.Request{}, c); err != nil || !errors.Is(r.Error(), &meta.Error{Code: errcode.Invalid}) {
			t.Errorf("a client may send %T: %v, %v", c, r, err)
		}
	}
}

// A super table statement waits beyond defineTimeout only while its vgroups keep answering.
func TestDefineWaitsWhileVgroupsAnswer(t *testing.T) {
	for _, answering := range []bool{true, false} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			s, out := newPlacementMaster(t, dir)
			applyAll(t, out.m, out.m.Applied()+1, onFirstDnode("demo", ""))
			result := make(chan error, 1)
			go func() {
				_, err := s.define(t.Context(), meta.Request{Boot: 1, Seq: 1},
					command.Define{Database: "demo", Table: "st", Text: "CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (x INT)"})
				result <- err
			}()
			synctest.Wait()
			number := out.m.View().LastDefinition
			for g := range id.Group(4) {
				if answering || g == 0 {
					s.recordDefinitionStep(plan.DefinitionStep{Number: number, Group: g + 2}, nil)
				}
				time.Sleep(defineTimeout - time.Second)
			}
			applyAll(t, out.m, out.m.Applied()+1, command.EndDefinition{Number: number})
			if err := <-result; (err == nil) != answering {
				t.Errorf("vgroups keep answering: %t; got %v", answering, err)
			}
		})
	}
}
