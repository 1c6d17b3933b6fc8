package e2e

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// splitWriters starts three writers. Each inserts into eight tables at a time, keeps creating new
// ones and reads its own writes. stop stops them and returns the number of acknowledged rows.
func splitWriters(t *testing.T, c *client.Client) (stop func() int64) {
	var all sync.WaitGroup
	var stopped atomic.Bool
	var rows atomic.Int64
	for w := range 3 {
		all.Go(func() {
			var longest time.Duration
			for n := 0; !stopped.Load(); n++ {
				statement := "INSERT INTO"
				for p := range 8 {
					statement += fmt.Sprintf(" d.w%d_%d USING d.pumps TAGS (%d) VALUES (%d, 1)", w, p+n/50, 100+w, 1_700_000_000_000+n)
				}
				began := time.Now()
				_, failed := c.Query(t.Context(), statement)
				r, err := c.Query(t.Context(), fmt.Sprint("SELECT COUNT(*) FROM d.pumps WHERE site = ", 100+w))
				if failed != nil || err != nil {
					t.Errorf("writer %d: insert: %v, select: %v", w, failed, err)
					return
				}
				if got, _ := r.Int(0, 0); got != int64(8*(n+1)) {
					t.Errorf("writer %d reads %d rows, want %d", w, got, 8*(n+1))
					return
				}
				rows.Add(8)
				longest = max(longest, time.Since(began))
				time.Sleep(5 * time.Millisecond) // leave CPU time for other tests
			}
			t.Logf("writer %d waited %s at most", w, longest)
		})
	}
	stop = func() int64 {
		stopped.Store(true)
		all.Wait()
		return rows.Load()
	}
	t.Cleanup(func() { stop() })
	return stop
}

// TestSplit splits a database under write load and kills its master when a vgroup is sealed.
func TestSplit(t *testing.T) {
	t.Parallel()
	_, a, b, _ := startPairWithTable(t)
	c, series := dial(t, b), t.TempDir()
	insertRows(t, c, 0, 5)
	query(t, c, createPumps)
	writePumpRound(t, c, 1)
	mustRunTnode(t, "backup", "-h", b.HTTP, "--keep", "2", series)
	query(t, c, "DROP TABLE d.t")
	checkRejected(t, c, "ALTER DATABASE d VGROUPS 3", 0x0382, "multiple of the 2")
	awaitIdle(t, c)

	stop := splitWriters(t, c)
	query(t, c, "ALTER DATABASE d VGROUPS 4")
	for until := time.Now().Add(time.Minute); a.CountLog("phase=sealed")+b.CountLog("phase=sealed") == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("no seal: %v", query(t, c, "SHOW TRANSACTIONS"))
		}
	}
	a.StopWith(syscall.SIGKILL)
	writePumpRound(t, c, 2) // the database stays available without that host
	awaitServing(t, a.Start())
	await(t, "four vgroups serve", func() bool { return slices.Contains(column(t, query(t, c, "SHOW CLUSTER DATABASES"), "vgroups"), "4") })
	writePumpRound(t, dial(t, a), 3)
	rows := 24 + stop()

	b.StopWith(syscall.SIGKILL)
	c = dial(t, a)
	wantCount(t, c, "d.pumps", rows)
	query(t, c, "UNDROP TABLE d.t")
	wantCount(t, c, "d.t", 5)
	mustRunTnode(t, "backup", "-h", a.HTTP, "--keep", "2", series)
	awaitServing(t, b.Start())
	mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", series)
	wantCount(t, c, "e.pumps", rows)
}
