package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// cluster is an arbitrator and any number of data hosts, up to three of which store the metadata.
type cluster struct {
	t           *testing.T
	arb         *process
	hosts       []*process
	c           *client.Client // connects to all hosts
	extraConfig []string       // added to the configuration of each host
}

// startCluster starts a cluster without databases and waits until it is ready.
func startCluster(t *testing.T, hosts int, extraConfig ...string) *cluster {
	t.Helper()
	cl := &cluster{t: t, arb: newArbitrator(t).Start(), extraConfig: extraConfig}
	for range hosts {
		cl.addHost()
	}
	awaitServing(t, cl.hosts[0])
	cl.c = dial(t, cl.hosts...)
	for _, h := range cl.hosts[1:] {
		query(t, cl.c, "CREATE DNODE '"+h.Peer+"'")
	}
	await(t, "all hosts have joined", cl.ready)
	return cl
}

// addHost starts another data host. It does not run CREATE DNODE.
func (cl *cluster) addHost() *process {
	cl.t.Helper()
	first := ""
	if len(cl.hosts) > 0 {
		first = cl.hosts[0].Peer
	}
	h := newHost(cl.t, first, cl.arb.Peer, cl.extraConfig...)
	h.Configure("numOfMnodes 3")
	cl.hosts = append(cl.hosts, h.Start())
	return h
}

// ready reports whether no host is offline and the expected number of hosts store the metadata. The
// arbitrator may be ready or not in use.
func (cl *cluster) ready() bool {
	mnodes, err := cl.c.Query(context.Background(), "SHOW MNODES")
	if err != nil || len(mnodes.Data) != min(3, len(cl.hosts)) || !columnHasOnly(cl.t, cl.c, "SHOW MNODES", "role", "master", "slave") {
		return false
	}
	dnodes, err := cl.c.Query(context.Background(), "SHOW DNODES")
	if err != nil || len(dnodes.Data) != len(cl.hosts)+1 {
		return false
	}
	status, why := column(cl.t, dnodes, "status"), column(cl.t, dnodes, "offline reason")
	last := len(cl.hosts)
	return !slices.Contains(status[:last], "offline") && (status[last] == "ready" || strings.HasPrefix(why[last], "not in use"))
}

// fastMoveConfig shortens the pause between the moves of a dropped dnode's vgroups.
var fastMoveConfig = []string{"balanceInterval 1", "balance 0"}
