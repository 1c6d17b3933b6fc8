package hosttest

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// These are the limits of one connection.
const maxResults, maxStatements = 256, 1024

var expect = wstest.Expect

// connect starts a host, and logs in to the database ms. That and the database us have the tables t and st.
func connect(t *testing.T, config ...string) (wstest.Conn, *testhost.Cluster) {
	host := testhost.Start(t, config...)
	for _, db := range []string{"ms", "us"} {
		host.Exec("CREATE DATABASE "+db+" VGROUPS 1 KEEP 36500 PRECISION '"+db+"'",
			"CREATE TABLE "+db+".t (ts TIMESTAMP, n INT, s NCHAR(16))",
			"CREATE STABLE "+db+".st (ts TIMESTAMP, v DOUBLE) TAGS (line INT)")
	}
	host.Exec("INSERT INTO ms.t VALUES (1672531200000, 7, 'é') (1672531201000, NULL, NULL)")
	c := wstest.Login(t, host.Hosts[0].HTTP, "root", "taosdata")
	expect(t, c.Query(1, "USE ms"), "")
	return c, host
}

const allRows = "SELECT * FROM t"

func TestResults(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t)
		unread := c.Query(1, allRows).ID
		id := c.Query(1, allRows).ID
		first := c.Fetch(id)
		for range maxResults - 1 {
			c.Fetch(expect(t, c.Query(1, allRows), "").ID)
		}
		expect(t, c.Fetch(unread), "result is nil")
		expect(t, c.Query(1, allRows), "open results")
		want := `01000000 5f000000 02000000 03000000 00000080 0000000000000000
		09 08000000 04 04000000 0a 10000000 10000000 08000000 06000000
		00 00c8a06a85010000 e8cba06a85010000  40 07000000 00000000  00000000 ffffffff 0400 e9000000`
		for want, r := range map[string]wstest.Response{want: first, "": c.Fetch(id)} {
			if got := hex.EncodeToString(expect(t, r, "").Block); got != strings.Join(strings.Fields(want), "") {
				t.Errorf("got block %s, want %s", got, want)
			}
		}
		expect(t, c.Fetch(id), "result is nil")
		c.Fetch(expect(t, c.Query(1, allRows), "").ID)
		c.Write(t.Context(), websocket.MessageText, []byte(`{"action":"free_result","args":{"id":3}}`))
		if r := expect(t, c.Query(1<<63+1, allRows), ""); r.ReqID != 1<<63+1 {
			t.Errorf("got request ID %d", r.ReqID)
		}
	})
}

func TestStatements(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t, "statementMemory 160MiB") // of which requests may hold half
		id := expect(t, c.Prepare("INSERT INTO t (ts) VALUES (?)"), "").StmtID
		times := make([]int64, 80_000) // their text exceeds the limit of a statement
		for i := range times {
			times[i] = 1672531200000 + int64(i)
		}
		args, many := wstest.Args{"stmt_id": id}, wstest.BigInts(times[:40_000]...)
		c.Bind(id, many)
		c.Bind(id, wstest.BigInts(times[40_000:]...))
		if r := c.Call("stmt2_exec", args); r.AffectedRows != 80_000 {
			t.Errorf("a large batch got %+v", r)
		}
		expect(t, c.Call("stmt2_exec", args), "no bound values")
		c.Bind(id, many)
		c.Bind(id, wstest.BigInts(math.MinInt64))
		expect(t, c.Call("stmt2_exec", args), "earlier rows of this batch were stored")
		c.Bind(id, many[:100])
		expect(t, c.Call("stmt2_exec", args), "malformed")

		expect(t, c.Bind(id, make([]byte, api.MaxBatchBytes)), "message too long")
		many = wstest.BigInts(make([]int64, 150_000)...)
		for range 40 {
			c.Bind(id, many)
		}
		expect(t, c.Bind(id, many), "too many requests")
		expect(t, c.Call("stmt2_close", args), "")
		expect(t, c.Bind(id, many), "stmt2 is nil") // the memory is free again
		for range maxStatements {
			expect(t, c.Call("stmt2_init", nil), "")
		}
		expect(t, c.Call("stmt2_init", nil), "prepared statements")
	})
}

// A timestamp that is read in another unit would make a DELETE remove the rows of other years.
func TestAmbiguousTimestamps(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t)
		const ms1972, ms2026, ms9999, ambiguous = 63072000000, 1767225600000, 253402214400000, "ambiguous"
		for _, tc := range []struct {
			prepare, statement string
			value              int64
			message            string
		}{
			{"stmt2_prepare", "DELETE FROM us.t WHERE ts < ?", 1000 * ms2026, ""},
			{"stmt2_prepare", "DELETE FROM us.t WHERE ts > ?", 0, ""},
			{"stmt2_prepare", "DELETE FROM us.t WHERE ts < ?", 1000 * ms1972, ambiguous},
			{"stmt2_prepare", "DELETE FROM us.t WHERE ts > ?", 2000 * ms9999, ambiguous},
			{"stmt2_prepare", "DELETE FROM ms.t WHERE ts < ?", ms1972, ""},
			{"stmt2_prepare", "DELETE FROM ms.t WHERE ts > ?", 2 * ms9999, ambiguous},
			{"stmt2_prepare", "DELETE FROM ms.t WHERE ts > ?", ms2026 / 1000, ambiguous},
			{"prepare", "DELETE FROM us.t WHERE ts > ?", ms2026 / 1000, ambiguous},
			{"stmt2_prepare", "DELETE FROM ms.t WHERE ? < ts", 2 * ms9999, ambiguous},
			{"stmt2_prepare", "INSERT INTO us.t (ts) VALUES (?)", 1000 * ms1972, ""},
			{"stmt2_prepare", "SELECT * FROM ms.t WHERE ts > ?", 1000 * ms2026, ""},
			{"prepare", "DELETE FROM us.t WHERE ts < ?", ms2026, ""}, // the driver does not know the precision
			{"prepare", "DELETE FROM ms.t WHERE ts > ?", 2 * ms9999, ambiguous},
		} {
			id := c.Call("init", nil).StmtID
			expect(t, c.Call(tc.prepare, wstest.Args{"stmt_id": id, "sql": tc.statement}), "")
			expect(t, c.Bind(id, wstest.Timestamps(tc.value)), "")
			r := c.Call("stmt2_exec", wstest.Args{"stmt_id": id})
			if (r.Code == 0) != (tc.message == "") || !strings.Contains(r.Message, tc.message) {
				t.Errorf("%+v: got %#x %q", tc, r.Code, r.Message)
			}
		}
	})
}

func TestUseResult(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t)
		id := c.Call("init", nil).StmtID
		args := wstest.Args{"stmt_id": id}
		execute := func(statement string) (result uint64) {
			expect(t, c.Call("prepare", wstest.Args{"stmt_id": id, "sql": statement}), "")
			expect(t, c.Call("use_result", args), "result is nil")
			expect(t, c.BindBlock(id, wstest.BigIntBlock(0)), "")
			expect(t, c.Call("exec", args), "")
			return expect(t, c.Call("use_result", args), "").ResultID
		}
		rows := execute("SELECT * FROM t WHERE ts > ?")
		expect(t, c.Call("use_result", args), "result is nil") // the client owns it now
		expect(t, c.Query(1, "INSERT INTO u USING st TAGS (1) VALUES "+apitest.FormatList(42, "(NOW + #s, 1)")), "")
		count := execute("DELETE FROM u WHERE ts > ?")
		if got := expect(t, c.Fetch(count), "").Block; !bytes.HasSuffix(got, wstest.Pack(int64(42))) {
			t.Errorf("the row count is the block %x", got)
		}
		expect(t, c.Call("stmt2_close", args), "")
		expect(t, c.Fetch(count), "result is nil")
		if got, want := expect(t, c.Fetch(rows), "").Block, c.Fetch(c.Query(1, allRows).ID).Block; !bytes.Equal(got, want) {
			t.Errorf("got block %x, want %x", got, want)
		}
	})
}

func TestFieldsOfPlaceholders(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, _ := connect(t)
		id := c.Call("init", nil).StmtID
		args := wstest.Args{"stmt_id": id}
		check := func(action, want string) {
			t.Helper()
			if got := fmt.Sprint(expect(t, c.Call(action, args), "").Fields); got != want {
				t.Errorf("%s: got %s, want %s", action, got, want)
			}
		}
		expect(t, c.Call("prepare", wstest.Args{"stmt_id": id, "sql": "INSERT INTO ? USING us.st TAGS (?) (v, ts) VALUES (?, ?)"}), "")
		check("get_col_fields", "[{tbname 8 1} {line 4 1} {v 7 1} {ts 9 1}]")
		expect(t, c.Call("set_table_name", wstest.Args{"stmt_id": id, "name": "t"}), "")
		check("get_col_fields", "[{v 7 1} {ts 9 1}]")
		check("get_tag_fields", "[{line 4 1}]")

		expect(t, c.Call("prepare", wstest.Args{"stmt_id": id, "sql": "INSERT INTO ? (ts) VALUES (?)"}), "")
		expect(t, c.Call("get_col_fields", args), "types of the placeholders are unknown")
		for name, want := range map[string]string{"us.t": "[{ts 9 1}]", "ms.t": "[{ts 9 0}]"} {
			expect(t, c.Call("set_table_name", wstest.Args{"stmt_id": id, "name": name}), "")
			check("get_col_fields", want)
		}
	})
}

func TestOlderStatementAPI(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, host := connect(t)
		id := c.Call("init", nil).StmtID
		call := func(action, key string, value any, message string) wstest.Response {
			t.Helper()
			return expect(t, c.Call(action, wstest.Args{"stmt_id": id, key: value}), message)
		}
		type list = []any
		call("bind", "columns", list{list{1}}, "not prepared")
		if r := call("prepare", "sql", "INSERT INTO ? USING st TAGS (?) VALUES (?, ?)", ""); !r.IsInsert {
			t.Error("the statement is not announced as an insert")
		}
		if count, last := call("stmt_num_params", "", nil, "").NumParams, call("stmt_get_param", "index", 3, "").DataType; count != 4 || last != int(col.TypeDouble) {
			t.Errorf("got %d placeholders, of which the last has type %d", count, last)
		}
		call("stmt_get_param", "index", 0, "")
		call("stmt_get_param", "index", -1, "do not match")
		call("stmt_get_param", "index", 4, "do not match")

		const at = 1672531200000
		rows := list{list{at, at + 1}, list{1, 2}}
		execute := func(columns list, message string) {
			t.Helper()
			call("bind", "columns", columns, "")
			call("exec", "", nil, message)
		}
		call("set_tags", "tags", list{1}, "")
		execute(rows, "set the table name")
		call("set_table_name", "name", "a", "") // discards the tags
		execute(rows, "set the table name")
		call("set_tags", "tags", list{1, 2}, "do not match")
		call("set_tags", "tags", list{1}, "")
		call("set_table_name", "name", "a", "") // keeps them
		execute(rows[:1], "do not match")
		execute(rows, "")
		execute(append(list{list{"b", "c"}, list{2, 3}}, rows...), "")
		apitest.CheckCells(t, host.Client, "SELECT tbname, line, v FROM ms.st ORDER BY tbname, ts", "a 1 1 a 1 2 b 2 1 c 3 2")

		if r := call("prepare", "sql", "SELECT v FROM st WHERE line = ?", ""); r.IsInsert {
			t.Error("a query is announced as an insert")
		}
		execute(list{list{1, 2}}, "do not match") // a query takes one row
		call("prepare", "sql", "DELETE FROM st WHERE line = ?", "")
		execute(list{list{1, 3}}, "")
		call("prepare", "sql", "INSERT INTO b VALUES (NOW, 5)", "")
		call("exec", "", nil, "")
		apitest.CheckCells(t, host.Client, "SELECT v FROM ms.st ORDER BY ts", "1 5")
	})
}

func TestOlderQueriesAndTimeZones(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, host := connect(t)
		zone := func(name string) wstest.Args {
			return wstest.Args{"options": []wstest.Args{{"option": 1, "value": name}}}
		}
		expect(t, c.Call("options_connection", zone("Local")), "unknown time zone")
		expect(t, c.Call("options_connection", zone("Mars/Olympus")), "unknown time zone")
		expect(t, c.Call("options_connection", zone("Asia/Shanghai")), "")
		id := expect(t, c.Call("query", wstest.Args{"sql": allRows + " WHERE ts = '2023-01-01 08:00:00'"}), "").ID
		args := wstest.Args{"id": id, "result_id": id}
		expect(t, c.Call("fetch_block", args), "no current block")
		fields, first, last := c.Call("num_fields", args).NumFields, c.Call("fetch", args), c.Call("fetch", args)
		if fields != 3 || first.Rows != 1 || first.Completed || !last.Completed {
			t.Errorf("got %d fields, %+v and %+v", fields, first, last)
		}
		for _, action := range []string{"fetch", "fetch_block", "num_fields"} {
			expect(t, c.Call(action, args), "result is nil")
		}

		lines := wstest.Args{"protocol": 1, "data": "m v=1"}
		expect(t, wstest.Login(t, host.Hosts[0].HTTP, "root", "taosdata").Call("insert", lines), "Database not specified")
		if r := expect(t, c.Call("insert", lines), ""); r.AffectedRows != 1 {
			t.Errorf("a line has affected %d rows", r.AffectedRows)
		}
		lines["ttl"] = 1
		expect(t, c.Call("insert", lines), "not supported")
	})
}
