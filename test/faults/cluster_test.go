package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

func TestMain(m *testing.M) { os.Exit(rig.Tests(m)) }

// cluster is a pair with its arbitrator and four tables in two vgroups. It tracks the number of
// acknowledged rows in each table.
type cluster struct {
	*rig.Rig
	t       *testing.T
	clients map[string]*client.Client
	rows    int
}

const tables = 4

func table(i int) string { return fmt.Sprintf("d.t%d", i) }

// shortRetryWait makes hosts report quickly that they have no master.
const shortRetryWait = "maxRetryWaitTime 2s"

// newCluster marks the test as parallel and starts a cluster.
func newCluster(t *testing.T, o rig.Options) *cluster {
	t.Helper()
	t.Parallel()
	return startCluster(t, o)
}

// startCluster starts a cluster and waits until it is healthy.
func startCluster(t *testing.T, o rig.Options) *cluster {
	t.Helper()
	if !slices.ContainsFunc(o.Config, func(line string) bool { return strings.HasPrefix(line, "maxRetryWaitTime") }) {
		o.Config = append(o.Config, shortRetryWait)
	}
	cl := newMachines(t, o)
	cl.bootstrap()
	return cl
}

// newMachines creates the machines of a cluster, and starts no program.
func newMachines(t *testing.T, o rig.Options) *cluster {
	t.Helper()
	o.Bin = rig.Bin()
	r, err := rig.New(t.TempDir(), o)
	if err != nil {
		t.Fatal(err)
	}
	cl := &cluster{Rig: r, t: t, clients: map[string]*client.Client{}}
	t.Cleanup(func() {
		if t.Failed() {
			for _, name := range rig.AllMachines {
				log, _ := os.ReadFile(r.Log(name))
				t.Logf("log of %s:\n%s", name, log)
			}
		}
		for _, c := range cl.clients {
			c.Close()
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	return cl
}

// bootstrap forms the cluster, creates its tables, and waits until it is healthy.
func (cl *cluster) bootstrap() {
	cl.t.Helper()
	ctx, cancel := context.WithTimeout(cl.t.Context(), waitTimeout)
	defer cancel()
	cl.must(cl.Up(ctx))
	cl.must(cl.SQL(ctx, rig.A, "CREATE DATABASE d REPLICA 2 VGROUPS 2"))
	for i := range tables {
		cl.must(cl.SQL(ctx, rig.A, "CREATE TABLE "+table(i)+" (ts TIMESTAMP, n BIGINT)"))
	}
	cl.awaitHealthy()
}

// must fails the test if any of errs is not nil.
func (cl *cluster) must(errs ...error) {
	cl.t.Helper()
	if err := errors.Join(errs...); err != nil {
		cl.t.Fatal(err)
	}
}

// waitTimeout limits every wait. It is generous because test machines are busy.
const waitTimeout = 40 * time.Second

// await polls until cond returns true.
func (cl *cluster) await(what string, cond func() bool) {
	cl.t.Helper()
	cl.awaitWithin(waitTimeout, what, cond)
}

func (cl *cluster) awaitWithin(timeout time.Duration, what string, cond func() bool) {
	cl.t.Helper()
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if cond() {
			return
		}
	}
	cl.t.Fatalf("%s: not within %v", what, timeout)
}

// clientFor returns a client of the named hosts that tries them in order.
func (cl *cluster) clientFor(names ...string) *client.Client {
	key := strings.Join(names, " ")
	if cl.clients[key] == nil {
		c, err := cl.Client(names...)
		cl.must(err)
		cl.clients[key] = c
	}
	return cl.clients[key]
}

// both returns a client of both hosts.
func (cl *cluster) both() *client.Client { return cl.clientFor(rig.A, rig.B) }

// query runs a statement that must succeed, possibly after the client's retries.
func (cl *cluster) query(c *client.Client, statement string) *client.Rows {
	cl.t.Helper()
	rows, err := c.Query(cl.t.Context(), statement)
	if err != nil {
		cl.t.Fatalf("%s: %v", statement, err)
	}
	return rows
}

// write inserts five rows into every table through the named hosts.
func (cl *cluster) write(names ...string) {
	cl.t.Helper()
	for range 5 {
		for i := range tables {
			cl.query(cl.clientFor(names...), fmt.Sprintf("INSERT INTO %s VALUES (%d, %d)", table(i), 1_700_000_000_000+cl.rows, cl.rows))
		}
		cl.rows++
	}
}

// writeMany inserts the given number of rows into every table, with one statement per table.
func (cl *cluster) writeMany(name string, rows int) {
	cl.t.Helper()
	var values strings.Builder
	for i := cl.rows; i < cl.rows+rows; i++ {
		fmt.Fprintf(&values, " (%d, %d)", 1_700_000_000_000+i, i*7919%100_003)
	}
	for i := range tables {
		cl.query(cl.clientFor(name), "INSERT INTO "+table(i)+" VALUES"+values.String())
	}
	cl.rows += rows
}

// rawResponse sends a statement to one host without retries. It returns the response body or the
// text of the error.
func (cl *cluster) rawResponse(name, statement string) string {
	cl.t.Helper()
	ctx, cancel := context.WithTimeout(cl.t.Context(), waitTimeout)
	defer cancel()
	body, err := rig.PostSQL(ctx, http.DefaultClient, cl.EndPoint(name), statement)
	if err != nil {
		return err.Error()
	}
	return body
}

// awaitRefusesAll waits until a host refuses both reads and writes with the given reasons. Such a
// refusal guarantees that nothing is stored, which checkIntact verifies. The write comes last,
// because its outcome may be unknown if it is sent before the host has detected the failure.
func (cl *cluster) awaitRefusesAll(name string, reasons ...string) {
	cl.t.Helper()
	cl.awaitRefusal(name, "SELECT COUNT(*) FROM d.t0", reasons...)
	cl.awaitRefusal(name, "INSERT INTO d.t0 VALUES (1600000000000, -1)", reasons...)
}

// awaitRefusal waits until a host refuses a statement with a response that contains all reasons.
func (cl *cluster) awaitRefusal(name, statement string, reasons ...string) {
	cl.t.Helper()
	var response string
	defer func() {
		if cl.t.Failed() {
			cl.t.Logf("host %s: %s: got %s, want %q", name, statement, response, reasons)
		}
	}()
	cl.await("host "+name+" refuses with the expected reason", func() bool {
		response = cl.rawResponse(name, statement)
		for _, w := range reasons {
			if !strings.Contains(response, w) {
				return false
			}
		}
		return !strings.HasPrefix(response, `{"code":0,`)
	})
}

// column returns one column of the result of a statement as text, or nil if the query fails.
func (cl *cluster) column(c *client.Client, statement, name string) []string {
	ctx, cancel := context.WithTimeout(cl.t.Context(), 5*time.Second)
	defer cancel()
	rows, err := c.Query(ctx, statement)
	if err != nil || rows.Index(name) < 0 {
		return nil
	}
	return cells(rows, name)
}

// cells returns the cells of one column as text.
func cells(rows *client.Rows, name string) (list []string) {
	for i := range rows.Data {
		list = append(list, rows.Text(i, rows.Index(name)))
	}
	return list
}

// all reports whether a column has this value in every row.
func (cl *cluster) all(c *client.Client, statement, column, value string) bool {
	cells := cl.column(c, statement, column)
	return len(cells) > 0 && !slices.ContainsFunc(cells, func(cell string) bool { return cell != value })
}

// awaitHealthy waits until the cluster is settled. A fault that leaves it in sync, such as a full disk, may last.
func (cl *cluster) awaitHealthy() {
	cl.t.Helper()
	var err error
	defer func() {
		if err != nil {
			cl.t.Log(err)
		}
	}()
	cl.await("the cluster is settled", func() bool {
		err = settled.Check(cl.t.Context(), cl.both(), cl.Host(rig.A), cl.Host(rig.B))
		return err == nil
	})
}

// leader returns the host that leads every group, according to the host seenBy.
func (cl *cluster) leader(seenBy string) (name string, ok bool) {
	c := cl.clientFor(seenBy)
	mnodes := cl.column(c, "SHOW MNODES", "role")
	first := cl.column(c, "SHOW d.VGROUPS", "v1_status")
	second := cl.column(c, "SHOW d.VGROUPS", "v2_status")
	dnodes := cl.column(c, "SHOW d.VGROUPS", "v1_dnode")
	name = ""
	for i := range first {
		at := ""
		switch {
		case len(second) != len(first) || len(dnodes) != len(first):
		case first[i] == "master":
			at = map[bool]string{true: rig.A, false: rig.B}[dnodes[i] == "1"]
		case second[i] == "master":
			at = map[bool]string{true: rig.B, false: rig.A}[dnodes[i] == "1"]
		}
		if at == "" || name != "" && at != name {
			return "", false
		}
		name = at
	}
	return name, name != "" && slices.Index(mnodes, "master") == map[string]int{rig.A: 0, rig.B: 1}[name]
}

// roles waits until one host leads every group, and returns that host and the other one.
func (cl *cluster) roles() (master, other string) {
	cl.t.Helper()
	cl.await("one host leads everything", func() bool {
		m, ok := cl.leader(rig.A)
		master = m
		return ok
	})
	if master == rig.A {
		return rig.A, rig.B
	}
	return rig.B, rig.A
}

// replicas returns a host's local replicas by group, or nil if the request fails.
func (cl *cluster) replicas(name string) map[uint32]client.Vnode {
	ctx, cancel := context.WithTimeout(cl.t.Context(), 5*time.Second)
	defer cancel()
	list, err := cl.clientFor(name).Vnodes(ctx, cl.EndPoint(name))
	if err != nil {
		return nil
	}
	out := map[uint32]client.Vnode{}
	for _, v := range list {
		out[v.Group] = v
	}
	return out
}

// terms returns the sum of the terms of a host's groups, which grows with every election.
func (cl *cluster) terms(name string) (sum uint64) {
	cl.t.Helper()
	cl.await("host "+name+" reports its terms", func() bool {
		sum = 0
		for _, v := range cl.replicas(name) {
			sum += v.Term
		}
		return sum > 0
	})
	return sum
}

// checkIntact waits until the cluster is healthy, and checks that both hosts are equal and hold
// the acknowledged rows.
func (cl *cluster) checkIntact() {
	cl.t.Helper()
	cl.awaitHealthy()
	for i := range tables {
		if got, _ := cl.query(cl.both(), "SELECT COUNT(*) FROM "+table(i)).Int(0, 0); int(got) != cl.rows {
			cl.t.Errorf("%s has %d rows, %d were acknowledged", table(i), got, cl.rows)
		}
	}
	var a, b map[uint32]client.Vnode
	cl.await("both hosts have the same applied index", func() bool {
		a, b = cl.replicas(rig.A), cl.replicas(rig.B)
		if len(a) == 0 || len(a) != len(b) {
			return false
		}
		for g, x := range a {
			if y := b[g]; x.Applied != y.Applied {
				return false
			}
		}
		return true
	})
	var rows uint64
	for g, x := range a {
		rows += x.Rows
		if x.Digest != b[g].Digest {
			cl.t.Errorf("group %d: digests differ at entry %d", g, x.Applied)
		}
	}
	if want := uint64(tables * cl.rows); rows != want {
		cl.t.Errorf("each host holds %d rows, want %d", rows, want)
	}
}
