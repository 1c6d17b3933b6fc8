package balance

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// randomCluster returns a cluster whose hosts and groups are numbered from 1. Group 1 is the
// metadata group.
func randomCluster(seed uint64) (c Cluster) {
	r := rand.New(rand.NewPCG(seed, 17))
	sites, racks := []string{"", "a", "b"}[:1+r.IntN(3)], []string{"", "7", "8", "9"}[:1+r.IntN(4)]
	for i := range 1 + r.IntN(7) {
		c.Hosts = append(c.Hosts, Host{ID: id.Host(i + 1), Site: sites[r.IntN(len(sites))], Rack: racks[r.IntN(len(racks))]})
	}
	c.Hosts[0].Drained = r.IntN(10) == 0
	old, bytes, written := 1+r.IntN(len(c.Hosts)), r.IntN(40), r.IntN(26)
	held := make([]uint64, len(c.Hosts))
	for i := range 1 + r.IntN(1<<r.IntN(7)) {
		g := Group{ID: id.Group(i + 1)}
		if g.ID != id.Mnode {
			g.Size = Size{r.Uint64N(1<<bytes) >> r.IntN(4), r.Uint64N(1<<written) >> r.IntN(8)}
		}
		for _, h := range r.Perm(old)[:1+r.IntN(min(old, 3))] {
			g.Hosts = append(g.Hosts, id.Host(h+1))
			held[h] += g.Bytes
		}
		if g.Leader, g.LeaderPinned = slices.Min(g.Hosts), r.IntN(20) == 0; r.IntN(20) == 0 {
			g.Pinned = []id.Host{g.Hosts[0]}
		}
		c.Groups = append(c.Groups, g)
	}
	for i := range len(c.Hosts) * r.IntN(2) {
		free := 1 + r.Uint64N(2*slices.Max(held)+1)
		c.Hosts[i].Disk = Disk{held[i] + free, free}
	}
	return c
}

// sharedDomains returns the number of host pairs that share a site and the number that share a
// rack.
func sharedDomains(c Cluster, hosts []id.Host) []int {
	n := []int{0, 0}
	for i, a := range hosts {
		for _, b := range hosts[:i] {
			x, y := c.Hosts[a-1], c.Hosts[b-1]
			if x.Site != "" && x.Site == y.Site {
				n[0]++
			}
			if x.Rack != "" && x.Rack == y.Rack && x.Site == y.Site {
				n[1]++
			}
		}
	}
	return n
}

// lessCrowded returns hosts with one of them replaced by another, if that reduces the number of
// shared failure domains. Otherwise it returns nil.
func lessCrowded(c Cluster, hosts []id.Host, another id.Host) []id.Host {
	for i := range hosts {
		with := slices.Clone(hosts)
		with[i] = another
		if !slices.Contains(hosts, another) && slices.Compare(sharedDomains(c, with), sharedDomains(c, hosts)) < 0 {
			return with
		}
	}
	return nil
}

func hasSpace(h Host, bytes uint64) bool {
	return h.DiskBytes == 0 || 5*(h.DiskBytes-h.FreeBytes+bytes) <= 4*h.DiskBytes
}

// applyMove applies m to c. It fails the test if the move is invalid or violates M1.
func applyMove(t *testing.T, c Cluster, m Move) {
	g := &c.Groups[slices.IndexFunc(c.Groups, func(g Group) bool { return g.ID == m.Group })]
	if m.Kind == Leader {
		if g.Leader != m.From || g.LeaderPinned || !slices.Contains(g.Hosts, m.To) {
			t.Fatalf("invalid move %+v for group %+v", m, g)
		}
		g.Leader = m.To
		return
	}
	from, to, was := &c.Hosts[m.From-1], &c.Hosts[m.To-1], sharedDomains(c, g.Hosts)
	pinned := m.Reason <= EmptyHost && slices.Contains(g.Pinned, m.From)
	if !slices.Contains(g.Hosts, m.From) || slices.Contains(g.Hosts, m.To) || m.Bytes != g.Bytes || pinned || to.Drained || !hasSpace(*to, g.Bytes) {
		t.Fatalf("invalid move %+v for group %+v and target %+v", m, g, to)
	}
	g.Hosts = append(slices.DeleteFunc(g.Hosts, func(n id.Host) bool { return n == m.From }), m.To)
	if slices.Compare(sharedDomains(c, g.Hosts), was) > 0 {
		t.Fatalf("M1: %+v increases crowding", m)
	}
	g.Pinned = append(g.Pinned, m.To)
	if g.Leader == m.From {
		g.Leader = g.Hosts[0]
	}
	if to.DiskBytes > 0 {
		from.FreeBytes, to.FreeBytes = from.FreeBytes+g.Bytes, to.FreeBytes-g.Bytes
	}
}

// FuzzPlan checks that a plan is executable, has no more replica moves than there are replicas,
// and preserves M1, M4 and M6.
func FuzzPlan(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range append(sample.Of(f, 0, 1000), 2048, 2461, 88766, 101710, 132534, 147776) { // the explicit seeds are regressions
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		c := randomCluster(seed)
		moves := Plan(c)
		if !reflect.DeepEqual(c, randomCluster(seed)) || !slices.Equal(moves, Plan(c)) {
			t.Fatal("Plan modified its input or is not deterministic")
		}
		if _, due := Due(c); due && len(moves) == 0 || len(c.Hosts) <= 2 && len(moves) > 0 {
			t.Fatalf("%d hosts, due: %v, and the plan is %+v", len(c.Hosts), due, moves)
		}
		replicaMoves, replicas := 0, 0
		for _, m := range moves {
			applyMove(t, c, m)
			if m.Kind == Replica {
				replicaMoves++
			}
		}
		for _, g := range c.Groups {
			replicas += len(g.Hosts)
			for _, h := range c.Hosts {
				if better := lessCrowded(c, g.Hosts, h.ID); better != nil && hasSpace(h, g.Bytes) && len(c.Hosts) > 2 && !c.Hosts[0].Drained {
					t.Fatalf("M1: group %d stays on %v, but %v are less crowded", g.ID, g.Hosts, better)
				}
			}
		}
		if replicaMoves > replicas {
			t.Fatalf("%d replica moves for %d replicas: %+v", replicaMoves, replicas, moves)
		}
		if again := Plan(c); len(again) > 0 {
			t.Fatalf("M4: after the plan there is another: %+v", again)
		}
		for _, h := range c.Hosts {
			checkStable(t, c, func(g Group) bool { return slices.Contains(g.Hosts, h.ID) })
			checkStable(t, c, func(g Group) bool { return !slices.Contains(g.Hosts, h.ID) })
			checkStable(t, c, func(g Group) bool { return g.Leader == h.ID })
		}
		checkConverges(t, c)
	})
}

// checkConverges clears the pins and plans again until the plan is empty. Replicas may move again,
// but no layout may recur, and M4 must finally hold without pins.
func checkConverges(t *testing.T, c Cluster) {
	for seen := map[string]bool{}; ; {
		for i := range c.Groups {
			c.Groups[i].Pinned = nil
		}
		moves := Plan(c)
		if len(moves) == 0 {
			break
		}
		layout := fmt.Sprint(c.Groups)
		if seen[layout] {
			t.Fatalf("M4: layout recurs: %s", layout)
		}
		seen[layout] = true
		for _, m := range moves {
			applyMove(t, c, m)
		}
	}
	for _, h := range c.Hosts {
		checkStable(t, c, func(g Group) bool { return slices.Contains(g.Hosts, h.ID) })
	}
}

// checkStable checks that no move is due if the write rate of the selected groups grows by 20% and
// that of all others shrinks by 20%.
func checkStable(t *testing.T, c Cluster, grows func(Group) bool) {
	c.Groups = slices.Clone(c.Groups)
	for i, g := range c.Groups {
		if grows(g) {
			c.Groups[i].WrittenPerSecond += g.WrittenPerSecond / 5
		} else {
			c.Groups[i].WrittenPerSecond -= g.WrittenPerSecond / 5
		}
	}
	if m, due := Due(c); due {
		t.Fatalf("M4: writes vary by a fifth, and %+v is due", m)
	}
}
