package programs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

// A Cluster is one or more data hosts, and an arbitrator if there are several. Two hosts store the
// metadata, unless the configuration has "numOfMnodes 3". Tests embed it to add their own data and faults.
type Cluster struct {
	T          testing.TB
	Arbitrator *Process // nil for a single host
	Hosts      []*Process
	Client     *client.Client // connected to all hosts by Start; a test may replace it

	config []string
	mnodes int // expected replicas of the metadata; zero: according to config
}

// NewCluster configures a cluster but does not start it. config holds additional configuration
// lines for every host.
func NewCluster(t testing.TB, hosts int, config ...string) *Cluster {
	t.Helper()
	c := &Cluster{T: t, config: config}
	if hosts > 1 {
		c.Arbitrator = NewArbitrator(t)
	}
	for range hosts {
		c.AddHost()
	}
	return c
}

// NewSites is like NewCluster, with one host for each element of sites, which is "a" or "b". It
// uses the default numOfMnodes, so a cluster of 2 + 2 hosts has four replicas of the metadata.
func NewSites(t testing.TB, sites []string, config ...string) *Cluster {
	t.Helper()
	c := NewCluster(t, len(sites), append([]string{"numOfMnodes 3"}, config...)...)
	hosts := map[string]int{}
	for i, site := range sites {
		c.Hosts[i].Configure("labels dc=" + site)
		hosts[site]++
	}
	c.mnodes = 2 * min(2, hosts["a"], hosts["b"])
	return c
}

// StartSites starts the cluster that NewSites configures, and waits until it is healthy.
func StartSites(t testing.TB, sites ...string) *Cluster {
	t.Helper()
	c := NewSites(t, sites).Start()
	c.AwaitHealthy()
	return c
}

// AddHost configures another data host. It neither starts the host nor runs CREATE DNODE.
func (c *Cluster) AddHost() *Process {
	c.T.Helper()
	var first, arbitrator string
	if len(c.Hosts) > 0 {
		first = c.Hosts[0].Peer
	}
	if c.Arbitrator != nil {
		arbitrator = c.Arbitrator.Peer
	}
	h := NewHost(c.T, first, arbitrator)
	h.Configure(c.config...)
	c.Hosts = append(c.Hosts, h)
	return h
}

// Processes returns the arbitrator, if there is one, and the hosts.
func (c *Cluster) Processes() []*Process {
	if c.Arbitrator == nil {
		return slices.Clone(c.Hosts)
	}
	return append([]*Process{c.Arbitrator}, c.Hosts...)
}

// Start starts all processes, and waits until every host serves clients and has saved its join. It returns c.
func (c *Cluster) Start() *Cluster {
	c.T.Helper()
	for _, p := range c.Processes() {
		p.Start()
	}
	c.join()
	return c
}

// Join forms a cluster from two running hosts that a test has configured itself. It waits as
// Cluster.Start does, and returns a client for both.
func Join(t testing.TB, a, b *Process) *client.Client {
	t.Helper()
	c := &Cluster{T: t, Hosts: []*Process{a, b}}
	c.join()
	return c.Client
}

func (c *Cluster) join() {
	c.T.Helper()
	c.Client = Dial(c.T, c.Hosts...)
	serves := func(h *Process) bool { return AcceptsStatements(c.Client, h) }
	Await(c.T, "the first host serves", func() bool { return serves(c.Hosts[0]) })
	for _, h := range c.Hosts[1:] {
		Admit(c.T, c.Hosts[0], h)
	}
	Await(c.T, "all hosts have joined", func() bool {
		return c.Ready() && !slices.ContainsFunc(c.Hosts, func(h *Process) bool { return !serves(h) })
	})
	c.AwaitJoined()
}

// AwaitJoined waits until each host would restart as a member; see settled.CheckJoined.
func (c *Cluster) AwaitJoined() {
	c.T.Helper()
	for _, h := range c.settledHosts() {
		AwaitSeen(c.T, "the join is saved", func() (bool, string) {
			err := settled.CheckJoined(h.DataDir, len(c.Hosts), c.wantMnodes())
			return err == nil, fmt.Sprint(err)
		})
	}
}

// wantMnodes returns the number of hosts that should store the metadata.
func (c *Cluster) wantMnodes() int {
	configured := 2
	if slices.Contains(c.config, "numOfMnodes 3") {
		configured = 3
	}
	return cmp.Or(c.mnodes, min(configured, len(c.Hosts)))
}

// Ready reports whether all hosts are members and ready, and enough of them store the metadata.
// The arbitrator must be ready too, unless more than two hosts do not use it.
func (c *Cluster) Ready() bool {
	mnodes, err := c.Client.Query(context.Background(), "SHOW MNODES")
	if err != nil || len(mnodes.Data) != c.wantMnodes() || !ColumnHasOnly(c.T, c.Client, "SHOW MNODES", "role", "master", "slave") {
		return false
	}
	dnodes, err := c.Client.Query(context.Background(), "SHOW DNODES")
	if err != nil {
		return false
	}
	hosts := 0
	role, why := Column(c.T, dnodes, "role"), Column(c.T, dnodes, "offline reason")
	for i, status := range Column(c.T, dnodes, "status") {
		switch {
		case role[i] != "arb" && status != "offline" && (status == "ready" || len(c.Hosts) > 2): // larger tests drop and drain hosts
			hosts++
		case status != "ready" && (len(c.Hosts) <= 2 || !strings.HasPrefix(why[i], "not in use")):
			return false
		}
	}
	return hosts == len(c.Hosts)
}

// AwaitSettled waits until the cluster has finished its background work; see settled.Check.
func (c *Cluster) AwaitSettled() {
	c.T.Helper()
	c.await("the cluster is settled", settled.Check)
}

// AwaitHealthy waits until the cluster is in sync and any one machine may fail; see settled.CheckHealthy.
func (c *Cluster) AwaitHealthy() {
	c.T.Helper()
	c.await("the cluster is healthy", settled.CheckHealthy)
}

func (c *Cluster) await(what string, check func(context.Context, *client.Client, ...settled.Host) error) {
	c.T.Helper()
	AwaitSeen(c.T, what, func() (bool, string) {
		err := check(c.T.Context(), c.Client, c.settledHosts()...)
		return err == nil, fmt.Sprint(err)
	})
}

func (c *Cluster) settledHosts() []settled.Host {
	var hosts []settled.Host
	for _, h := range c.Hosts {
		host := settled.Host{HTTP: h.HTTP}
		if h.Dir != "" { // a host of a rig is known only by its address
			host.DataDir = filepath.Join(h.Dir, "data")
		}
		hosts = append(hosts, host)
	}
	return hosts
}

// RestartHosts stops all data hosts cleanly, and then starts them. It does not wait until they serve.
func (c *Cluster) RestartHosts() {
	c.T.Helper()
	for _, h := range c.Hosts {
		h.Stop()
	}
	for _, h := range c.Hosts {
		h.Start()
	}
}

// Master waits until the first vgroup of a database has a master, and returns its index in Hosts.
// The hosts must have joined in that order, as they do in Start.
func (c *Cluster) Master(database string) int {
	c.T.Helper()
	var dnode int64
	Await(c.T, "the first vgroup has a master", func() bool {
		rows := Query(c.T, c.Client, "SHOW "+database+".VGROUPS")
		if status := slices.Index(rows.Data[0], "master"); status > 0 {
			dnode, _ = rows.Int(0, status-1) // vN_dnode precedes vN_status
		}
		return dnode > 0
	})
	return int(dnode) - 1
}

// AcceptsStatements reports whether a host has started, even if it reaches no master.
func AcceptsStatements(c *client.Client, h *Process) bool {
	err := c.Ping(context.Background(), h.HTTP)
	e, ok := errors.AsType[*client.Error](err)
	return err == nil || ok && e.Code == client.CodeNoConnection
}
