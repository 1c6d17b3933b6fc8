package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// wantGrants compares the grants of all users but root, as "database.table" in sorted order.
func wantGrants(t *testing.T, c *client.Client, want string) {
	t.Helper()
	rows := query(t, c, "SHOW GRANTS")
	users, databases, tables := column(t, rows, "user_name"), column(t, rows, "db_name"), column(t, rows, "table_name")
	var got []string
	for i, user := range users {
		if user != "root" {
			got = append(got, databases[i]+"."+tables[i])
		}
	}
	if strings.Join(got, " ") != want {
		t.Errorf("got grants on %q, want %q", got, want)
	}
}

func TestUndropRestoresGrants(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	query(t, c, createPumps)
	writePumpRound(t, c, 1)
	query(t, c, "CREATE USER joe PASS 'something'")
	for _, table := range []string{"t", "pumps", "p1", "p2", "p3"} {
		query(t, c, fmt.Sprintf("GRANT READ ON d.%s TO joe", table))
	}
	query(t, c, "DROP TABLE d.t, d.p1")
	query(t, c, "DROP STABLE d.pumps")
	query(t, c, "CREATE TABLE d.p2 (ts TIMESTAMP, other INT)")
	query(t, c, "REVOKE READ ON d.p3 FROM joe")
	wantGrants(t, c, "")

	a.StopWith(syscall.SIGKILL)
	c = dial(t, b)
	query(t, c, "UNDROP STABLE d.pumps")
	wantGrants(t, c, "d.pumps") // p1 was dropped earlier, and the name p2 is in use
	query(t, c, "UNDROP TABLE d.p1")
	query(t, c, "DROP TABLE d.pumps")
	query(t, c, "UNDROP TABLE d.pumps")
	wantGrants(t, c, "d.p1 d.pumps")

	query(t, c, "DROP DATABASE d")
	query(t, c, "UNDROP DATABASE d AS e")
	query(t, c, "UNDROP TABLE e.t")
	wantGrants(t, c, "e.p1 e.pumps e.t")
}

// TestUndropAs restores a child table under another name, because a gateway has reused its name.
func TestUndropAs(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	query(t, c, createPumps)
	writePumpRound(t, c, 1)
	writePumpRound(t, c, 2)
	query(t, c, "CREATE USER joe PASS 'something'")
	query(t, c, "GRANT READ ON d.p1 TO joe")
	query(t, c, "DROP TABLE d.p1")
	writePumpRound(t, c, 3)

	a.StopWith(syscall.SIGKILL)
	c = dial(t, b)
	query(t, c, "UNDROP TABLE d.p1 AS p1_old")
	wantCount(t, c, "d.p1_old", 2)
	wantCount(t, c, "d.p1", 1)
	wantCount(t, c, "d.pumps WHERE site = 1", 3)
	wantGrants(t, c, "d.p1_old")

	query(t, c, "DROP STABLE d.pumps")
	checkRejected(t, c, "UNDROP STABLE d.pumps AS old", 0x0100, "docs/guides/undo.md")
	checkRejected(t, c, "UNDROP TABLE d.p1 AS again", 0x0362, "UNDROP the super table first")
}

func TestUndropAsNeedsOnlyReadAndWrite(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t)
	for _, s := range []string{
		"CREATE DATABASE d", "CREATE TABLE d.t (ts TIMESTAMP, v INT)", "INSERT INTO d.t VALUES (NOW, 1)", "DROP TABLE d.t",
		"CREATE USER joe PASS 'something'", "GRANT READ ON d.* TO joe", "GRANT WRITE ON d.* TO joe",
	} {
		query(t, c, s)
	}
	method, path, body := asRequest("UNDROP TABLE d.t AS old")
	if _, answer, err := httpRequest(h, method, path, "joe", "something", body); err != nil || !strings.HasPrefix(answer, `{"code":0`) {
		t.Fatalf("got %s, %v", answer, err)
	}
	wantCount(t, c, "d.old", 1)
}
