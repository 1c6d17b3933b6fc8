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
	"github.com/tarbitrator/tarbitrator/test/rig"
)

// layout is what an operator sees of a cluster at one moment. Hosts have the names of
// their machines.
type layout struct {
	master string // of the mnode
	mnodes int    // replicas of it that are in sync
	dnodes map[string]dnode
	groups []group
	tasks  []row // of SHOW TRANSACTIONS
}

type dnode struct{ id, status string }

type group struct {
	id       uint32
	database string
	hosts    []string // the one that came last is last
	master   string   // empty: none
	whole    bool     // two replicas, in sync
}

func (g group) moving() bool { return len(g.hosts) > 2 }

// lasting tells the vgroups whose rows are checked from those that come and go.
func (g group) lasting() bool { return g.database == "d" || g.database == registerDatabase }

// where returns the lasting vgroups of which something is so.
func (l layout) where(so func(group) bool) []group {
	return slices.DeleteFunc(slices.Clone(l.groups), func(g group) bool { return !g.lasting() || !so(g) })
}

// ready wants these hosts to be members that report.
func (l layout) ready(hosts []string) error {
	for _, name := range hosts {
		if l.dnodes[name].status != "ready" {
			return fmt.Errorf("%s is not ready: %v", name, l.dnodes)
		}
	}
	return nil
}

// atRest wants exactly these hosts, every group whole, and nothing under way.
func (l layout) atRest(hosts []string) error {
	const mostMnodes = 3
	broken := l.where(func(g group) bool { return !g.whole })
	switch {
	case len(l.tasks) > 0:
		return fmt.Errorf("still under way: %v", l.tasks)
	case len(l.dnodes) != len(hosts):
		return fmt.Errorf("the dnodes are %v, want %v", l.dnodes, hosts)
	case l.mnodes != min(len(hosts), mostMnodes):
		return fmt.Errorf("%d of %d hosts have the metadata", l.mnodes, len(hosts))
	case len(broken) > 0:
		return fmt.Errorf("not whole: %+v", broken)
	}
	return l.ready(hosts)
}

// sides sorts what each host holds into the first and the second replicas of the vgroups.
// No replica may be missing, and none left behind.
func (l layout) sides(held map[string]map[uint32]replica) (a, b map[uint32]replica, err error) {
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
			default:
				return nil, nil, fmt.Errorf("%s still holds vgroup %d, which is on %v", name, id, places[id])
			}
		}
	}
	if len(a) != len(places) || len(b) != len(places) {
		return nil, nil, fmt.Errorf("the hosts hold %d replicas of %d vgroups", len(a)+len(b), len(places))
	}
	return a, b, nil
}

// layoutAt asks one host.
func (cl *cluster) layoutAt(ctx context.Context, host string) (l layout, err error) {
	show := func(what string) (rows []row) {
		if err == nil {
			rows, err = query(ctx, cl.load.client, cl.EndPoint(host), "SHOW "+what)
		}
		return rows
	}
	names := map[string]string{} // by the id of the dnode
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

// groupOf reads a row of SHOW VGROUPS.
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
	g.whole = len(g.hosts) == 2 && g.master != "" && r["onlines"] == "2" && r["mode"] == "sync" && r["feed"] == "shut"
	return g
}

// row is the cells of a row that are not NULL, by the names of their columns.
type row map[string]string

// query runs a statement once. A refusal is a *client.Error.
func query(ctx context.Context, c *http.Client, endPoint, statement string) ([]row, error) {
	body, err := rig.Ask(ctx, c, endPoint, statement)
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
