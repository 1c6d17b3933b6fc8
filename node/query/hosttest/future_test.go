package hosttest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestWrongClockDoesNotOwnLast(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d VGROUPS 2", "CREATE STABLE d.st (ts TIMESTAMP, v INT) TAGS (k INT)",
			"CREATE TABLE d.a USING d.st TAGS (1) d.b USING d.st TAGS (2)")
		const remedy = "ALTER CLUSTER SET maxFutureTime"
		lines := fmt.Appendf(nil, "m v=1 %d\nm v=2 %d\n", time.Now().AddDate(9, 0, 0).Unix(), time.Now().Unix())

		for _, h := range c.Hosts {
			on := programs.Dial(t, h)
			testhost.CheckRejected(t, on, "INSERT INTO d.a VALUES (NOW, 99) (NOW + 9y, 10) d.b VALUES (NOW + 49h, 1) (NOW + 47h, 2)",
				errcode.Timestamp, "rows discarded: 2, rows stored: 2")
			testhost.CheckRejected(t, on, "INSERT INTO d.a VALUES (NOW + 9y, 10)", errcode.Timestamp, remedy)
			testhost.CheckRejected(t, on, "INSERT INTO d.b SELECT ts + 3d, v FROM d.a", errcode.Timestamp, remedy)
			if rejection, err := on.WriteLines(t.Context(), "d", "s", lines); !strings.Contains(fmt.Sprint(rejection, err), remedy) {
				t.Errorf("got %v and %v, want a rejection with the remedy", rejection, err)
			}
		}
		c.CheckCells("SELECT LAST(v) FROM d.st PARTITION BY k ORDER BY k", "99 2")
		c.CheckCells("SELECT LAST(v) FROM d.m", "2")

		// What another database has accepted passes the default, but not a limit that an operator has set.
		config := client.DefaultConfig()
		config.Copy = true
		migrate := programs.DialWith(t, config, c.Hosts...)
		programs.Query(t, migrate, "INSERT INTO d.a VALUES (NOW + 60d, 3)")
		c.Exec("ALTER CLUSTER SET maxFutureTime '30d'", "INSERT INTO d.a VALUES (NOW + 29d, 4)")
		testhost.CheckRejected(t, migrate, "INSERT INTO d.a VALUES (NOW + 61d, 5)", errcode.Timestamp, remedy)

		c.Exec("DELETE FROM d.a WHERE ts > NOW + 3d", "UNDELETE FROM d.a")
		c.CheckCells("SELECT LAST(v) FROM d.a", "3")
	})
}
