package hosttest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// TestResend checks which repeated requests are stored once, and which are not duplicates.
func TestResend(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := testhost.StartPair(t)
		for _, s := range []string{
			"CREATE DATABASE d REPLICA 2 VGROUPS 2 PRECISION 'ns'", "CREATE STABLE d.st (ts TIMESTAMP, v INT) TAGS (n INT)",
			"CREATE USER app PASS 'taosdata2'", "GRANT WRITE ON d.* TO app",
		} {
			programs.Query(t, p.Client, s)
		}
		p.AwaitHealthy()
		const id, tables = wstest.LoginID + 1, 8
		insert, want := "INSERT INTO d.st (tbname, ts, v) VALUES "+apitest.FormatList(tables, "('t#', NOW, 1)"), int64(0)
		send := func(name string, c wstest.Conn, id uint64, statement string, stored int64) {
			t.Helper()
			r := c.Query(id, statement)
			want += stored
			if got, _ := programs.Query(t, p.Client, "SELECT COUNT(*) FROM d.st").Int(0, 0); r.AffectedRows != tables || got != want {
				t.Fatalf("%s: got %+v and %d rows, want %d rows", name, r, got, want)
			}
		}
		connect := func(host int) wstest.Conn { return wstest.Login(t, p.Hosts[host].HTTP, "root", "taosdata") }
		first := connect(0)
		send("original", first, id, insert, tables)
		send("resent to the same host", connect(0), id, insert, 0)
		send("resent to the other host", connect(1), id, insert, 0)
		send("ID reused on one connection", first, id, insert, tables)
		send("other text", connect(0), id, insert+";", tables)
		send("other user", wstest.Login(t, p.Hosts[0].HTTP, "app", "taosdata2"), id, insert, tables)
		other := wstest.Dial(t, p.Hosts[0].HTTP)
		other.Call("conn", wstest.Args{"req_id": uint64(1 << 60), "user": "root", "password": "taosdata"})
		send("other process", other, id, insert, tables)
		for _, own := range []uint64{0, 0, 7, 7, 1 << 40, 1 << 40} {
			send(fmt.Sprint("counter ", own), connect(0), own, insert, tables)
		}

		send("second original", first, id+1, insert, tables)
		programs.Query(t, p.Client, "ALTER STABLE d.st ADD COLUMN w INT")
		send("resent after ALTER", connect(1), id+1, insert, 0)
		master := p.Master("d")
		p.Hosts[master].Stop()
		programs.Query(t, p.Client, "SELECT COUNT(*) FROM d.st") // waits for the election
		send("resent after a failover", connect(1-master), id+1, insert, 0)
	})
}

// TestSession checks USE, KILL QUERY, and the rights and the revocation of a login.
func TestSession(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		for _, s := range []string{
			"CREATE DATABASE `Plant`", "CREATE TABLE `Plant`.t (ts TIMESTAMP, v INT)", "CREATE DATABASE d", "CREATE TABLE d.t (ts TIMESTAMP, v INT)",
			"CREATE USER app PASS 'something'", "GRANT READ ON `Plant`.* TO app",
		} {
			programs.Query(t, root, s)
		}
		expect(t, wstest.Dial(t, h.HTTP).Call("conn", wstest.Args{"user": "root", "password": "taosdata", "db": "missing"}), "not exist")
		c := wstest.Login(t, h.HTTP, "app", "something")
		expect(t, c.Query(1, "USE `Plant`"), "")
		expect(t, c.Prepare("INSERT INTO d.t VALUES (NOW, ?)"), "Permission denied")
		statement := expect(t, c.Prepare("INSERT INTO t VALUES (NOW, ?)"), "").StmtID
		c.Bind(statement, wstest.BigInts(1))
		expect(t, c.Call("stmt2_exec", wstest.Args{"stmt_id": statement}), "Permission denied")
		expect(t, c.BindBlock(statement, wstest.BigIntBlock(1)), "")
		expect(t, c.Call("exec", wstest.Args{"stmt_id": statement}), "Permission denied")
		expect(t, c.Call("prepare", wstest.Args{"stmt_id": statement, "sql": "INSERT INTO ? VALUES (NOW, ?)"}), "")
		expect(t, c.Call("set_table_name", wstest.Args{"stmt_id": statement, "name": "d.t"}), "")
		expect(t, c.Call("get_col_fields", wstest.Args{"stmt_id": statement}), "Permission denied")
		expect(t, c.Call("get_tag_fields", wstest.Args{"stmt_id": statement}), "Permission denied")
		expect(t, c.Call("insert", wstest.Args{"protocol": 1, "data": "m v=1"}), "Permission denied")

		result := expect(t, c.Query(1, "SELECT * FROM t"), "").ID
		programs.Query(t, root, "KILL QUERY '"+programs.Column(t, programs.Query(t, root, "SHOW QUERIES"), "kill_id")[0]+"'")
		programs.Await(t, "the idle connection releases the result", func() bool { return len(programs.Query(t, root, "SHOW QUERIES").Data) == 0 })
		expect(t, c.Fetch(result), "incomplete")

		for _, step := range [][2]string{{"something", "ALTER USER app PASS 'something else'"}, {"something else", "DROP USER app"}} {
			c := wstest.Login(t, h.HTTP, "app", step[0])
			programs.Query(t, root, step[1])
			if r := c.Query(1, "SELECT 1"); r.Code == 0 || c.Receive().Code != wstest.Closed {
				t.Errorf("after %s: got %+v, want the session to end", step[1], r)
			}
		}
	})
}

func TestPreparedInsertKeepsItsTarget(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		for _, db := range []string{"d", "e"} {
			programs.Query(t, root, "CREATE DATABASE "+db)
			programs.Query(t, root, "CREATE STABLE "+db+".s (ts TIMESTAMP, a INT, b INT) TAGS (j INT, k INT)")
		}
		c := wstest.Login(t, h.HTTP, "root", "taosdata")
		c.Query(1, "USE d")
		id := c.Prepare("INSERT INTO t USING s TAGS(3, 4)VALUES(NOW, ?, 2)").StmtID
		execute := func() string {
			c.Bind(id, wstest.BigInts(1))
			return c.Call("stmt2_exec", wstest.Args{"stmt_id": id}).Message
		}
		c.Query(1, "USE e")
		programs.Query(t, root, "ALTER STABLE d.s ADD COLUMN c INT")
		programs.Query(t, root, "ALTER STABLE d.s ADD TAG l INT")
		if message := execute(); message != "" {
			t.Fatal(message)
		}
		apitest.CheckCells(t, root, "SELECT a, b, c, j, k, l FROM d.s", "1 2 NULL 3 4 NULL")
		programs.Query(t, root, "ALTER STABLE d.s DROP COLUMN a")
		if message := execute(); !strings.Contains(message, "Invalid column name") {
			t.Errorf("after its column was dropped, the statement got %q", message)
		}
	})
}

// TestNotSupported checks that each way to request a missing feature gets an error with the alternative.
func TestNotSupported(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		programs.Query(t, root, "CREATE DATABASE d")
		c := wstest.Login(t, h.HTTP, "root", "taosdata")
		send := func(request string) string {
			if action, ok := strings.CutPrefix(request, "action "); ok {
				return c.Call(action, wstest.Args{"protocol": 2}).Message
			}
			if !strings.HasPrefix(request, "/") {
				return c.Query(1, request).Message
			}
			_, answer, err := apitest.Request(h, "POST", request, "root", "taosdata", "")
			return fmt.Sprint(answer, err)
		}
		for alternative, requests := range map[string][]string{
			"poll with SELECT": {
				"CREATE TOPIC t AS DATABASE d", "DROP TOPIC t", "DROP CONSUMER GROUP g ON t", "SHOW CONSUMERS",
				"SHOW SUBSCRIPTIONS", "GRANT SUBSCRIBE ON t TO root", "SELECT * FROM information_schema.ins_subscriptions",
				"action subscribe", "action poll",
			},
			"line protocol": {"action insert", "/opentsdb/v1/put/json/d", "/api/put"},
			"remote write":  {"/v1/metrics", "/api/v1/otlp/v1/metrics"},
			"/rest/sql":     {"/api/v2/query", "/query?q=SHOW+USERS"},
			"use DOUBLE":    {"CREATE TABLE d.t (ts TIMESTAMP, v DECIMAL(9, 2))", "CREATE TABLE d.t (ts TIMESTAMP, v DECIMAL)", "SELECT CAST(1 AS DECIMAL(9))"},
		} {
			for _, request := range requests {
				if got := send(request); !strings.Contains(got, "not supported") || !strings.Contains(got, alternative) {
					t.Errorf("%s: got %q, want a refusal that names %q", request, got, alternative)
				}
			}
		}
	})
}

func TestColumnWithDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, root := testhost.Single(t)
		for _, s := range []string{"CREATE DATABASE d", "CREATE TABLE d.t (ts TIMESTAMP, v INT)", "INSERT INTO d.t VALUES (NOW - 1h, 1) (NOW, 2)", "DELETE FROM d.t WHERE d.t.ts < NOW - 1m"} {
			programs.Query(t, root, s)
		}
		apitest.CheckCells(t, root, "SELECT d.t.v FROM d.t", "2")
		if r := wstest.Login(t, h.HTTP, "root", "taosdata").Query(1, "SELECT e.t.v FROM d.t"); !strings.Contains(r.Message, "Invalid column name") {
			t.Errorf("a column of another database got %+v", r)
		}
	})
}
