package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// cluster is a pair and its arbitrator. Each keeps its directory and its address across versions.
type cluster struct{ *programs.Cluster }

// newCluster starts a cluster with the programs in the directory version.
func newCluster(t *testing.T, version string, config ...string) *cluster {
	c := &cluster{programs.NewCluster(t, 2, config...)}
	for _, p := range c.Processes() {
		p.BinDir = version
	}
	c.Start()
	c.must("CREATE DATABASE d REPLICA 2")
	c.must("CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	c.awaitHealthy()
	return c
}

// restartWith stops a program gracefully and starts another version of it.
func restartWith(p *programs.Process, version string) {
	p.Stop()
	p.BinDir = version
	p.Start()
}

// upgrade restarts one machine with version, and waits until the next one may follow.
func (c *cluster) upgrade(p *programs.Process, version string) {
	c.T.Helper()
	restartWith(p, version)
	c.awaitHealthy()
}

func (c *cluster) awaitLevel(want level.Level) {
	c.T.Helper()
	programs.Await(c.T, "the level rises", func() bool { return c.level() == want })
}

func (c *cluster) must(statement string) *client.Rows {
	c.T.Helper()
	return programs.Query(c.T, c.Client, statement)
}

// awaitHealthy waits for what an operator checks before upgrading the next machine. Both hosts must
// be connected to the arbitrator, and each must report that everything is available and in sync
// and that any machine may fail.
func (c *cluster) awaitHealthy() {
	c.T.Helper()
	programs.AwaitSeen(c.T, "the arbitrator has both hosts", func() (bool, string) {
		s, err := c.Arbitrator.ArbitratorStatus()
		if err != nil || len(s.Clusters) != 1 {
			return false, fmt.Sprintf("%+v, %v", s, err)
		}
		hosts := s.Clusters[0].Hosts
		disconnected := func(h arbitrator.HostStatus) bool { return !h.Connected }
		return len(hosts) == 2 && !slices.ContainsFunc(hosts, disconnected), fmt.Sprintf("%+v", hosts)
	})
	c.AwaitHealthy()
}

// level returns the feature level of the cluster.
func (c *cluster) level() level.Level {
	rows := c.must("SHOW CLUSTER")
	n, _ := rows.Int(0, rows.Index("level"))
	return level.Level(n)
}

// versions returns the versions that the hosts report.
func (c *cluster) versions() string {
	rows := c.must("SHOW DNODES")
	var list []string
	for row := range rows.Data {
		if at := rows.Index("version"); at >= 0 && rows.Text(row, at) != "" {
			list = append(list, rows.Text(row, at))
		}
	}
	return strings.Join(list, " ")
}
