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
	a.Create(t, "plant", "VGROUPS 1 WAL_RETENTION_SIZE 512")
	a.Write(t, "plant", 0, 1000)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	backup, data, snapshot := filepath.Join(b.Dir, "backup"), filepath.Join(b.Dir, "data"), filepath.Join(b.Dir, "snapshot")
	tnode(t, 0, "backup -h "+b.HTTP+" "+backup)
	b.Stop()
	checkCommand(t, command(t, "cp", "-a", "--sparse=always", data, snapshot), 0)
	rows := 1000
	more := func(t *testing.T, n int) {
		a.Write(t, "plant", rows, rows+n)
		rows += n
	}
	const cut = "retained for pipes was truncated"

	step(t, "the runway is shown", func(t *testing.T) {
		a.Await(t, "SHOW PIPES", "a runway", func(l listing) bool {
			more(t, 8)
			return len(l.Where("runway_seconds="+positive)) == 1
		})
	})
	step(t, "an alarm precedes the retention limit, and the sink catches up from the WAL", func(t *testing.T) {
		more(t, 50_000) // each value takes eight bytes
		a.AwaitRows(t, "SHOW ALARMS", "code=RUNWAY_LOW", "description=at most 25 %.*")
		b.Boot(t)
		a.pipe(t, 0, "restart")
		converge(t, a, b, "plant", rows)
		a.Show(t, "SHOW REPLICATION METRICS").Want(t, 1, "resynced_rows=1000") // from the initial sync
	})
	step(t, "beyond the retention limit the gap is found and filled", func(t *testing.T) {
		settle(t, a)
		b.Stop()
		more(t, 100_000)
		programs.Await(t, "the WAL is truncated", func() bool { return a.CountLog(cut) > 0 })
		b.Boot(t)
		converge(t, a, b, "plant", rows)
		a.AwaitRows(t, showStreams, "status=RUNNING", "resynced_rows=100000")
	})
	step(t, "the sink's directory is reverted to an old copy", func(t *testing.T) {
		b.Stop()
		if err := errors.Join(os.RemoveAll(data), os.Rename(snapshot, data)); err != nil {
			t.Fatal(err)
		}
		b.Boot(t)
		more(t, 1)
		converge(t, a, b, "plant", rows)
	})
	step(t, "DROP DATABASE at the sink is not undone, and the source fills it instead of a backup", func(t *testing.T) {
		b.Run(t, "DROP DATABASE plant")
		more(t, 1)
		a.AwaitRows(t, showStreams, "note=.*was dropped at the sink.*")
		a.pipe(t, 1, "check --fix").Want(t, 1, "verdict=differs", "statement=UNDROP DATABASE plant")
		b.Show(t, "SHOW DATABASES").Want(t, 0)
		tnode(t, 1, "restore -h "+b.HTTP+" "+backup, "replicates it to this cluster", "CREATE DATABASE plant ")
		b.Run(t, "CREATE DATABASE plant")
		a.pipe(t, 0, "start -i p --merge plant")
		converge(t, a, b, "plant", rows)
		a.pipe(t, 0, "start --both -t "+b.Peer)
		converge(t, a, b, "plant", rows)
	})
	step(t, "DROP DATABASE is not replicated", func(t *testing.T) {
		a.Run(t, "DROP DATABASE plant", "CREATE DATABASE later VGROUPS 1")
		settle(t, a)
		a.pipe(t, 1, "check").Want(t, 1, "subject=database plant", "description=dropped at "+a.Peer+" only.*")
		b.AwaitCount(t, "plant", rows)
	})
	step(t, "a purged database is refilled from the other side", func(t *testing.T) {
		a.Run(t, "PURGE DATABASE plant")
		a.Await(t, "SHOW DROPPED DATABASES", "none", func(l listing) bool { return len(l) == 0 })
		a.Run(t, a.pipe(t, 1, "check --fix p plant").Want(t, 1, "statement=CREATE DATABASE.*").Cell("statement"))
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
		programs.Admit(t, first, h)
	}
	a, b, c := hosts[0], hosts[1], hosts[2]
	for _, h := range hosts {
		h.Await(t, "SHOW MNODES", "three voters", func(l listing) bool { return len(l.Where("role=master|slave")) == 3 })
	}
	a.Await(t, "SHOW TRANSACTIONS", "none", func(l listing) bool { return len(l) == 0 })
	a.Create(t, "plant", "REPLICA 3 VGROUPS 2")
	a.Write(t, "plant", 0, 100)

	step(t, "three hosts and one", func(t *testing.T) {
		far.ready(t).pipe(t, 0, "start --both -t "+c.Peer).Want(t, 1, "sink=http://"+c.HTTP+",[^,]+,[^,]+")
		far.Write(t, "plant", 100, 200)
		converge(t, far, c, "plant", 200)
	})
	step(t, "any host will do, and may die", func(t *testing.T) {
		c.kill()
		far.Write(t, "plant", 200, 300)
		a.Write(t, "plant", 300, 400)
		converge(t, far, a, "plant", 400)
	})
	step(t, "rows lost by tnode recover are replicated back", func(t *testing.T) {
		a.kill()
		b.kill()
		tnode(t, 0, "recover --yes-i-accept-the-loss -c "+c.Conf)
		c.Boot(t)
		c.Write(t, "plant", 400, 500) // reuses log indexes that the other cluster has already seen
		converge(t, far, c, "plant", 500)
		far.AwaitRows(t, "SHOW REPLICATION METRICS", "resynced_rows=[2-4][0-9][0-9]")
	})
}
