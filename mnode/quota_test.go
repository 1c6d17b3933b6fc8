package mnode

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

func TestCreateDatabaseWithinSupportVnodes(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, out := newPlacementMaster(t, dir)
		limits := map[id.Host]int{1: 1, 2: 4, 3: 3}
		for i, u := range []id.UUID{uuidA, uuidB, uuidC} {
			n := id.Host(i + 1)
			if _, err := s.Report(Report{Dnode: n, UUID: u, Level: level.Newest, Quota: Quota{MaxVnodes: limits[n]}}); err != nil {
				t.Fatal(err)
			}
		}
		o := DefaultOptions()
		o.Replica, o.Vgroups = 2, 1
		create := func(seq uint64, name string) error {
			r, err := s.proposeDatabase(t.Context(), Request{Boot: 1, Seq: seq}, CreateDatabase{Name: name, Options: o})
			return errors.Join(err, r.Error())
		}
		if err := create(1, "first"); err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for i := range uint64(8) {
			all.Go(func() {
				if err := create(2+i, fmt.Sprint("d", i)); err != nil && !errors.Is(err, &Error{Code: CodeOutOfVnodes}) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if load := out.m.View().replicaCounts(); !maps.Equal(load, limits) {
			t.Errorf("replicas by dnode: got %v, want %v", load, limits)
		}
		if err := create(1, "first"); err != nil {
			t.Errorf("repetition: %v", err)
		}
		if err := create(20, "first"); !errors.Is(err, &Error{Code: CodeDatabaseExists}) {
			t.Errorf("existing database: got %v, want CodeDatabaseExists", err)
		}
	})
}

func TestTrashCountsTowardsSupportVnodes(t *testing.T) {
	w := pairToSplit(t)
	f := Facts{Hosts: map[id.Host]ReceivedReport{1: {Report: Report{Quota: Quota{MaxVnodes: w.v.Vnodes(1)}}}}}
	next := CreateDatabase{Name: "next", Options: DefaultOptions()}
	w.commit(DropDatabase{Name: "d", Grace: Grace{1, 2}})
	if _, err := placeDatabase(next, w.v, &f, []id.Host{1}); !errors.Is(err, &Error{Code: CodeOutOfVnodes}) {
		t.Errorf("after DROP: got %v, want CodeOutOfVnodes", err)
	}
	w.commit(PurgeDatabase{Name: "d", Dropped: 1})
	if _, err := placeDatabase(next, w.v, &f, []id.Host{1}); err != nil {
		t.Errorf("after PURGE: %v", err)
	}
}

func TestSplitWithinQuota(t *testing.T) {
	w := pairToSplit(t)
	old := w.splitDB().Groups
	tables := map[id.Group]int64{}
	for _, g := range old {
		tables[g] = 10 << 20
	}
	total := Quota{CatalogBytes: tables}.CatalogTotal()
	report := func(q Quota) {
		h := w.facts.Hosts[2]
		h.Report.Quota = q
		w.facts.Hosts[2] = h
	}
	for _, c := range []struct {
		quota Quota
		want  string
	}{
		{Quota{MaxVnodes: 3*len(old) - 1}, "supportVnodes"},
		{Quota{MaxCatalogBytes: 2*total - 1, CatalogBytes: tables}, "catalogMemory"},
		{Quota{MaxVnodes: 3 * len(old), MaxCatalogBytes: 2 * total, CatalogBytes: tables}, "<nil>"},
	} {
		report(c.quota)
		if got := fmt.Sprint(w.split(2 * len(old))); !strings.Contains(got, c.want) {
			t.Fatalf("%+v: got %s, want %s", c.quota, got, c.want)
		}
	}
	report(Quota{MaxCatalogBytes: total / 2, CatalogBytes: tables})
	if p := (&planner{now: w.now, v: w.v, f: &w.facts}); p.exhaustedResource(w.splitDB()) == "" {
		t.Error("the split continues at twice the limit")
	}
}
