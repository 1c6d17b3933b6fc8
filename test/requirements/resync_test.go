package requirements

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestResync(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.create(t, "plant", "VGROUPS 1 WAL_RETENTION_SIZE 512")
	a.write(t, "plant", 0, 1000)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	backup, data, snapshot := filepath.Join(b.Dir, "backup"), filepath.Join(b.Dir, "data"), filepath.Join(b.Dir, "snapshot")
	tnode(t, 0, "backup -h "+b.HTTP+" "+backup)
	b.Stop()
	checkCommand(t, command(t, "cp", "-a", "--sparse=always", data, snapshot), 0)
	rows := 1000
	more := func(t *testing.T, n int) {
		a.write(t, "plant", rows, rows+n)
		rows += n
	}
	const cut = "retained for pipes was truncated"

	step(t, "the runway is shown", func(t *testing.T) {
		a.await(t, "SHOW PIPES", "a runway", func(l listing) bool {
			more(t, 8)
			return len(l.where("runway_seconds="+positive)) == 1
		})
	})
	step(t, "an alarm precedes the retention limit, and the sink catches up from the WAL", func(t *testing.T) {
		more(t, 50_000) // each value takes eight bytes
		a.awaitRows(t, "SHOW ALARMS", "code=RUNWAY_LOW", "description=at most 25 %.*")
		b.boot(t)
		a.pipe(t, 0, "restart")
		converge(t, a, b, "plant", rows)
		a.show(t, "SHOW REPLICATION METRICS").want(t, 1, "resynced_rows=1000") // from the initial sync
	})
	step(t, "beyond the retention limit the gap is found and filled", func(t *testing.T) {
		settle(t, a)
		b.kill()
		more(t, 100_000)
		programs.Await(t, "the WAL is truncated", func() bool { return a.CountLog(cut) > 0 })
		b.boot(t)
		converge(t, a, b, "plant", rows)
		a.awaitRows(t, showStreams, "status=RUNNING", "resynced_rows=100000")
	})
	step(t, "the sink's directory is reverted to an old copy", func(t *testing.T) {
		b.kill()
		if err := errors.Join(os.RemoveAll(data), os.Rename(snapshot, data)); err != nil {
			t.Fatal(err)
		}
		b.boot(t)
		more(t, 1)
		converge(t, a, b, "plant", rows)
	})
	step(t, "DROP DATABASE at the sink is not undone, and the source fills it instead of a backup", func(t *testing.T) {
		b.run(t, "DROP DATABASE plant")
		more(t, 1)
		a.awaitRows(t, showStreams, "note=.*was dropped at the sink.*")
		a.pipe(t, 1, "check --fix").want(t, 1, "verdict=differs", "statement=UNDROP DATABASE plant")
		b.show(t, "SHOW DATABASES").want(t, 0)
		tnode(t, 1, "restore -h "+b.HTTP+" "+backup, "replicates it to this cluster", "CREATE DATABASE plant ")
		b.run(t, "CREATE DATABASE plant")
		a.pipe(t, 0, "start -i p")
		converge(t, a, b, "plant", rows)
		a.pipe(t, 0, "start --both -t "+b.Peer)
		converge(t, a, b, "plant", rows)
	})
	step(t, "DROP DATABASE is not replicated", func(t *testing.T) {
		a.run(t, "DROP DATABASE plant", "CREATE DATABASE later VGROUPS 1")
		settle(t, a)
		a.pipe(t, 1, "check").want(t, 1, "subject=database plant", "description=dropped at "+a.Peer+" only.*")
		b.awaitCount(t, "plant", rows)
	})
	step(t, "a purged database is refilled from the other side", func(t *testing.T) {
		a.run(t, "PURGE DATABASE plant")
		a.await(t, "SHOW DROPPED DATABASES", "none", func(l listing) bool { return len(l) == 0 })
		a.run(t, a.pipe(t, 1, "check --fix p plant").want(t, 1, "statement=CREATE DATABASE.*").cell("statement"))
		a.pipe(t, 0, "restart --both")
		converge(t, a, b, "plant", rows)
	})
}

// TestLargerCluster replicates between a single host and a cluster of three, and then kills those
// three one by one.
func TestLargerCluster(t *testing.T) {
	t.Parallel()
	first := programs.NewHost(t, "", "")
	first.Configure("numOfMnodes 3")
	far, hosts := siteOf(t, programs.NewHost(t, "", "").Start()), []*site{siteOf(t, first.Start()).ready(t)}
	for range 2 {
		h := programs.NewHost(t, first.Peer, "")
		h.Configure("numOfMnodes 3")
		hosts = append(hosts, siteOf(t, h.Start()))
		hosts[0].run(t, "CREATE DNODE '"+h.Peer+"'")
	}
	a, b, c := hosts[0], hosts[1], hosts[2]
	for _, h := range hosts {
		h.await(t, "SHOW MNODES", "three voters", func(l listing) bool { return len(l.where("role=master|slave")) == 3 })
	}
	a.await(t, "SHOW TRANSACTIONS", "none", func(l listing) bool { return len(l) == 0 })
	a.create(t, "plant", "REPLICA 3 VGROUPS 2")
	a.write(t, "plant", 0, 100)

	step(t, "three hosts and one", func(t *testing.T) {
		far.ready(t).pipe(t, 0, "start --both -t "+c.Peer).want(t, 1, "sink=http://"+c.HTTP+",[^,]+,[^,]+")
		far.write(t, "plant", 100, 200)
		converge(t, far, c, "plant", 200)
	})
	step(t, "any host will do, and may die", func(t *testing.T) {
		c.kill()
		far.write(t, "plant", 200, 300)
		a.write(t, "plant", 300, 400)
		converge(t, far, a, "plant", 400)
	})
	step(t, "rows lost by tnode recover are replicated back", func(t *testing.T) {
		a.kill()
		b.kill()
		tnode(t, 0, "recover --yes-i-accept-the-loss -c "+c.Conf)
		c.boot(t)
		c.write(t, "plant", 400, 500) // reuses log indexes that the other cluster has already seen
		converge(t, far, c, "plant", 500)
		far.awaitRows(t, "SHOW REPLICATION METRICS", "resynced_rows=[2-4][0-9][0-9]")
	})
}
