package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// awaitDiskUsage waits until SHOW DISK USAGE has the wanted rows for a dnode. A row is written as
// its kind, names and row count, followed by "+" if it has any bytes.
func awaitDiskUsage(t *testing.T, c *client.Client, dnode int64, want string) {
	t.Helper()
	programs.AwaitSeen(t, fmt.Sprintf("dnode %d reports %s", dnode, want), func() (bool, string) {
		usage := query(t, c, "SHOW DISK USAGE")
		var lines []string
		for i := range usage.Data {
			cells := []string{usage.Text(i, 1), usage.Text(i, 2), usage.Text(i, 3), usage.Text(i, 5)}
			line := strings.Join(slices.DeleteFunc(cells, func(s string) bool { return s == "" || s == "NULL" }), " ")
			if bytes, _ := usage.Int(i, 4); bytes > 0 {
				line += "+"
			}
			if of, _ := usage.Int(i, 0); of == dnode {
				lines = append(lines, line)
			}
		}
		got := strings.Join(lines, ", ")
		return got == want, got
	})
}

func TestDiskUsage(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const (
			host = "wal+, trash, free+, capacity+"
			all  = "database d 9+, stable d pumps 8+, stable d tanks 1+, " + host
		)
		arb, a, b, c := testhost.Pair(t)
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
		query(t, c, "CREATE STABLE d.pumps (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
		query(t, c, "CREATE STABLE d.tanks (ts TIMESTAMP, n BIGINT) TAGS (site INT)")
		for p := range 8 {
			query(t, c, fmt.Sprintf("INSERT INTO d.p%d USING d.pumps TAGS (%[1]d) VALUES (NOW, 1)", p))
		}
		query(t, c, "INSERT INTO d.t1 USING d.tanks TAGS (1) VALUES (NOW, 1)")
		awaitDiskUsage(t, c, 2, "database d 9, stable d pumps 8, stable d tanks 1, "+host)
		b.Stop() // flushes
		awaitServing(t, b.Start())
		awaitDiskUsage(t, dial(t, a), 2, all)
		metrics := testhost.Metrics(t, b)
		for _, want := range []string{"tnode_wal_bytes ", "tnode_trash_bytes 0", "tnode_group_stored_bytes{group=", "tnode_group_stored_rows{group="} {
			if !strings.Contains(metrics, "\n"+want) {
				t.Errorf("the metrics lack %s", want)
			}
		}

		query(t, c, "DROP DATABASE d")
		awaitDiskUsage(t, c, 2, "wal+, trash+, free+, capacity+")
		query(t, c, "UNDROP DATABASE d")
		awaitDiskUsage(t, c, 2, all)

		onB := dial(t, b)
		dialAs := func(user string) *client.Client {
			config := client.DefaultConfig()
			config.User, config.Password = user, "something"
			return programs.DialWith(t, config, b)
		}
		query(t, onB, "CREATE USER visitor PASS 'something' SYSINFO 0")
		checkRejected(t, dialAs("visitor"), "SHOW DISK USAGE", 0x2644, "")
		query(t, onB, "CREATE USER joe PASS 'something' SYSINFO 1")
		joe := dialAs("joe")
		query(t, onB, "CREATE DATABASE a REPLICA 2")
		query(t, onB, "GRANT READ ON a.* TO joe")
		awaitDiskUsage(t, joe, 2, "database a 0, "+host)
		query(t, onB, "GRANT READ ON d.tanks TO joe")
		awaitDiskUsage(t, joe, 2, "database a 0, database d 9+, stable d tanks 1+, "+host)

		arb.Stop()
		a.Stop()
		await(t, "there is no master", func() bool { return columnHasOnly(t, onB, "SHOW CLUSTER ALIVE", "status", "0") })
		awaitDiskUsage(t, onB, 1, "unreachable")
		awaitDiskUsage(t, onB, 2, "database a 0, "+all)
	})
}
