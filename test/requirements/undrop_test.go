package requirements

import (
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// forTableAndStable runs a test for a child table and for its super table, each on two new clusters
// with a pipe p from a to b. The table d.m0 has 100 rows, one for each of the last 100 days.
func forTableAndStable(t *testing.T, flags string, run func(t *testing.T, a, b *site, target string)) {
	for _, target := range []string{"TABLE d.m0", "STABLE d.meters"} {
		t.Run(target+" "+flags, func(t *testing.T) {
			t.Parallel()
			a, b := twoSites(t)
			a.create(t, "d", "VGROUPS 2")
			a.writeDays(t, 0, 100)
			a.pipe(t, 0, "start -i p "+flags+" -t "+b.Peer)
			converge(t, a, b, "d", 100)
			run(t, a, b, target)
		})
	}
}

func daysAgo(n int) int64 { return yesterday - int64(n)*(24*time.Hour).Milliseconds() }

func (s *site) writeDays(t *testing.T, from, to int) {
	t.Helper()
	insert := []byte("INSERT INTO d.m0 USING d.meters TAGS (0) VALUES")
	for n := from; n < to; n++ {
		insert = fmt.Appendf(insert, " (%d, %d)", daysAgo(n), n)
	}
	s.run(t, string(insert))
}

// stopPipe returns when the streams of the pipe p have stopped.
func (s *site) stopPipe(t *testing.T) {
	t.Helper()
	s.run(t, "STOP PIPE p")
	s.Stop() // a running host takes a moment to stop its streams
	s.boot(t)
}

// dropAndUndrop undrops a table at a after the DROP has arrived at b.
func dropAndUndrop(t *testing.T, a, b *site, target string) {
	t.Helper()
	a.run(t, "DROP "+target)
	b.await(t, "SHOW d.TABLES", "none", func(l listing) bool { return len(l) == 0 })
	a.run(t, "UNDROP "+target)
}

func TestUndropRestoresRowsOfSinkWithLongerKeep(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, "", func(t *testing.T, a, b *site, target string) {
		a.run(t, "ALTER DATABASE d KEEP 13")
		a.awaitCount(t, "d", 12)
		dropAndUndrop(t, a, b, target)
		settle(t, a)
		b.awaitCount(t, "d", 100)
	})
}

func TestUndropRestoresRowsWrittenDuringOutage(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, "--both", func(t *testing.T, a, b *site, target string) {
		b.stopPipe(t)
		b.writeDays(t, 100, 190)
		dropAndUndrop(t, a, b, target)
		b.awaitCount(t, "d", 190)
		b.run(t, "START PIPE p")
		settle(t, a, b)
		converge(t, a, b, "d", 190)
	})
}

func TestUndropKeepsUnshippedDelete(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--both"} {
		forTableAndStable(t, flags, func(t *testing.T, a, b *site, target string) {
			b.Stop()
			a.run(t, fmt.Sprint("DELETE FROM d.m0 WHERE ts <= ", daysAgo(40)), "DROP "+target, "UNDROP "+target)
			b.boot(t)
			a.run(t, "REPAIR PIPE p", "START PIPE p")
			b.awaitCount(t, "d", 40)
			settle(t, a, b)
			converge(t, a, b, "d", 40)
		})
	}
}

func TestReplicatedUndropRestoresGrants(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, "", func(t *testing.T, a, b *site, target string) {
		b.run(t, "CREATE USER viewer PASS 'Long-enough-1'", "GRANT READ ON d.m0 TO viewer")
		awaitGrants := func(want int) {
			b.await(t, "SHOW GRANTS", fmt.Sprint(want, " of viewer"), func(l listing) bool { return len(l.where("user_name=viewer")) == want })
		}
		a.run(t, "DROP "+target)
		awaitGrants(0)
		a.run(t, "UNDROP "+target)
		awaitGrants(1)
	})
}

// Whether a DELETE is shipped depends on the statements before it, not on how soon it follows
// them.
func TestRemovalRightAfterPipeStatement(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.create(t, "d", "VGROUPS 2")
	a.writeDays(t, 0, 10)
	create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
	deleteDay := func(n int) string { return fmt.Sprint("DELETE FROM d.m0 WHERE ts = ", daysAgo(n)) }
	a.run(t, create)
	converge(t, a, b, "d", 10)
	for i, around := range [][2]string{{"DROP PIPE p", create}, {"ALTER DATABASE d REPLICATE 0", "ALTER DATABASE d REPLICATE 1"}} {
		a.run(t, around[0], deleteDay(2*i), around[1], deleteDay(2*i+1))
		settle(t, a)
		b.awaitCount(t, "d", 9-i)
		b.awaitRows(t, fmt.Sprint("SELECT COUNT(*) AS n FROM d.m0 WHERE ts = ", daysAgo(2*i)), "n=1")
	}
}

// A vgroup that has no master during CREATE PIPE may apply a removal before it learns of the pipe.
func TestRemovalAtVgroupThatMissedCreatePipe(t *testing.T) {
	t.Parallel()
	first := programs.NewHost(t, "", "")
	second := programs.NewHost(t, first.Peer, "")
	for _, p := range []*programs.Process{first, second} {
		p.Configure("numOfMnodes 1") // the metadata stays available without the second host
		p.Start()
	}
	a := siteOf(t, first).ready(t)
	b := siteOf(t, programs.NewHost(t, "", "").Start()).ready(t)
	a.run(t, "CREATE DNODE '"+second.Peer+"'")
	a.awaitRows(t, "SHOW DNODES", "id=2", "status=ready")
	a.create(t, "d", "VGROUPS 2 REPLICA 1")
	a.write(t, "d", 0, 8)
	create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
	a.run(t, create)
	converge(t, a, b, "d", 8)
	a.run(t, "DROP PIPE p")

	second.StopWith(syscall.SIGKILL)
	a.run(t, create)
	var removals sync.WaitGroup
	for i := range 8 {
		statement := fmt.Sprint([]string{"DELETE FROM", "DROP TABLE"}[i/4], " d.m", i)
		removals.Go(func() {
			if _, err := a.client.Query(t.Context(), statement); err != nil {
				t.Errorf("%s: %v", statement, err)
			}
		})
	}
	second.Start()
	removals.Wait()
	b.await(t, "SELECT * FROM d.meters", "no rows", func(l listing) bool { return len(l) == 0 })
}

// The vgroups of a database in the trash do not learn of a pipe that is created meanwhile.
func TestDeleteRightAfterUndropDatabase(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.create(t, "d", "VGROUPS 2")
	a.write(t, "d", 0, 8)
	create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
	a.run(t, create)
	converge(t, a, b, "d", 8)
	for i := range 4 {
		a.run(t, "DROP PIPE p", "DROP DATABASE d", create)
		var deletion sync.WaitGroup
		deletion.Go(func() { // the DELETE fails until the database is undropped
			for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
				if _, err := a.client.Query(t.Context(), fmt.Sprint("DELETE FROM d.m", i)); err == nil {
					return
				}
			}
		})
		a.run(t, "UNDROP DATABASE d")
		deletion.Wait()
		b.awaitCount(t, "d", 7-i)
	}
}

func TestUndropMergeReachesTheSink(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.create(t, "d", "VGROUPS 2")
	a.writeLines(t, "pump,n=1 v=1,rare=1i\npump,n=2 v=2")
	a.pipe(t, 0, "start -i p --both -t "+b.Peer)
	a.run(t, "DROP STABLE d.pump")
	a.writeLines(t, "pump,n=1 v=4")
	a.run(t, "UNDROP STABLE d.pump")
	settle(t, a, b)
	for _, s := range []*site{a, b} {
		s.awaitRows(t, "SELECT SUM(v) AS x, SUM(rare) AS y FROM d.pump", "x=7", "y=1")
	}
}
