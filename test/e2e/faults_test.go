package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

var rounds = flag.Int("rounds", 1, "how often each target is killed and frozen in the UnderFire tests")

// faultCluster is a cluster that is reconfigured under continuous writes while its processes are
// killed and frozen.
type faultCluster struct {
	*cluster
	rng    *rand.Rand
	dnodes map[*process]string // dnode ID of each host
	load   *load.Load
}

// newFaultCluster starts a cluster with the given number of hosts and starts the write load.
func newFaultCluster(t *testing.T, hosts int) *faultCluster {
	t.Helper()
	f := &faultCluster{
		cluster: startCluster(t, hosts, fastMoveConfig...),
		rng:     rand.New(rand.NewPCG(seeds.For(t), 0)),
		dnodes:  map[*process]string{},
	}
	for i, h := range f.Hosts {
		f.dnodes[h] = fmt.Sprint(i + 1)
	}
	query(t, f.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	f.load = startLoad(t, dial(t, f.Hosts[:2]...)) // these hosts are never dropped
	return f
}

// startLoad creates the tables t0 to t3, which span both vgroups of database d, and starts writing
// to them.
func startLoad(t *testing.T, c *client.Client) *load.Load {
	t.Helper()
	tables := []string{"d.t0", "d.t1", "d.t2", "d.t3"}
	for _, table := range tables {
		query(t, c, "CREATE TABLE "+table+" (ts TIMESTAMP, n BIGINT)")
	}
	return load.Start(t, c, tables...)
}

// execWithRetry retries a statement while its outcome is unknown or its error is temporary. An
// earlier attempt may have succeeded, so an error that contains "exist" counts as success.
func (f *faultCluster) execWithRetry(statement string) {
	f.T.Helper()
	f.execWithRetryOn(f.Client, statement)
}

func (f *faultCluster) execWithRetryOn(c *client.Client, statement string) {
	f.T.Helper()
	await(f.T, statement, func() bool {
		_, err := c.Query(context.Background(), statement)
		var refused *client.Error
		if err != nil && !errors.Is(err, client.ErrUnknownOutcome) && errors.As(err, &refused) && !refused.Temporary() {
			return strings.Contains(err.Error(), "exist") || f.fatal(statement, err)
		}
		return err == nil
	})
}

func (f *faultCluster) fatal(statement string, err error) bool {
	f.T.Helper()
	f.T.Fatalf("%s: %v", statement, err)
	return false
}

// processFault kills or freezes one process.
type processFault struct {
	target string // "master", "host", "arbitrator"
	freeze bool
}

func (s processFault) String() string {
	return map[bool]string{false: "kill", true: "freeze"}[s.freeze] + " the " + s.target
}

// shuffledFaults returns all possible faults in random order.
func (f *faultCluster) shuffledFaults() []processFault {
	var list []processFault
	for _, target := range []string{"master", "host", "arbitrator"} {
		list = append(list, processFault{target, false}, processFault{target, true})
	}
	f.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// changeWithFault starts a change, injects a fault and waits until the cluster completes the change
// without intervention. done reports whether the expected state is reached.
func (f *faultCluster) changeWithFault(s processFault, change func(), what string, done func() bool) {
	f.T.Helper()
	before, length := f.randomDuration(1500*time.Millisecond), 100*time.Millisecond+f.randomDuration(2*time.Second)
	f.T.Logf("%s; %s after %v, for %v", what, s, before.Round(time.Millisecond), length.Round(time.Millisecond))
	change()
	time.Sleep(before)
	victim := f.victim(s.target)
	if s.freeze {
		whileFrozen(f.T, victim, func() { time.Sleep(length) })
	} else {
		victim.StopWith(syscall.SIGKILL)
		time.Sleep(length)
		victim.Start()
	}
	await(f.T, what+": all hosts are members", f.Ready)
	f.AwaitSettled()
	await(f.T, what, done)
	f.checkIntact()
}

func (f *faultCluster) randomDuration(d time.Duration) time.Duration {
	return time.Duration(f.rng.Int64N(int64(d)))
}

// victim resolves target to a process. "master" is the master of a random vgroup of the database,
// and "host" is any other data host.
func (f *faultCluster) victim(target string) *process {
	if target == "arbitrator" {
		return f.Arbitrator
	}
	var master *process
	await(f.T, "there is a master", func() bool {
		rows, err := f.Client.Query(context.Background(), "SHOW d.VGROUPS")
		if err != nil || len(rows.Data) == 0 {
			return false
		}
		masters := members(rows, f.rng.IntN(len(rows.Data)), "master")
		i := slices.IndexFunc(f.Hosts, func(h *process) bool { return slices.Contains(masters, f.dnodes[h]) })
		if i < 0 {
			return false
		}
		master = f.Hosts[i]
		return true
	})
	if target == "master" {
		return master
	}
	others := slices.DeleteFunc(slices.Clone(f.Hosts), func(h *process) bool { return h == master })
	return others[f.rng.IntN(len(others))]
}

// members returns the dnodes that have role in a row of SHOW VGROUPS. An empty role matches all.
func members(rows *client.Rows, row int, role string) (dnodes []string) {
	for v := 1; ; v++ {
		dnode, status := rows.Index(fmt.Sprintf("v%d_dnode", v)), rows.Index(fmt.Sprintf("v%d_status", v))
		if dnode < 0 {
			return dnodes
		}
		if rows.Data[row][dnode] != nil && (role == "" || rows.Text(row, status) == role) {
			dnodes = append(dnodes, rows.Text(row, dnode))
		}
	}
}

// hasReplicas reports whether both vgroups of the database have n replicas, have a master and are
// in sync. SHOW VGROUPS and the hosts must agree on the placement. The arbitrator must vote in
// exactly the groups with an even number of replicas, including the metadata group.
func (f *faultCluster) hasReplicas(n int) bool {
	votes := 2 * (1 - n%2)
	if len(f.Hosts) == 2 {
		votes++
	}
	if st, err := f.Arbitrator.ArbitratorStatus(); err != nil || len(st.Clusters) != 1 || st.Clusters[0].Replicas != votes {
		return false
	}
	rows, err := f.Client.Query(context.Background(), "SHOW d.VGROUPS")
	if err != nil || len(rows.Data) != 2 {
		return false
	}
	held := map[string][]string{} // by group, the dnodes that report a replica
	for _, h := range f.Hosts {
		own, err := f.Client.Vnodes(context.Background(), h.HTTP)
		if err != nil {
			return false
		}
		for _, v := range own {
			held[fmt.Sprint(v.Group)] = append(held[fmt.Sprint(v.Group)], f.dnodes[h])
		}
	}
	for i := range rows.Data {
		all := members(rows, i, "")
		slices.Sort(all)
		text := func(column string) string { return rows.Text(i, rows.Index(column)) }
		if len(all) != n || len(slices.Compact(slices.Clone(all))) != n || text("onlines") != fmt.Sprint(n) || text("mode") != "sync" ||
			len(members(rows, i, "master")) != 1 || len(members(rows, i, "slave")) != n-1 || !slices.Equal(sorted(held[text("vgId")]), all) {
			return false
		}
	}
	return true
}

func sorted(list []string) []string {
	slices.Sort(list)
	return list
}

// checkIntact compares the stored rows with the acknowledged ones, and the replicas of each group
// with each other.
func (f *faultCluster) checkIntact() {
	f.T.Helper()
	f.load.CheckPaused(func() { checkSameReplicas(f.T, f.Client, f.Hosts) })
	if f.T.Failed() {
		f.T.FailNow()
	}
}

// TestReplicaChangesUnderFire repeatedly changes a database from two replicas to three and back,
// while each kind of process is killed and frozen at a random point of the change. Every change
// must complete without intervention and lose no row.
func TestReplicaChangesUnderFire(t *testing.T) {
	t.Parallel()
	f := newFaultCluster(t, 3)
	n := 2
	for range *rounds {
		for _, s := range f.shuffledFaults() {
			n = 5 - n
			alter := func() { f.execWithRetry(fmt.Sprintf("ALTER DATABASE d REPLICA %d", n)) }
			f.changeWithFault(s, alter, fmt.Sprintf("REPLICA %d", n), func() bool { return f.hasReplicas(n) })
		}
	}
}

// TestMembersUnderFire adds and drops hosts while each kind of process is killed and frozen. The
// metadata grows from two hosts to three, moves from one host to another and shrinks to two again.
// The arbitrator votes while that number is even. The database moves off the dropped hosts.
func TestMembersUnderFire(t *testing.T) {
	t.Parallel()
	f := newFaultCluster(t, 2)
	for range *rounds {
		list := f.shuffledFaults()
		for i, join := range []bool{true, true, false, true, false, false} {
			act, what := f.leave, "a host leaves"
			if join {
				act, what = f.join, "a host joins"
			}
			f.changeWithFault(list[i], act, what, func() bool { return f.hasReplicas(2) })
		}
	}
}

// join adds another host to the cluster.
func (f *faultCluster) join() {
	f.T.Helper()
	h := f.AddHost().Start()
	f.dnodes[h] = fmt.Sprint(len(f.dnodes) + 1)
	f.Client = dial(f.T, f.Hosts...)
	f.execWithRetryOn(programs.DialSocket(f.T, f.Hosts[0]), "CREATE DNODE '"+h.Peer+"'")
}

// leave drops a random host. The first two hosts are never dropped, because the load writes through
// them.
func (f *faultCluster) leave() {
	f.T.Helper()
	at := 2 + f.rng.IntN(len(f.Hosts)-2)
	gone := f.Hosts[at]
	await(f.T, "a host is dropped", func() bool {
		_, err := f.Client.Query(context.Background(), "DROP DNODE "+f.dnodes[gone])
		if err != nil && strings.Contains(err.Error(), "Cannot drop mnode which is leader") {
			gone.StopWith(syscall.SIGTERM) // transfers the mnode leadership
			gone.Start()
		}
		return err == nil || strings.Contains(err.Error(), "not exist") // "not exist" means that an earlier attempt succeeded but its response was lost.
	})
	f.Hosts = slices.Delete(f.Hosts, at, at+1)
	f.Client = dial(f.T, f.Hosts...)
}
