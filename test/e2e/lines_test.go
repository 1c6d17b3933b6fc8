package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestLinesThroughHostWithFastClock(t *testing.T) {
	t.Parallel()
	pair := programs.NewCluster(t, 2).Start()
	query(t, pair.Client, "CREATE DATABASE d REPLICA 1 VGROUPS 1 KEEP 10")
	master := pair.Master("d")
	other := pair.Hosts[1-master]
	other.Stop()
	other.SetClock(30 * 24 * time.Hour)
	awaitServing(t, other.Start())
	checkLines(t, other, fmt.Sprint("m v=1 1\nm v=2 @\nm w=3 ", linesTime.UnixNano()+999_999), 1)
	checkCells(t, dial(t, pair.Hosts[master]), "SELECT v, w FROM d.m", "2 3") // one millisecond, so one row
}

// TestLinesThroughThreeHosts has hosts without a replica of a vgroup, and the cases with much data.
func TestLinesThroughThreeHosts(t *testing.T) {
	t.Parallel()
	cluster := testhost.New(t, 3, "numOfMnodes 3").Start()
	hosts, a, c := cluster.Hosts, cluster.Hosts[0], cluster.Client
	checkPost(t, a, "/query?q=CREATE+DATABASE+d", "", 200, "")
	checkPost(t, a, "/rest/sql", "SHOW CREATE DATABASE d", 200, "REPLICA 2")

	t.Run("names and bad lines", func(t *testing.T) {
		query(t, c, "CREATE TABLE d.plain (ts TIMESTAMP, v DOUBLE)")
		query(t, c, "CREATE TABLE d.t_0cc175b9c0f1b6a831c399e269772661 (ts TIMESTAMP, v DOUBLE)") // the child of "a"
		for i, h := range slices.Concat(hosts, hosts) {                                           // with new and with known series
			checkLines(t, h, fmt.Sprintf("a.b,x=tag x=%d @\nn v=1 @", i), 0)
			checkLines(t, h, fmt.Sprintf("plain v=1\na v=1\nn v=1 1\nn v=t,w=%d @", i), 4)
			checkCells(t, c, "SELECT x, x__field FROM d.`a.b`", fmt.Sprint("tag ", i))
			checkCells(t, c, "SELECT v, w FROM d.n", fmt.Sprint("1 ", i))
		}
		checkLines(t, a, formatLines(10_000, "n,k=# v=1 #\nn,k=# v=t"), 20_000)
	})
	t.Run("wide tables", func(t *testing.T) {
		checkLines(t, a, "wide "+formatList(4095, "c#=1")+" @", 0)
		for i, fields := range append(slices.Repeat([]int{4095}, 7), 7) { // up to 32,767
			checkLines(t, a, "wide "+formatList(fields, fmt.Sprintf("more%d_#=1", i))+" @", 0)
		}
		checkLines(t, a, formatLines(1000, "wide c#=2 @"), 0)
		query(t, c, "ALTER STABLE d.wide DROP COLUMN c0") // it still counts towards the limit
		checkLines(t, a, "wide,k=1 new=1,c999=3 @", 1)
		checkCells(t, c, "SELECT SUM(c999) FROM d.wide", "5")
	})
	t.Run("hosts change one table at once", func(t *testing.T) {
		runConcurrently(t, 12, func(i int) error {
			text := strings.Repeat("x", 1+20*i)
			return storeLines(hosts[i%3], formatLines(4, fmt.Sprintf(`race,k=#%s,t%d=1 s="%s",c%d=1 @`, text, i/3, text, i/3)))
		})
		checkCells(t, c, "SELECT COUNT(s), COUNT(c0), COUNT(c3), COUNT(t3) FROM d.race", "48 12 12 12")
	})
	t.Run("known series after changes", func(t *testing.T) {
		for _, h := range hosts {
			checkLines(t, h, "st,t2=4,t1=3,t3=t3 a=1,b=2u @", 0)
		}
		for i, change := range []string{
			"DROP TABLE d.t_5674733529a38572948e6d500eacb850", "ALTER STABLE d.st DROP COLUMN b", "ALTER STABLE d.st RENAME COLUMN _ts ts",
			"DROP STABLE d.st", "ALTER DATABASE d VGROUPS 4",
		} {
			query(t, c, change)
			checkLines(t, hosts[i%3], fmt.Sprintf("st,t2=4,t1=3,t3=t3 b=%du @", i), 0)
			checkCells(t, c, "SELECT t1, b FROM d.st", fmt.Sprint("3 ", i))
		}
	})
}
