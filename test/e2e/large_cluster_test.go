package e2e

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// largeCluster is a cluster of more than two data hosts. It has one database for each possible
// replica count, with one table in each.
type largeCluster struct {
	*cluster
	rows int // rounds of writes acknowledged so far
}

// newLargeCluster starts a largeCluster and waits until it is in sync.
func newLargeCluster(t *testing.T, hosts int) *largeCluster {
	t.Helper()
	g := &largeCluster{cluster: startCluster(t, hosts)}
	g.Client = dialLongTimeout(t, g.Hosts...)
	for replicas := 1; replicas <= hosts; replicas++ {
		query(t, g.Client, fmt.Sprintf("CREATE DATABASE r%d REPLICA %d VGROUPS %d", replicas, replicas, hosts))
		query(t, g.Client, fmt.Sprintf("CREATE TABLE r%d.t (ts TIMESTAMP, n BIGINT)", replicas))
	}
	g.awaitInSync()
	return g
}

// dialLongTimeout returns a client that lets a single attempt use the whole timeout, because hosts
// on a busy machine respond slowly.
func dialLongTimeout(t testing.TB, hosts ...*process) *client.Client {
	t.Helper()
	config := client.DefaultConfig()
	config.TryTimeout = config.Timeout
	return programs.DialWith(t, config, hosts...)
}

// write inserts a row into every table whose database has at least the given number of replicas.
func (g *largeCluster) write(replicas int) {
	g.T.Helper()
	for r := replicas; r <= len(g.Hosts); r++ {
		query(g.T, g.Client, fmt.Sprintf("INSERT INTO r%d.t VALUES (%d, %d)", r, 1_700_000_000_000+g.rows, g.rows))
	}
	g.rows++
}

// awaitInSync waits until the cluster is settled and fully available.
func (g *largeCluster) awaitInSync() {
	g.T.Helper()
	g.AwaitSettled()
	await(g.T, "the cluster is fully available", func() bool { return columnHasOnly(g.T, g.Client, "SHOW CLUSTER ALIVE", "status", "1") })
}

// checkIntact compares the stored rows with the acknowledged ones, and the replicas of each group
// with each other. missing is the number of rounds that skipped the single-replica table.
func (g *largeCluster) checkIntact(missing int) {
	g.T.Helper()
	for r := 1; r <= len(g.Hosts); r++ {
		want := int64(g.rows)
		if r == 1 {
			want -= int64(missing)
		}
		if n, _ := query(g.T, g.Client, fmt.Sprintf("SELECT COUNT(*) FROM r%d.t", r)).Int(0, 0); n != want {
			g.T.Errorf("replica %d: %d rows, %d were acknowledged", r, n, want)
		}
	}
	if groups, want := checkSameReplicas(g.T, g.Client, g.Hosts), len(g.Hosts)*len(g.Hosts); groups != want {
		g.T.Errorf("%d groups, want %d", groups, want)
	}
}

// checkSameReplicas waits until the replicas of each group have applied the same entries, and
// compares their digests. It returns the number of groups.
func checkSameReplicas(t testing.TB, c *client.Client, hosts []*process) (groups int) {
	t.Helper()
	var byGroup map[uint32][]client.Vnode
	await(t, "the replicas of each group have applied the same entries", func() bool {
		byGroup = map[uint32][]client.Vnode{}
		for _, h := range hosts {
			list, err := c.Vnodes(context.Background(), h.HTTP)
			if err != nil {
				return false
			}
			for _, v := range list {
				byGroup[v.Group] = append(byGroup[v.Group], v)
			}
		}
		for _, list := range byGroup {
			if slices.ContainsFunc(list, func(v client.Vnode) bool { return v.Applied != list[0].Applied }) {
				return false
			}
		}
		return true
	})
	for group, list := range byGroup {
		for _, v := range list {
			if v.Digest != list[0].Digest {
				t.Errorf("group %d: digests differ at entry %d", group, v.Applied)
			}
		}
	}
	return len(byGroup)
}

// checkSurvivesEachKill kills each process in turn. Databases with at least two replicas must keep
// accepting writes, and no acknowledged row may be missing after the process restarts.
func (g *largeCluster) checkSurvivesEachKill() {
	g.T.Helper()
	missing := 0
	for _, victim := range append([]*process{g.Arbitrator}, g.Hosts...) {
		g.write(1)
		victim.StopWith(syscall.SIGKILL)
		for range 5 {
			g.write(2) // the only replica of the first table may be on the victim
			missing++
		}
		victim.Start()
		g.awaitInSync()
		g.checkIntact(missing)
	}
}

func TestThreeHosts(t *testing.T) {
	t.Parallel()
	newLargeCluster(t, 3).checkSurvivesEachKill()
}

func TestFourHosts(t *testing.T) {
	t.Parallel()
	g := newLargeCluster(t, 4)
	checkRejected(t, g.Client, "CREATE DATABASE r5 REPLICA 5", 0x2619, "1 to 4")
	g.checkSurvivesEachKill()
}
