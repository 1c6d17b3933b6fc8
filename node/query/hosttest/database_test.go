package hosttest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// ALTER DATABASE takes the lists of options that CREATE DATABASE takes, in any order.
func TestAlterSeveralOptions(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Client = programs.Dial(t, c.Hosts[1])
		optionsOf := func(database string) string {
			_, options, _ := strings.Cut(c.Query("SHOW CREATE DATABASE "+database).Text(0, 1), "` ")
			return options
		}
		c.Exec("CREATE DATABASE d VGROUPS 1 REPLICA 1")
		for i, options := range []string{
			"DEGRADE NEVER READONLY 1 REPLICATE 0 KEEP 365d MAX_SILENCE 1h REPLICA 2 WAL_RETENTION_SIZE 5",
			"WAL_RETENTION_SIZE 6 REPLICA 1 KEEP 400d MAX_SILENCE DEFAULT REPLICATE 1 READONLY 0 DEGRADE DEFAULT",
		} {
			created := fmt.Sprint("created", i)
			c.Exec("CREATE DATABASE " + created + " VGROUPS 1 " + options)
			c.Exec("ALTER DATABASE d " + options)
			if got, want := optionsOf("d"), optionsOf(created); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		testhost.CheckRejected(t, c.Client, "ALTER DATABASE d DEGRADE 5s KEEP 500", errcode.Replica, "stopped at DEGRADE 5s, after it had run ALTER DATABASE d KEEP 500d")
	})
}

// Only the restore of tnode init --from may create a database before its hosts have joined.
func TestRestoredReplicasNeedHosts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		testhost.CheckRejected(t, c.Client, "CREATE DATABASE d VGROUPS 1 REPLICA 2 RESTORED", errcode.OutOfDnodes, "more dnodes are needed")
	})
}

// TestKeep checks that rows expire without further writes, and that an altered KEEP applies to new
// vgroups and to a restored backup. A longer KEEP reveals the rows that a shorter one has hidden.
func TestKeep(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		rows := func(db string) int64 { return c.Int("SELECT COUNT(*) FROM " + db + ".t") }
		c.Exec(
			"CREATE DATABASE brief VGROUPS 1 DURATION 1m KEEP 10m",
			"CREATE TABLE brief.t (ts TIMESTAMP, n INT)",
			"INSERT INTO brief.t VALUES (NOW, 2)",
			"CREATE DATABASE d VGROUPS 1",
			"CREATE TABLE d.t (ts TIMESTAMP, n INT)",
			"INSERT INTO d.t VALUES (NOW - 30d, 1) (NOW - 5d, 2) (NOW, 3)",
			"ALTER DATABASE d KEEP 2",
			"ALTER DATABASE d KEEP 7",
			"ALTER DATABASE d VGROUPS 2",
		)
		programs.Await(t, "a row is stored two seconds before it expires", func() bool {
			_, err := c.Client.Exec(t.Context(), "INSERT INTO brief.t VALUES (NOW - 598s, 1)")
			return err == nil
		})
		testhost.CheckRejected(t, c.Client, "CREATE DATABASE months KEEP 6m", 0x2619, "6 minutes")
		testhost.CheckRejected(t, c.Client, "ALTER DATABASE d KEEP 6m", 0x0382, "6 minutes")
		programs.Await(t, "two vgroups serve", func() bool { return slices.Contains(c.Column("SHOW CLUSTER DATABASES", "vgroups"), "2") })
		testhost.CheckRejected(t, c.Client, "INSERT INTO d.t VALUES (NOW - 8d, 2)", 0x060B, "out of range")
		dir := filepath.Join(t.TempDir(), "b")
		tool := backups.New(c.Client, os.Stderr)
		if err := tool.Save(t.Context(), []string{"d"}, dir); err != nil {
			t.Fatal(err)
		}
		if err := tool.Restore(t.Context(), dir, backups.Selection{Databases: []string{"d"}, As: "e"}); err != nil {
			t.Fatal(err)
		}
		if got, want := c.Column("SHOW CLUSTER DATABASES", "keep"), []string{"10m,10m,10m", "7d,7d,7d", "7d,7d,7d"}; !slices.Equal(got, want) {
			t.Errorf("got KEEP %v, want %v", got, want)
		}
		if d, e := rows("d"), rows("e"); d != 2 || e != 2 {
			t.Errorf("got %d rows, and %d restored rows, want 2", d, e)
		}
		c.Exec("ALTER DATABASE d KEEP 36500")
		c.Exec("INSERT INTO d.t VALUES (NOW - 7000d, 4)")
		if got := rows("d"); got != 4 {
			t.Errorf("got %d rows after a longer KEEP, want 4", got)
		}
		programs.Await(t, "a row expires", func() bool { return rows("brief") == 1 })
	})
}
