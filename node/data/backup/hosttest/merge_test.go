package hosttest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// TestHistoryReturnsWhileCollectorWrites loses a database whose tables a collector then creates
// differently. A restore and an UNDROP must have the same result.
func TestHistoryReturnsWhileCollectorWrites(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		now := time.Now().Add(-time.Hour).Truncate(time.Second)
		write := func(at time.Time, lines string) {
			lines = strings.ReplaceAll(lines, "@", fmt.Sprint(at.UnixNano()))
			if rejection, err := c.Client.WriteLines(t.Context(), "d", "ns", []byte(lines)); err != nil || rejection.Count > 0 {
				t.Errorf("%s: %v, %v", lines, rejection, err)
			}
		}
		old := now.Add(-time.Hour)
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 2")
		var pumps strings.Builder
		for i := range 20 {
			fmt.Fprintf(&pumps, `pump,unit=spare-unit-in-the-north-hall-%d,batch=7 v=2,state="stopped by the overload relay",fault=3i @`+"\n", i)
		}
		write(old, pumps.String()+`bare v=1 @
role,n=1 hall=5,v=1 @
clash,n=1 v=1.5 @
clash,n=2 v=2 @
clash,n=3 v=3,note="x" @`)
		write(old, "role,n=2,hall=old v=1 @")
		c.Exec(
			"CREATE STABLE d.unused (ts TIMESTAMP, v INT) TAGS (n INT)", "CREATE STABLE d.a_b (ts TIMESTAMP, v INT) TAGS (n INT)",
			"CREATE TABLE d.plain (ts TIMESTAMP, v INT, seen TIMESTAMP)", "INSERT INTO d.plain VALUES ('2026-01-01', 1, '2026-01-01')",
			"CREATE STABLE d.kind (ts TIMESTAMP, v INT) TAGS (n INT)", "INSERT INTO d.k USING d.kind TAGS (1) VALUES (NOW, 1)",
			"INSERT INTO d.taken USING d.a_b TAGS (1) VALUES (NOW, 1) d.respelled USING d.a_b TAGS (1) VALUES (NOW, 1)",
			"CREATE USER ann PASS 'a long password 1'", "CREATE USER eve PASS 'a long password 1'", "GRANT READ ON d.* TO ann",
		)
		dir := filepath.Join(t.TempDir(), "backup")
		out, err := os.Create(filepath.Join(t.TempDir(), "progress"))
		vtest.Must(t, err)
		defer out.Close()
		onB := programs.Dial(t, c.Hosts[1])
		tool := backups.New(onB, out)
		vtest.Must(t, tool.Save(t.Context(), nil, dir))
		c.Exec("DROP DATABASE d")
		undrop := "UNDROP DATABASE d ID " + c.Column("SHOW DROPPED DATABASES", "id")[0]

		for _, merge := range []func() error{
			func() error { return tool.Restore(t.Context(), dir, backups.Selection{Merge: true}) },
			func() error { _, err := onB.Exec(t.Context(), undrop); return err },
		} {
			c.Exec("DROP DATABASE IF EXISTS d")
			c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 3 PRECISION 'ns'")
			write(now, "pump,unit=u state=\"ok\",v=0i @\nbare,n=1 v=0 @\nrole,hall=new v=0 @\nclash,n=1 v=0i,note=t @\na.b w=1 @")
			for _, table := range []string{"plain", "kind", "taken"} {
				c.Exec("CREATE TABLE d." + table + " (ts TIMESTAMP, v BIGINT)")
			}
			c.Exec("CREATE TABLE d.respelled USING d.`a.b` TAGS (NULL)")
			var collector sync.WaitGroup
			collector.Go(func() {
				for i := range 10 {
					write(now, fmt.Sprintf("pump,unit=u f%d=1 @", i))
				}
			})
			if err := merge(); !strings.Contains(fmt.Sprint(err), "do not fit: 4 (d.clash: field type conflict") {
				t.Errorf("got %v, want four rows that do not fit", err)
			}
			collector.Wait()
			c.CheckCells(fmt.Sprint("SELECT SUM(v), SUM(fault) FROM d.pump WHERE batch = '7' AND _ts = ", old.UnixNano()), "40 60")
			c.CheckCells("SELECT hall, hall__field FROM d.role WHERE v = 1 ORDER BY n", "NULL 5 old NULL")
			for table, rows := range map[string]int64{"pump": 21, "bare": 2, "clash": 2, "plain WHERE seen = ts": 1, "respelled": 1, "unused": 0} {
				c.CheckCells("SELECT COUNT(*) FROM d."+table, fmt.Sprint(rows))
			}

			c.Exec("ALTER STABLE d.clash RENAME COLUMN v v_int")
			c.Exec("ALTER STABLE d.clash RENAME COLUMN note flag")
			c.Exec("DROP TABLE d.kind, d.taken")
			vtest.Must(t, merge())
			c.CheckCells("SELECT SUM(v) FROM d.clash", "6.5")
			c.CheckCells("SELECT COUNT(*) FROM d.kind", "1")
			c.CheckCells("SELECT COUNT(*) FROM d.taken", "1")
		}
		if n, _ := programs.Query(t, c.As("ann", "a long password 1"), "SELECT COUNT(*) FROM d.pump").Int(0, 0); n != 21 {
			t.Errorf("ann reads %d rows, want 21", n)
		}
		c.Exec("GRANT READ ON d.pump TO eve")
		testhost.CheckRejected(t, c.Client, undrop, 0x0381, "run REVOKE READ ON d.pump FROM eve first")
		c.Exec("ALTER DATABASE d REPLICA 1")
		testhost.CheckRejected(t, c.Client, undrop, 0x0381, "run ALTER DATABASE d REPLICA 2 first")
	})
}
