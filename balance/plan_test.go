package balance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// TestPlans runs testdata/plans. Hosts are numbered from 1 and groups from 2, in input order.
// Sizes are in GiB and write rates in KiB/s. The first host of a group is its leader.
func TestPlans(t *testing.T) {
	datadriven.RunTest(t, "testdata/plans", func(t *testing.T, d *datadriven.TestData) string {
		var c Cluster
		for line := range strings.Lines(d.Input) {
			c.parseLine(t, strings.TrimSpace(line))
		}
		var out strings.Builder
		for _, m := range Plan(c) {
			fmt.Fprintf(&out, "%s of %d, %d GiB, from %d (%s) to %d (%s): %s\n", m.Kind, m.Group, m.Bytes/gib, m.From, m.FromLoad, m.To, m.ToLoad, m.Why())
		}
		if m, due := Due(c); due {
			return out.String() + "due: " + m.Why()
		}
		return out.String() + "not due"
	})
}

func (c *Cluster) parseLine(t *testing.T, line string) {
	command, args, err := datadriven.ParseLine(line)
	if err != nil {
		t.Fatal(err)
	}
	d := datadriven.TestData{CmdArgs: args}
	number := func(key string) (n uint64) {
		d.MaybeScanArgs(t, key, &n)
		return n
	}
	for range max(number("times"), 1) {
		if command == "host" {
			h := Host{ID: id.Host(len(c.Hosts) + 1), Disk: Disk{number("disk") * gib, number("free") * gib}, Drained: d.HasArg("drained")}
			d.MaybeScanArgs(t, "rack", &h.Rack)
			c.Hosts = append(c.Hosts, h)
			continue
		}
		g := Group{ID: id.Group(len(c.Groups) + 2), Size: Size{number("size") * gib, number("writes") << 10}}
		var on []int
		d.ScanArgs(t, "on", &on)
		for _, n := range on {
			g.Hosts = append(g.Hosts, id.Host(n))
		}
		g.Leader = g.Hosts[0]
		c.Groups = append(c.Groups, g)
	}
}

// expandedCluster returns a cluster with 10,000 groups on its first two hosts. The other hosts are
// empty.
func expandedCluster(hosts int) (c Cluster) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range hosts {
		c.Hosts = append(c.Hosts, Host{ID: id.Host(i + 1), Rack: fmt.Sprint(i % 4), Disk: Disk{20_000 * gib, 15_000 * gib}})
	}
	for i := range 10_000 {
		c.Groups = append(c.Groups, Group{ID: id.Group(i + 2), Hosts: []id.Host{1, 2}, Leader: 1, Size: Size{r.Uint64N(gib), r.Uint64N(10_000)}})
	}
	return c
}

// Many small groups are spread although no single move is significant. Half of the bytes must be
// copied, and the plan may copy at most 55%.
func TestTenThousandGroups(t *testing.T) {
	c := expandedCluster(4)
	var copied, all uint64
	for _, m := range Plan(c) {
		applyMove(t, Cluster{c.Hosts, c.Groups[m.Group-2:]}, m)
		copied += m.Bytes
	}
	for _, g := range c.Groups {
		all += 2 * g.Bytes
	}
	if copied > all*55/100 {
		t.Errorf("%d of %d bytes are copied", copied, all)
	}
	for _, h := range c.Hosts {
		if load := NewLayout(c).Load(h.ID); load < 0.95 || load > 1.05 {
			t.Errorf("host %d ends with %.2f of its fair share", h.ID, load)
		}
	}
}

func BenchmarkPlan(b *testing.B) {
	for _, hosts := range []int{4, 8} {
		b.Run(fmt.Sprintf("10000-groups-%d-hosts", hosts), func(b *testing.B) {
			c := expandedCluster(hosts)
			for b.Loop() {
				Plan(c)
			}
		})
	}
}
