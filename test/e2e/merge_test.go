package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// TestHistoryReturnsWhileCollectorWrites loses a database whose tables a collector then creates
// differently. A restore and an UNDROP must have the same result.
func TestHistoryReturnsWhileCollectorWrites(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	old := linesTime.Add(-time.Hour).Truncate(time.Millisecond)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
	history := formatLines(20, `pump,unit=spare-unit-in-the-north-hall-#,batch=7 v=2,state="stopped by the overload relay",fault=3i @`) + `
bare v=1 @
role,n=1 hall=5,v=1 @
clash,n=1 v=1.5 @
clash,n=2 v=2 @
clash,n=3 v=3,note="x" @`
	for _, lines := range []string{history, "role,n=2,hall=old v=1 @"} {
		checkLines(t, a, strings.ReplaceAll(lines, "@", fmt.Sprint(old.UnixNano())), 0)
	}
	for _, s := range []string{
		"CREATE STABLE d.unused (ts TIMESTAMP, v INT) TAGS (n INT)", "CREATE STABLE d.a_b (ts TIMESTAMP, v INT) TAGS (n INT)",
		"CREATE TABLE d.plain (ts TIMESTAMP, v INT, seen TIMESTAMP)", "INSERT INTO d.plain VALUES ('2026-01-01', 1, '2026-01-01')",
		"CREATE STABLE d.kind (ts TIMESTAMP, v INT) TAGS (n INT)", "INSERT INTO d.k USING d.kind TAGS (1) VALUES (NOW, 1)",
		"INSERT INTO d.taken USING d.a_b TAGS (1) VALUES (NOW, 1) d.respelled USING d.a_b TAGS (1) VALUES (NOW, 1)",
		"CREATE USER ann PASS 'a long password 1'", "CREATE USER eve PASS 'a long password 1'", "GRANT READ ON d.* TO ann",
	} {
		query(t, c, s)
	}
	dir := filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-h", a.HTTP, dir)
	query(t, c, "DROP DATABASE d")
	undrop := "UNDROP DATABASE d ID " + column(t, query(t, c, "SHOW DROPPED DATABASES"), "id")[0]

	for _, merge := range [][]string{{"restore", "-h", b.HTTP, "--merge", dir}, {"sql", "-h", b.HTTP, "-s", undrop}} {
		query(t, c, "DROP DATABASE IF EXISTS d")
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 3 PRECISION 'ns'")
		checkLines(t, a, "pump,unit=u state=\"ok\",v=0i @\nbare,n=1 v=0 @\nrole,hall=new v=0 @\nclash,n=1 v=0i,note=t @\na.b w=1 @", 0)
		for _, table := range []string{"plain", "kind", "taken"} {
			query(t, c, "CREATE TABLE d."+table+" (ts TIMESTAMP, v BIGINT)")
		}
		query(t, c, "CREATE TABLE d.respelled USING d.`a.b` TAGS (NULL)")
		var collector sync.WaitGroup
		collector.Go(func() {
			for i := range 10 {
				if err := storeLines(a, fmt.Sprintf("pump,unit=u f%d=1 @", i)); err != nil {
					t.Error(err)
				}
			}
		})
		checkTnodeFails(t, "do not fit: 4 (d.clash: field type conflict", merge...)
		collector.Wait()
		checkCells(t, c, fmt.Sprint("SELECT SUM(v), SUM(fault) FROM d.pump WHERE batch = '7' AND _ts = ", old.UnixNano()), "40 60")
		checkCells(t, c, "SELECT hall, hall__field FROM d.role WHERE v = 1 ORDER BY n", "NULL 5 old NULL")
		for table, rows := range map[string]int64{"pump": 21, "bare": 2, "clash": 2, "plain WHERE seen = ts": 1, "respelled": 1, "unused": 0} {
			wantCount(t, c, "d."+table, rows)
		}

		query(t, c, "ALTER STABLE d.clash RENAME COLUMN v v_int")
		query(t, c, "ALTER STABLE d.clash RENAME COLUMN note flag")
		query(t, c, "DROP TABLE d.kind, d.taken")
		mustRunTnode(t, merge...)
		checkCells(t, c, "SELECT SUM(v) FROM d.clash", "6.5")
		wantCount(t, c, "d.kind", 1)
		wantCount(t, c, "d.taken", 1)
	}
	wantCount(t, dialAs(t, b, "ann", "a long password 1"), "d.pump", 21)
	query(t, c, "GRANT READ ON d.pump TO eve")
	checkRejected(t, c, undrop, 0x0381, "run REVOKE READ ON d.pump FROM eve first")
	query(t, c, "ALTER DATABASE d REPLICA 1")
	checkRejected(t, c, undrop, 0x0381, "run ALTER DATABASE d REPLICA 2 first")
}

// TestUndropMergesAcrossFailover merges a super table of many pages while a host is killed.
func TestUndropMergesAcrossFailover(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPair(t)
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2 PRECISION 'ns'")
	query(t, c, "CREATE USER ann PASS 'a long password 1'")
	query(t, c, "GRANT ALL ON d.* TO ann")
	var long strings.Builder
	for i := range int64(9000) {
		fmt.Fprintln(&long, "pump,unit=long v=1", linesTime.UnixNano()-i)
	}
	checkLines(t, a, formatLines(2000, "pump,unit=u# v=1,rare=1i @")+long.String(), 0)
	query(t, c, "DROP STABLE d.pump")
	checkLines(t, a, "pump,unit=u1 v=0 @", 0)
	awaitInSync(t, c)

	ann := dialAs(t, b, "ann", "a long password 1")
	var killer sync.WaitGroup
	killer.Go(func() {
		b.AwaitLog("ADD COLUMN rare")
		a.StopWith(syscall.SIGKILL)
	})
	defer killer.Wait()
	await(t, "the UNDROP succeeds", func() bool {
		_, err := ann.Exec(t.Context(), "UNDROP STABLE d.pump")
		t.Log(err)
		return err == nil
	})
	checkCells(t, ann, "SELECT COUNT(*), SUM(v), SUM(rare) FROM d.pump", "11000 10999 2000")
}
