package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
)

// attack is one kind of request, sent on many connections at once.
type attack struct {
	name        string
	connections int
	user        string // empty for an unauthenticated client
	path        string
	headers     string
	body        string
	unfinished  bool // the client sends all but the last byte, and waits

	custom func(*testing.T, *process) (stop func()) // replaces the requests, for another protocol
}

// fill repeats part between head and tail until the statement is almost 1 MiB long.
func fill(head, part, tail string) string {
	return head + strings.Repeat(part, (1<<20-len(head)-len(tail))/len(part)) + tail
}

func formatList(count int, format string) string {
	items := make([]string, count)
	for i := range items {
		items[i] = strings.ReplaceAll(format, "#", fmt.Sprint(i))
	}
	return strings.Join(items, ",")
}

func worstInputs(t *testing.T) []attack {
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	io.WriteString(z, fill("SELECT 1 IN (1", ",1", ")"))
	z.Close()
	zeros := replication.Compress(make([]byte, replication.MaxRequestBytes))
	var headers strings.Builder
	for i := range 2500 {
		fmt.Fprintf(&headers, "%x:\r\n", i)
	}
	const rest = "/rest/sql/d"
	manyArguments := "s IN (" + formatList(800, "GREATEST(s"+strings.Repeat(",s", 255)+")") + ")"
	attacks := []attack{
		{name: "many headers", connections: 4000, path: rest, headers: headers.String(), body: "x", unfinished: true},
		{name: "unfinished bodies", connections: 600, user: "nobody", path: rest, body: fill("", " ", ""), unfinished: true},
		{name: "WebSocket state", custom: holdWebSocketMemory},
		{name: "WebSocket JSON values", custom: sendWebSocketJSON},
		{name: "new passwords", connections: 100, user: "changer", path: rest, body: "ALTER USER changer PASS 'something'"},
		{name: "select list", connections: 100, user: "nobody", path: rest, body: fill("SELECT 1", ",1", "")},
		{name: "long database name", connections: 100, user: "nobody", path: rest + strings.Repeat("d", 15_000), body: "SELECT " + formatList(4096, "DATABASE()")},
		{name: "compressed IN list", connections: 200, user: "nobody", path: rest, headers: "Content-Encoding: gzip\r\n", body: zipped.String()},
		{name: "PromQL without a grant", connections: 100, user: "nobody", path: "/prometheus/d/api/v1/query", body: "query=vector(1)[1y:1ms]"},
		{name: "IN list on a table", connections: 60, user: "app", path: rest, body: fill("SELECT n FROM long WHERE n IN (1", ",2", ")")},
		{name: "arguments without a grant", connections: 4, user: "nobody", path: rest, body: "SELECT 1 FROM (SELECT REPEAT('a', 65000) s) WHERE " + manyArguments},
		{name: "arguments on a table", connections: 4, user: "app", path: rest, body: "SELECT n FROM long WHERE " + manyArguments},
		{name: "repeated column", connections: 100, user: "app", path: rest, body: "SELECT " + formatList(30, "s") + " FROM long"},
		{name: "long literal", connections: 100, user: "app", path: rest, body: fill("SELECT '", "x", "' FROM narrow")},
		{name: "long literal of groups", connections: 50, user: "app", path: rest, body: fill("SELECT COUNT(*), '", "x", "' FROM narrow GROUP BY n")},
		{name: "long group keys", connections: 50, user: "app", path: rest, body: "SELECT COUNT(*) FROM narrow GROUP BY n, '" + strings.Repeat("x", 500_000) + "'"},
		{name: "long texts in windows", connections: 100, user: "app", path: rest, body: "SELECT LAST(s) FROM long INTERVAL(1a)"},
		{name: "expired series", connections: 200, user: "app", path: "/write?db=d", body: formatLines(20_000, "m,k=# v=1 1")},
		{name: "distinct fields", connections: 200, user: "app", path: "/write?db=d", body: formatLines(20_000, "narrow a=1,b=1,c=1,v#=1")},
		{name: "empty samples", connections: 200, user: "app", path: "/prometheus/v1/remote_write/d", body: "\x0a\x88\x80\x20\x0a\x06\x0a\x01a\x12\x01b" + strings.Repeat("\x12\x00", 1<<18)},
		{name: "many mentions", connections: 50, user: "app", path: rest, body: fill("INSERT INTO", " narrow VALUES(now,1)", " x")},
		{name: "unnamed tags", connections: 50, user: "app", path: rest, body: fill("INSERT INTO", " c USING tagged(t1)TAGS(1)VALUES(now,1)", " x")},
	}
	for _, path := range []string{"/pipe/v1/greet", "/pipe/v1/deliver", "/pipe/v1/users"} {
		attacks = append(attacks, attack{name: path, connections: 300, user: "nobody", path: path, body: string(zeros)})
	}
	for name, expression := range map[string]string{
		"subquery": "vector(time())[10m:1ms]",
		"series":   `count_values("v",vector(time()))[1h:1s]`,
		"labels":   strings.Repeat("label_replace(", 20) + "vector(1)" + strings.Repeat(`,"a","x$1$1$1$1","a","(.*)")`, 20),
		"pattern":  `x{a=~"` + strings.Repeat(`\\pL`, 1000) + `"}`,
		"nesting":  strings.Repeat("-", 2000) + "x",
	} {
		attacks = append(attacks, attack{name: "PromQL " + name, connections: 100, user: "app", path: "/prometheus/d/api/v1/query", body: "query=" + expression})
	}
	for name, text := range map[string]string{
		"windows":   "SELECT mean(n) FROM tagged WHERE time > now() - 20m GROUP BY time(1ms)",
		"wildcards": "SELECT *" + strings.Repeat(",*", 4000) + " FROM tagged",
		"pattern":   "SELECT n FROM /" + strings.Repeat(`\pL`, 1000) + "/",
		"operators": "SELECT n" + strings.Repeat("*n", 30_000) + " FROM tagged",
	} {
		attacks = append(attacks, attack{name: "InfluxQL " + name, connections: 100, user: "app", path: "/query?db=d", body: "q=" + text})
	}
	var digests strings.Builder
	for i := range backup.MaxDigests {
		fmt.Fprintf(&digests, "%*d", len(backup.Digest{}), i)
	}
	for path, body := range map[string]string{
		"/api/v1/backup/2":     digests.String(),
		"/api/v1/backup/done":  fill("", "\n", ""),
		"/api/v1/restore-user": fill(`{"grants":[{}`, ",{}", "]}"),
	} {
		attacks = append(attacks, attack{name: path, connections: 100, user: "nobody", path: path, body: body})
	}
	return append(attacks, attack{name: "compressed restore frame", connections: 100, user: "app", path: "/api/v1/restore/d", body: emptyColumns(t)})
}

// emptyColumns returns a small backup frame that unpacks to 600,000 columns without rows.
func emptyColumns(t *testing.T) string {
	columns := slices.Repeat([]col.Column{{Name: "c", Type: col.TypeInt}}, 4000)
	table := backup.Table{Name: "narrow", Time: col.Column{Name: "ts", Type: col.TypeTimestamp}, Rows: col.NewRows(columns, 0)}
	frame, err := backup.Pack(slices.Repeat([]backup.Table{table}, 150))
	if err != nil {
		t.Fatal(err)
	}
	return string(frame.Append(nil))
}

const smallHostBytes = 2 << 30

// limitMemory makes a host die if it needs more than limit bytes.
func limitMemory(t *testing.T, h *process, limit int) {
	h.BinDir = t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nulimit -d %d\nexec %s \"$@\"\n", limit>>10, programs.Path("tnode"))
	if err := programs.WriteExecutable(filepath.Join(h.BinDir, "tnode"), []byte(script)); err != nil {
		t.Fatal(err)
	}
}

// TestWorstInputs sends the most expensive requests that we know to a host with 2 GiB.
// It must stay within its memory, and keep serving another account.
func TestWorstInputs(t *testing.T) {
	sample.SkipBulk(t)
	const limit = smallHostBytes
	h := programs.NewHost(t, "", "")
	limitMemory(t, h, limit)
	awaitServing(t, h.Start())
	root := programs.Dial(t, h)
	now := time.Now().UnixMilli()
	for _, s := range []string{
		"CREATE DATABASE d VGROUPS 1", "CREATE TABLE d.long (ts TIMESTAMP, n INT, s VARCHAR(65000))", "CREATE TABLE d.narrow (ts TIMESTAMP, n INT)",
		"CREATE STABLE d.tagged (ts TIMESTAMP, n INT) TAGS (" + formatList(128, "t# INT") + ")",
		"INSERT INTO d.one USING d.tagged (t0) TAGS (0) VALUES (NOW, 1)",
		"INSERT INTO d.narrow VALUES " + formatList(4000, fmt.Sprintf("(%d+#a,#)", now)),
		"CREATE USER nobody PASS 'something'", "CREATE USER changer PASS 'something'", "CREATE USER app PASS 'something'", "GRANT REPLICATE ON d.* TO app",
	} {
		query(t, root, s)
	}
	for i := range 20 {
		query(t, root, "INSERT INTO d.long VALUES "+formatList(15, fmt.Sprintf("(%d+#a,#,'#%s')", now+int64(i)*15, strings.Repeat("x", 64_000))))
	}
	for _, a := range worstInputs(t) {
		stop := a.start(t, h)
		query(t, root, "INSERT INTO d.narrow VALUES (NOW, 1)")
		stop()
		peak, err := rig.PeakMemory(h.Cmd.Process.Pid)
		if t.Logf("%s: peak so far %d MiB", a.name, peak>>20); err != nil || peak > limit*7/8 { // the garbage collector targets 2/3 of the limit
			t.Fatalf("%s: the host has used %d of %d MiB (%v)", a.name, peak>>20, limit>>20, err)
		}
	}
}

// start sends the requests, and returns once the host has answered all, or has had a
// second to work on them. stop closes the connections.
func (a attack) start(t *testing.T, h *process) (stop func()) {
	if a.custom != nil {
		return a.custom(t, h)
	}
	request := fmt.Sprintf("POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s", a.path, len(a.body), a.headers)
	if a.user != "" {
		request += "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(a.user+":something")) + "\r\n"
	}
	request += "\r\n" + a.body
	ctx, cancel := context.WithCancel(t.Context())
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 77)}}
	var sent, answered, closed sync.WaitGroup
	sent.Add(a.connections)
	answered.Add(a.connections)
	for range a.connections {
		conn, err := dialer.DialContext(ctx, "tcp", h.HTTP)
		if err != nil {
			t.Fatalf("%s: %v", a.name, err)
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		closed.Go(func() {
			defer answered.Done()
			io.WriteString(conn, request[:len(request)-1]) // the host may have closed the connection
			sent.Done()
			if sent.Wait(); !a.unfinished {
				io.WriteString(conn, request[len(request)-1:])
				conn.Read(make([]byte, 1)) // the rest of the answer stays unread
			}
		})
	}
	sent.Wait()
	all := make(chan struct{})
	closed.Go(func() { answered.Wait(); close(all) })
	select {
	case <-all:
	case <-time.After(time.Second):
	}
	return func() { cancel(); closed.Wait() }
}
