package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// layout is an operator's view of a cluster at one moment. Hosts are identified by machine name.
type layout struct {
	master string // of the mnode
	mnodes int    // mnode replicas that are in sync
	dnodes map[string]dnode
	groups []group
	tasks  []row // from SHOW TRANSACTIONS
}

type dnode struct{ id, status string }

type group struct {
	id       uint32
	database string
	hosts    []string // the most recently added is last
	master   string   // empty if there is none
	healthy  bool     // all replicas exist and are in sync
}

func (g group) moving() bool { return len(g.hosts) > replicasOf(g.database) }

// isPermanent reports whether g belongs to a database whose rows are checked, as opposed to one
// that is repeatedly created and dropped.
func (g group) isPermanent() bool { return g.database == "d" || g.database == registerDatabase }

// where returns the permanent vgroups that satisfy cond.
func (l layout) where(cond func(group) bool) []group {
	return slices.DeleteFunc(slices.Clone(l.groups), func(g group) bool { return !g.isPermanent() || !cond(g) })
}

// checkReady returns an error unless all of hosts have the status "ready".
func (l layout) checkReady(hosts []string) error {
	for _, name := range hosts {
		if l.dnodes[name].status != "ready" {
			return fmt.Errorf("%s is not ready: %v", name, l.dnodes)
		}
	}
	return nil
}

// checkSettled returns an error unless the dnodes are exactly hosts, every group is healthy, and no
// task is running.
func (l layout) checkSettled(hosts []string) error {
	maxMnodes := 3
	if *twoSites {
		maxMnodes = 4 // two in each site
	}
	broken := l.where(func(g group) bool { return !g.healthy })
	switch {
	case len(l.tasks) > 0:
		return fmt.Errorf("tasks still running: %v", l.tasks)
	case len(l.dnodes) != len(hosts):
		return fmt.Errorf("the dnodes are %v, want %v", l.dnodes, hosts)
	case l.mnodes != min(len(hosts), maxMnodes):
		return fmt.Errorf("%d of %d hosts have the metadata", l.mnodes, len(hosts))
	case len(broken) > 0:
		return fmt.Errorf("unhealthy vgroups: %+v", broken)
	}
	return l.checkReady(hosts)
}

// splitReplicas sorts the replicas on all hosts into the first and the second replica of each
// vgroup. It returns an error if a replica is missing or was left behind on a former host, or if
// a further replica differs from the first.
func (l layout) splitReplicas(held map[string]map[uint32]replica) (a, b map[uint32]replica, err error) {
	a, b = map[uint32]replica{}, map[uint32]replica{}
	places := map[uint32][]string{}
	for _, g := range l.groups {
		places[g.id] = g.hosts
	}
	for name, list := range held {
		for id, x := range list {
			switch slices.Index(places[id], name) {
			case 0:
				a[id] = x
			case 1:
				b[id] = x
			case -1:
				return nil, nil, fmt.Errorf("%s still holds vgroup %d, which is on %v", name, id, places[id])
			}
		}
	}
	if len(a) != len(places) || len(b) != len(places) {
		return nil, nil, fmt.Errorf("the hosts hold %d replicas of %d vgroups", len(a)+len(b), len(places))
	}
	for id, hosts := range places {
		for _, name := range hosts[2:] {
			if x, first := held[name][id], a[id]; x.Applied != first.Applied || x.Digest != first.Digest || x.Fault != "" {
				return nil, nil, fmt.Errorf("vgroup %d: %s has %+v, but %s has %+v", id, name, x, hosts[0], first)
			}
		}
	}
	return a, b, nil
}

// layoutAt returns the layout as reported by one host.
func (cl *cluster) layoutAt(ctx context.Context, host string) (l layout, err error) {
	show := func(what string) (rows []row) {
		if err == nil {
			rows, err = query(ctx, cl.load.client, cl.EndPoint(host), "SHOW "+what)
		}
		return rows
	}
	names := map[string]string{} // by dnode ID
	l.dnodes = map[string]dnode{}
	for _, r := range show("DNODES") {
		for _, name := range fourHosts {
			if r["end_point"] == cl.PeerEndPoint(name) {
				names[r["id"]], l.dnodes[name] = name, dnode{r["id"], r["status"]}
			}
		}
	}
	for _, r := range show("MNODES") {
		if r["role"] == "master" {
			l.master = names[r["id"]]
		}
		if r["role"] == "master" || r["role"] == "slave" {
			l.mnodes++
		}
	}
	for _, r := range show("VGROUPS") {
		l.groups = append(l.groups, groupOf(r, names))
	}
	l.tasks = show("TRANSACTIONS")
	return l, err
}

// groupOf parses a row of SHOW VGROUPS.
func groupOf(r row, names map[string]string) group {
	id, _ := strconv.ParseUint(r["vgId"], 10, 32) // the column is an INT
	g := group{id: uint32(id), database: r["db_name"]}
	for i := 1; r[fmt.Sprintf("v%d_dnode", i)] != ""; i++ {
		name := names[r[fmt.Sprintf("v%d_dnode", i)]]
		g.hosts = append(g.hosts, name)
		if r[fmt.Sprintf("v%d_status", i)] == "master" {
			g.master = name
		}
	}
	want := replicasOf(g.database)
	g.healthy = len(g.hosts) == want && g.master != "" && r["onlines"] == strconv.Itoa(want) && r["mode"] == "sync" && r["arbitrator"] == "idle"
	return g
}

// row maps column names to the cells of a row that are not NULL.
type row map[string]string

// query runs a statement once. A refusal is a *client.Error.
func query(ctx context.Context, c *http.Client, endPoint, statement string) ([]row, error) {
	body, err := rig.PostSQL(ctx, c, endPoint, statement)
	if err != nil {
		return nil, err
	}
	var answer struct {
		Code    int
		Desc    string
		Columns [][]any `json:"column_meta"`
		Data    [][]any
	}
	decoder := json.NewDecoder(strings.NewReader(body))
	decoder.UseNumber()
	if err := decoder.Decode(&answer); err != nil {
		return nil, fmt.Errorf("read the answer to %s: %w", statement, err)
	}
	if answer.Code != 0 {
		return nil, &client.Error{Code: answer.Code, Text: answer.Desc}
	}
	rows := make([]row, len(answer.Data))
	for i, cells := range answer.Data {
		rows[i] = row{}
		for j, cell := range cells {
			if cell != nil {
				rows[i][client.Text(answer.Columns[j][0])] = client.Text(cell)
			}
		}
	}
	return rows, nil
}

// refusedWith reports whether an error is a refusal with one of these codes.
func refusedWith(err error, codes ...int) bool {
	var refusal *client.Error
	return errors.As(err, &refusal) && slices.Contains(codes, refusal.Code)
}
