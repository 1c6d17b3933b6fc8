package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// testDatabase has a single vgroup, so the effect of each host failure on it is predictable.
type testDatabase struct {
	name           string
	dnodes         []string // dnodes that store a replica
	rows           int      // number of acknowledged rows
	outcomeUnknown bool     // a failed INSERT had an unknown outcome, so more rows may be stored
}

// hasMajority reports whether a majority of the group's voters remains when the given dnodes are
// dead. The arbitrator stays up, and votes if the number of replicas is even.
func (db *testDatabase) hasMajority(dead []string) bool {
	left, voters := 0, len(db.dnodes)
	for _, d := range db.dnodes {
		if !slices.Contains(dead, d) {
			left++
		}
	}
	if voters%2 == 0 {
		left, voters = left+1, voters+1
	}
	return left > voters/2
}

// multiDBCluster is a cluster with several databases for each replica count, so that any two host
// failures leave some databases with a majority and some without.
type multiDBCluster struct {
	*cluster
	all      []*testDatabase
	metadata testDatabase
}

func newMultiDBCluster(t *testing.T, hosts int) *multiDBCluster {
	t.Helper()
	cl := &multiDBCluster{cluster: startCluster(t, hosts, "maxRetryWaitTime 1s")} // Databases without a majority fail quickly.
	cl.metadata.dnodes = column(t, query(t, cl.Client, "SHOW MNODES"), "id")
	for replicas := 1; replicas <= hosts; replicas++ {
		for i := range hosts {
			db := &testDatabase{name: fmt.Sprintf("r%d%c", replicas, 'a'+i)}
			query(t, cl.Client, fmt.Sprintf("CREATE DATABASE %s REPLICA %d VGROUPS 1", db.name, replicas))
			query(t, cl.Client, fmt.Sprintf("CREATE TABLE %s.t (ts TIMESTAMP, n BIGINT)", db.name))
			db.dnodes = members(query(t, cl.Client, "SHOW "+db.name+".VGROUPS"), 0, "")
			cl.all = append(cl.all, db)
		}
	}
	return cl
}

// killAndRestart kills hosts one after the other, and finally restarts them. After each kill, every
// database with a majority must accept writes, every other database must reject them, and the
// remaining hosts must show this in SHOW VGROUPS.
func (cl *multiDBCluster) killAndRestart(victims ...int) {
	cl.T.Helper()
	var dead []string
	for _, v := range victims {
		cl.Hosts[v].StopWith(syscall.SIGKILL)
		dead = append(dead, fmt.Sprint(v+1))
		var left []*process
		for i, h := range cl.Hosts {
			if !slices.Contains(dead, fmt.Sprint(i+1)) {
				left = append(left, h)
			}
		}
		cl.Client = dialLongTimeout(cl.T, left...)
		for i, db := range cl.all {
			if db.hasMajority(dead) {
				cl.write(db)
				continue
			}
			cl.awaitRejected(db, left[i%len(left)])
		}
		for i, h := range cl.Hosts {
			if slices.Contains(left, h) {
				cl.awaitMastersShown(h, fmt.Sprint(i+1), dead)
			}
		}
		for _, db := range cl.all {
			if db.hasMajority(dead) {
				cl.write(db)
			}
		}
	}
	for _, v := range victims {
		cl.Hosts[v].Start()
	}
	cl.Client = dialLongTimeout(cl.T, cl.Hosts...)
	cl.checkIntact()
}

func (cl *multiDBCluster) write(db *testDatabase) {
	cl.T.Helper()
	for range 3 {
		query(cl.T, cl.Client, fmt.Sprintf("INSERT INTO %s.t VALUES (%d, %d)", db.name, 1_700_000_000_000+db.rows, db.rows))
		db.rows++
	}
}

// awaitRejected waits until a host rejects an INSERT into db for lack of a master. Until the host
// detects that, the outcome of an INSERT may be unknown.
func (cl *multiDBCluster) awaitRejected(db *testDatabase, h *process) {
	cl.T.Helper()
	await(cl.T, fmt.Sprintf("%s on %v refuses at %s", db.name, db.dnodes, h.Peer), func() bool {
		_, body := post(cl.T, h, "/rest/sql", "INSERT INTO "+db.name+".t VALUES (1600000000000, -1)")
		if strings.HasPrefix(body, `{"code":0,`) {
			cl.T.Fatalf("%s on dnodes %v accepted a row at %s without a majority", db.name, db.dnodes, h.Peer)
		}
		sure := strings.HasPrefix(body, `{"code":32,`) || strings.HasPrefix(body, `{"code":11,`)
		db.outcomeUnknown = db.outcomeUnknown || !sure
		return sure
	})
}

// awaitMastersShown waits until SHOW VGROUPS on a host shows a master for exactly the databases
// with a majority, and shows the dead replicas as offline. Without an mnode master, a host knows
// remote replicas only from old reports, and shows the age of those reports.
func (cl *multiDBCluster) awaitMastersShown(h *process, dnode string, dead []string) {
	cl.T.Helper()
	c := dial(cl.T, h)
	wrong := ""
	defer func() {
		if cl.T.Failed() {
			cl.T.Logf("%s shows %s", h.Peer, wrong)
		}
	}()
	await(cl.T, "SHOW VGROUPS at "+h.Peer+" has masters where there is a majority", func() bool {
		for _, db := range cl.all {
			rows, err := c.Query(context.Background(), "SHOW "+db.name+".VGROUPS")
			if err != nil {
				wrong = err.Error()
				return false
			}
			masters, offline := members(rows, 0, "master"), members(rows, 0, "offline")
			led := len(masters) == 1 && !slices.Contains(dead, masters[0])
			gone := !slices.ContainsFunc(db.dnodes, func(d string) bool { return slices.Contains(dead, d) != slices.Contains(offline, d) })
			sees := cl.metadata.hasMajority(dead) || slices.Contains(db.dnodes, dnode)
			if sees && led != db.hasMajority(dead) || len(masters) > 1 || !gone {
				wrong = fmt.Sprintf("%s on %v with %v dead: %v", db.name, db.dnodes, dead, rows.Data)
				return false
			}
		}
		return true
	})
}

// checkIntact waits until the cluster is healthy. It then compares the stored rows with the
// acknowledged ones, and the replicas of each group with each other.
func (cl *multiDBCluster) checkIntact() {
	cl.T.Helper()
	cl.AwaitSettled()
	await(cl.T, "the cluster is fully available", func() bool {
		return cl.Ready() && columnHasOnly(cl.T, cl.Client, "SHOW CLUSTER ALIVE", "status", "1")
	})
	for _, db := range cl.all {
		if n, _ := query(cl.T, cl.Client, "SELECT COUNT(*) FROM "+db.name+".t WHERE ts >= 1700000000000").Int(0, 0); n != int64(db.rows) {
			cl.T.Errorf("%s on dnodes %v has %d rows, %d were acknowledged", db.name, db.dnodes, n, db.rows)
		}
		if n, _ := query(cl.T, cl.Client, "SELECT COUNT(*) FROM "+db.name+".t WHERE ts < 1700000000000").Int(0, 0); n != 0 && !db.outcomeUnknown {
			cl.T.Errorf("%s on dnodes %v has stored a row that was certainly refused", db.name, db.dnodes)
		}
	}
	checkSameReplicas(cl.T, cl.Client, cl.Hosts)
}

// TestTwoOfThreeHostsDie kills two of three data hosts, one after the other. Vgroups that still
// have a majority must keep serving, although the metadata has lost its own.
func TestTwoOfThreeHostsDie(t *testing.T) {
	t.Parallel()
	cl := newMultiDBCluster(t, 3)
	cl.killAndRestart(0, 1)
	cl.killAndRestart(2, 0)
}

// TestTwoOfFourHostsDie is like TestTwoOfThreeHostsDie with four hosts, three of which store the
// metadata.
func TestTwoOfFourHostsDie(t *testing.T) {
	t.Parallel()
	cl := newMultiDBCluster(t, 4)
	cl.killAndRestart(0, 1)
	cl.killAndRestart(3, 2)
}
