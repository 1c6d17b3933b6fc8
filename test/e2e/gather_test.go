package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// cluster is an arbitrator and any number of data hosts, as many of them as
// there may be with the metadata.
type cluster struct {
	t     *testing.T
	arb   *process
	hosts []*process
	c     *client.Client // of all hosts
	more  []string       // lines of the configuration of each host
}

// gather starts a cluster without any database, and waits until it is whole.
func gather(t *testing.T, hosts int, more ...string) *cluster {
	t.Helper()
	cl := &cluster{t: t, arb: newArbitrator(t).Start(), more: more}
	for range hosts {
		cl.add()
	}
	serving(t, cl.hosts[0])
	cl.c = dial(t, cl.hosts...)
	for _, h := range cl.hosts[1:] {
		query(t, cl.c, "CREATE DNODE '"+h.Peer+"'")
	}
	await(t, "all hosts are in", cl.ready)
	return cl
}

// add starts another data host, which nobody has let in yet.
func (cl *cluster) add() *process {
	cl.t.Helper()
	first := ""
	if len(cl.hosts) > 0 {
		first = cl.hosts[0].Peer
	}
	h := newHost(cl.t, first, cl.arb.Peer, cl.more...)
	h.Configure("numOfMnodes 3")
	cl.hosts = append(cl.hosts, h.Start())
	return h
}

// ready reports whether all hosts are, and as many as should hold the metadata
// do. The arbitrator may be asked by nobody.
func (cl *cluster) ready() bool {
	mnodes, err := cl.c.Query(context.Background(), "SHOW MNODES")
	if err != nil || len(mnodes.Data) != min(3, len(cl.hosts)) || !only(cl.t, cl.c, "SHOW MNODES", "role", "master", "slave") {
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

// shortPauses lets the vgroups of a dropped dnode follow each other at once.
var shortPauses = []string{"balanceInterval 1", "balance 0"}
