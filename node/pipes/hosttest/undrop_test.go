package hosttest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// forTableAndStable runs a test for a child table and for its super table, each on two new clusters
// with a pipe p from a to b. The table d.m0 has 100 rows, one for each of the last 100 days.
func forTableAndStable(t *testing.T, both bool, run func(t *testing.T, a, b *site, target string)) {
	for _, target := range []string{"TABLE d.m0", "STABLE d.meters"} {
		t.Run(fmt.Sprint(target, " two-way ", both), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				a, b := twoSites(t)
				a.Create(t, "d", "VGROUPS 2")
				writeDays(t, a, 0, 100)
				startPipe(t, a, b, both)
				converge(t, a, b, "d", 100)
				run(t, a, b, target)
			})
		})
	}
}

func daysAgo(n int) int64 { return yesterday - int64(n)*(24*time.Hour).Milliseconds() }

func writeDays(t *testing.T, s *site, from, to int) {
	t.Helper()
	insert := []byte("INSERT INTO d.m0 USING d.meters TAGS (0) VALUES")
	for n := from; n < to; n++ {
		insert = fmt.Appendf(insert, " (%d, %d)", daysAgo(n), n)
	}
	s.Run(t, string(insert))
}

// dropAndUndrop undrops a table at a after the DROP has arrived at b.
func dropAndUndrop(t *testing.T, a, b *site, target string) {
	t.Helper()
	a.Run(t, "DROP "+target)
	b.Await(t, "SHOW d.TABLES", "none", func(l listing) bool { return len(l) == 0 })
	a.Run(t, "UNDROP "+target)
}

func TestUndropRestoresRowsOfSinkWithLongerKeep(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, oneWay, func(t *testing.T, a, b *site, target string) {
		a.Run(t, "ALTER DATABASE d KEEP 13")
		a.AwaitCount(t, "d", 12)
		dropAndUndrop(t, a, b, target)
		settle(t, a)
		b.AwaitCount(t, "d", 100)
	})
}

func TestUndropRestoresRowsWrittenDuringOutage(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, twoWay, func(t *testing.T, a, b *site, target string) {
		b.StopPipe(t)
		writeDays(t, b, 100, 190)
		dropAndUndrop(t, a, b, target)
		b.AwaitCount(t, "d", 190)
		b.Run(t, "START PIPE p")
		settle(t, a, b)
		converge(t, a, b, "d", 190)
	})
}

func TestUndropKeepsUnshippedDelete(t *testing.T) {
	t.Parallel()
	for _, both := range []bool{oneWay, twoWay} {
		forTableAndStable(t, both, func(t *testing.T, a, b *site, target string) {
			b.Stop()
			a.Run(t, fmt.Sprint("DELETE FROM d.m0 WHERE ts <= ", daysAgo(40)), "DROP "+target, "UNDROP "+target)
			b.Boot(t)
			a.Run(t, "REPAIR PIPE p", "START PIPE p")
			b.AwaitCount(t, "d", 40)
			settle(t, a, b)
			converge(t, a, b, "d", 40)
		})
	}
}

func TestReplicatedUndropRestoresGrants(t *testing.T) {
	t.Parallel()
	forTableAndStable(t, oneWay, func(t *testing.T, a, b *site, target string) {
		b.Run(t, "CREATE USER viewer PASS 'Long-enough-1'", "GRANT READ ON d.m0 TO viewer")
		awaitGrants := func(want int) {
			b.Await(t, "SHOW GRANTS", fmt.Sprint(want, " of viewer"), func(l listing) bool { return len(l.Where("user_name=viewer")) == want })
		}
		a.Run(t, "DROP "+target)
		awaitGrants(0)
		a.Run(t, "UNDROP "+target)
		awaitGrants(1)
	})
}

// Whether a DELETE is shipped depends on the statements before it, not on how soon it follows
// them.
func TestRemovalRightAfterPipeStatement(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		writeDays(t, a, 0, 10)
		create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
		deleteDay := func(n int) string { return fmt.Sprint("DELETE FROM d.m0 WHERE ts = ", daysAgo(n)) }
		a.Run(t, create)
		converge(t, a, b, "d", 10)
		for i, around := range [][2]string{{"DROP PIPE p", create}, {"ALTER DATABASE d REPLICATE 0", "ALTER DATABASE d REPLICATE 1"}} {
			a.Run(t, around[0], deleteDay(2*i), around[1], deleteDay(2*i+1))
			settle(t, a)
			b.AwaitCount(t, "d", 9-i)
			b.AwaitRows(t, fmt.Sprint("SELECT COUNT(*) AS n FROM d.m0 WHERE ts = ", daysAgo(2*i)), "n=1")
		}
	})
}

// A vgroup that has no master during CREATE PIPE may apply a removal before it learns of the pipe.
func TestRemovalAtVgroupThatMissedCreatePipe(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		first := testhost.NewHost(t, "", "")
		second := testhost.NewHost(t, first.Peer, "")
		for _, p := range []*programs.Process{first, second} {
			p.Configure("numOfMnodes 1") // the metadata stays available without the second host
			p.Start()
		}
		a := siteOf(t, first).Ready(t)
		b := testsite.Start(t)
		programs.Admit(t, first, second)
		a.AwaitRows(t, "SHOW DNODES", "id=2", "status=ready")
		a.Create(t, "d", "VGROUPS 2 REPLICA 1")
		a.Write(t, "d", 0, 8)
		create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
		a.Run(t, create)
		converge(t, a, b, "d", 8)
		a.Run(t, "DROP PIPE p")

		second.Stop()
		a.Run(t, create)
		var removals sync.WaitGroup
		for i := range 8 {
			statement := fmt.Sprint([]string{"DELETE FROM", "DROP TABLE"}[i/4], " d.m", i)
			removals.Go(func() {
				if _, err := a.Client.Query(t.Context(), statement); err != nil {
					t.Errorf("%s: %v", statement, err)
				}
			})
		}
		second.Start()
		removals.Wait()
		b.Await(t, "SELECT * FROM d.meters", "no rows", func(l listing) bool { return len(l) == 0 })
	})
}

// The vgroups of a database in the trash do not learn of a pipe that is created meanwhile.
func TestDeleteRightAfterUndropDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		a.Write(t, "d", 0, 8)
		create := fmt.Sprintf("CREATE PIPE p WITH SINK ('sink.node-urls'='%s')", b.HTTP)
		a.Run(t, create)
		converge(t, a, b, "d", 8)
		for i := range 4 {
			a.Run(t, "DROP PIPE p", "DROP DATABASE d", create)
			var deletion sync.WaitGroup
			deletion.Go(func() { // the DELETE fails until the database is undropped
				for deadline := time.Now().Add(wait.Limit); time.Now().Before(deadline); {
					if _, err := a.Client.Query(t.Context(), fmt.Sprint("DELETE FROM d.m", i)); err == nil {
						return
					}
				}
			})
			a.Run(t, "UNDROP DATABASE d")
			deletion.Wait()
			b.AwaitCount(t, "d", 7-i)
		}
	})
}

func TestUndropMergeReachesTheSink(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, b := twoSites(t)
		a.Create(t, "d", "VGROUPS 2")
		a.WriteLines(t, "pump,n=1 v=1,rare=1i\npump,n=2 v=2")
		startPipe(t, a, b, twoWay)
		a.Run(t, "DROP STABLE d.pump")
		a.WriteLines(t, "pump,n=1 v=4")
		a.Run(t, "UNDROP STABLE d.pump")
		settle(t, a, b)
		for _, s := range []*site{a, b} {
			s.AwaitRows(t, "SELECT SUM(v) AS x, SUM(rare) AS y FROM d.pump", "x=7", "y=1")
		}
	})
}
