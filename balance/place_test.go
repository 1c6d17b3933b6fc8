package balance

import (
	"reflect"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

const gib = 1 << 30

func allCandidates(c Cluster) (list []Candidate) {
	for _, h := range c.Hosts {
		list = append(list, Candidate{ID: h.ID})
	}
	return list
}

func TestPlace(t *testing.T) {
	type places = [][]id.Host
	two, three := []Host{{ID: 1}, {ID: 2}}, []Host{{ID: 1}, {ID: 2}, {ID: 3}}
	on := func(bytes uint64, hosts ...id.Host) Group { return Group{Hosts: hosts, Size: Size{Bytes: bytes}} }
	uneven := []Group{on(9*gib, 1), on(gib, 2), on(gib, 2)}
	for _, tc := range []struct {
		name     string
		c        Cluster
		among    []Candidate // nil: all
		g        Group
		replicas int
		want     places // results of consecutive calls
	}{
		{"two hosts, two replicas: each group is on both", Cluster{Hosts: two}, nil, on(0), 2, places{{1, 2}, {1, 2}}},
		{"one host offline: groups start on the other", Cluster{Hosts: two}, []Candidate{{ID: 1}}, on(0), 2, places{{1}, {1}}},
		{"single replicas are spread evenly", Cluster{Hosts: two}, nil, on(0), 1, places{{1}, {2}, {1}, {2}}},
		{"pairs are spread evenly over an odd number of hosts", Cluster{Hosts: three}, nil, on(0), 2, places{{1, 2}, {3, 1}, {2, 3}}},
		{"a new host is filled first", Cluster{three, []Group{on(0, 1, 2), on(0, 1, 2)}}, nil, on(0), 1, places{{3}, {3}, {1}}},
		{"equal hosts are taken in the order given", Cluster{Hosts: two}, []Candidate{{ID: 2}, {ID: 1}}, on(0), 1, places{{2}}},
		{"rank takes precedence over load", Cluster{two, []Group{on(0, 2)}}, []Candidate{{1, 1}, {2, 0}}, on(0), 2, places{{2, 1}}},
		{"no hosts", Cluster{}, nil, on(0), 1, places{nil}},
		{"a replacement goes where the load is least", Cluster{two, uneven}, nil, on(gib), 1, places{{2}, {2}}},
		{"new groups are spread by replica count", Cluster{two, uneven}, nil, on(0), 1, places{{1}, {1}, {2}}},
		{"another rack goes before an empty host", Cluster{[]Host{{ID: 1, Rack: "7"}, {ID: 2, Rack: "7"}, {ID: 3, Rack: "8"}}, []Group{on(gib, 3)}}, nil, on(gib, 1), 1, places{{3}}},
		{"another site goes before another rack", Cluster{Hosts: []Host{{ID: 1, Site: "a", Rack: "7"}, {ID: 2, Site: "a", Rack: "8"}, {ID: 3, Site: "b", Rack: "7"}}}, nil, on(0), 2, places{{1, 3}, {2, 3}}},
		{"drained hosts and full disks come last", Cluster{Hosts: []Host{{ID: 1, Drained: true}, {ID: 2, Disk: Disk{100, 19}}, {ID: 3}}}, nil, on(0), 2, places{{3, 1}, {3, 2}}},
	} {
		if tc.among == nil {
			tc.among = allCandidates(tc.c)
		}
		l := NewLayout(tc.c)
		var got places
		for range tc.want {
			got = append(got, l.Place(tc.g, tc.replicas, tc.among))
		}
		if !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}

// FuzzPlace checks that a group gets as many distinct hosts as possible, and that no other host
// would reduce its crowding (M1).
func FuzzPlace(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for seed := range uint64(100) {
		f.Add(seed, uint8(seed%5))
	}
	f.Fuzz(func(t *testing.T, seed uint64, replicas uint8) {
		c := randomCluster(seed)
		place := NewLayout(c).Place(Group{}, int(replicas), allCandidates(c))
		if different := slices.Compact(slices.Sorted(slices.Values(place))); len(place) != min(int(replicas), len(c.Hosts)) || len(different) != len(place) {
			t.Fatalf("%d replicas on %d hosts: got %v", replicas, len(c.Hosts), place)
		}
		for _, h := range c.Hosts {
			if better := lessCrowded(c, place, h.ID); better != nil {
				t.Fatalf("got %v, but %v are less crowded: %+v", place, better, c.Hosts)
			}
		}
	})
}
