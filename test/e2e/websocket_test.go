package e2e

import (
	"encoding/json"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// holdWebSocketMemory opens 50 connections that bind values without executing them, prepare the largest
// statements, and leave results unread. The host may refuse any of these requests.
func holdWebSocketMemory(t *testing.T, h *process) (stop func()) {
	var open []wstest.Conn
	values, wide := wstest.BigInts(make([]int64, 400_000)...), fill("SELECT ?", ",?", "")
	block := wstest.BigIntBlock(make([]int64, 400_000)...)
	for range 50 {
		c := wstest.Login(t, h.HTTP, "app", "something")
		c.Query(1, "SELECT s FROM d.long LIMIT 5")
		statement := c.Prepare("INSERT INTO d.narrow VALUES (NOW, ?)").StmtID
		c.Call("fetch", wstest.Args{"id": c.Call("query", wstest.Args{"sql": "SELECT s FROM d.long LIMIT 5"}).ID})
		for range 12 { // 4 GiB in all, unless the host refuses
			if c.Bind(statement, values).Code != 0 || c.BindBlock(statement, block).Code != 0 {
				break
			}
		}
		c.Prepare(wide)
		open = append(open, c)
	}
	return func() {
		for _, c := range open {
			c.CloseNow()
		}
	}
}

// sendWebSocketJSON sends long JSON arrays as the tags and columns of the older statement API, on 50
// connections at once. The host may refuse any of these requests.
func sendWebSocketJSON(t *testing.T, h *process) (stop func()) {
	zeros := json.RawMessage(fill("[0", ",0", "]"))
	var all sync.WaitGroup
	for range 50 {
		c := wstest.Login(t, h.HTTP, "app", "something")
		statement := c.Prepare("INSERT INTO ? USING d.tagged (t0) TAGS (?) VALUES (NOW, ?)").StmtID
		all.Go(func() {
			defer c.CloseNow()
			c.Call("set_table_name", wstest.Args{"stmt_id": statement, "name": "d.c"})
			c.Call("set_tags", wstest.Args{"stmt_id": statement, "tags": zeros})
			c.Call("bind", wstest.Args{"stmt_id": statement, "columns": []json.RawMessage{zeros}})
			c.Call("exec", wstest.Args{"stmt_id": statement})
		})
	}
	all.Wait()
	return func() {}
}
