package plan

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/balance"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// A placement is chosen from an earlier View than the one that the command is applied to. If it is
// no longer valid, the command has no effect and its result is not cached.
func TestStalePlacementIsRejected(t *testing.T) {
	w := newTestCluster(t, true)
	for _, d := range []struct {
		endPoint string
		uuid     id.UUID
	}{{"b:6030", uuidB}, {"c:6030", uuidC}, {"d:6030", id.UUID{0xd}}} {
		n := id.Host(w.commit(command.CreateDnode{EndPoint: d.endPoint}).Number)
		w.addHost(n, d.uuid, d.endPoint)
	}
	w.commit(command.CreateDnode{EndPoint: "e:6030"}) // never joins
	w.commit(command.DropDnode{Dnode: 4})
	o := meta.DefaultOptions()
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
		v := w.v.Clone()
		r := command.Envelope{Request: meta.Request{Boot: 1, Seq: 1}, At: w.now, Command: command.CreateDatabase{Name: "demo", Options: o, Hosts: x.hosts}}.Apply(v, v.Index, v.Term)
		if (r.Err == nil) != x.taken || !x.taken && !errors.Is(r.Err, command.ErrStalePlacement) {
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
			for _, m := range g.DataMembers() {
				on = append(on, m.Dnode)
			}
			if !reflect.DeepEqual(on, x.hosts[i]) {
				t.Errorf("%s: vgroup %d is on dnodes %v, want %v", x.name, g.ID, on, x.hosts[i])
			}
		}
	}
}

// place chooses the hosts of several new vgroups, and counts them in l.
func place(hosts []id.Host, l *balance.Layout, groups, replicas int) [][]id.Host {
	places := make([][]id.Host, groups)
	for i := range places {
		places[i] = l.Place(balance.Group{}, replicas, candidates(hosts))
	}
	return places
}

func TestTrashCountsTowardsSupportVnodes(t *testing.T) {
	w := pairToSplit(t)
	f := Facts{Hosts: map[id.Host]ReceivedReport{1: {Report: Report{Quota: Quota{MaxVnodes: w.v.Vnodes(1)}}}}}
	next := command.CreateDatabase{Name: "next", Options: meta.DefaultOptions()}
	w.commit(command.DropDatabase{Name: "d", Grace: meta.Grace{Dropped: 1, Until: 2}})
	if _, err := PlaceDatabase(next, w.v, &f, []id.Host{1}); !errors.Is(err, &meta.Error{Code: errcode.OutOfVnodes}) {
		t.Errorf("after DROP: got %v, want errcode.OutOfVnodes", err)
	}
	w.commit(command.PurgeDatabase{Name: "d", Dropped: 1})
	if _, err := PlaceDatabase(next, w.v, &f, []id.Host{1}); err != nil {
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
	if p := (&planner{now: w.now, view: w.v, facts: &w.facts}); p.exhaustedResource(w.splitDB()) == "" {
		t.Error("the split continues at twice the limit")
	}
}
