package hosttest

import (
	"bufio"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// sendUnread sends a request of the account app without its last held bytes, and reads nothing.
func sendUnread(t *testing.T, h *programs.Process, path, body string, held int) net.Conn {
	t.Helper()
	conn, err := bubble.Dial(t.Context(), h.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: Basic %s\r\nContent-Length: %d\r\n\r\n%s",
		path, base64.StdEncoding.EncodeToString([]byte("app:something")), len(body), body[:len(body)-held])
	return conn
}

// A change of rights through one host ends the requests that it forbids on the other, and no others.
func TestLostRightsEndRunningRequests(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		b := c.Hosts[1]
		c.Client = programs.Dial(t, c.Hosts[0])
		c.Exec(
			"CREATE DATABASE d REPLICA 2 VGROUPS 1", "CREATE STABLE d.st (ts TIMESTAMP, s VARCHAR(60000)) TAGS (n INT)", "CREATE TABLE d.other (ts TIMESTAMP, v INT)",
			"CREATE USER app PASS 'something'", "GRANT READ ON d.st TO app", "GRANT READ ON d.other TO app",
		)
		noise := make([]byte, 45000)
		for i := range 300 { // more than the buffers of a connection hold
			rand.Read(noise)
			c.Exec(fmt.Sprintf("INSERT INTO d.t USING d.st TAGS (1) VALUES (NOW + %ds, '%s')", i, base64.StdEncoding.EncodeToString(noise)))
		}
		app := wstest.Login(t, b.HTTP, "app", "something")
		rows, tags := app.Query(1, "SELECT * FROM d.t").ID, app.Query(2, "SELECT * FROM information_schema.ins_tags").ID
		textResult := app.Call("query", wstest.Args{"sql": "SELECT * FROM d.t"}).ID
		c.Exec("REVOKE READ ON d.other FROM app")
		if r := app.Fetch(rows); r.Block == nil {
			t.Errorf("after an unrelated REVOKE: %s", r.Message)
		}
		c.Exec("REVOKE READ ON d.st FROM app")
		for _, id := range []uint64{rows, tags} {
			if r := app.Fetch(id); r.Code != errcode.Denied {
				t.Errorf("result %d after REVOKE: got %#x %s", id, r.Code, r.Message)
			}
		}
		if r := app.Call("fetch", wstest.Args{"id": textResult}); r.Code != errcode.Denied {
			t.Errorf("the result of a text query after REVOKE: got %#x %s", r.Code, r.Message)
		}

		for i, change := range []string{"REVOKE READ ON d.* FROM app", "ALTER USER app PASS 'something'", "ALTER USER app ENABLE 0", "DROP USER app"} {
			programs.Query(t, programs.Dial(t, b), "ALTER USER app ENABLE 1")
			programs.Query(t, programs.Dial(t, b), "GRANT READ ON d.* TO app")
			late := sendUnread(t, b, "/rest/sql", "SELECT COUNT(*) FROM d.t;", 1)
			var bodies []io.Reader
			for path, body := range map[string]string{"/rest/sql": "SELECT * FROM d.t", "/query?db=d": "q=SELECT * FROM st", "/api/v1/backup/2": ""} {
				response, err := http.ReadResponse(bufio.NewReader(sendUnread(t, b, path, body, 0)), nil) //nolint:bodyclose // the connection is closed
				if err != nil {
					t.Fatal(err)
				}
				bodies = append(bodies, response.Body)
			}
			c.Exec(change)
			io.WriteString(late, ";")
			if answer, _ := io.ReadAll(late); strings.Contains(string(answer), `"code":0`) {
				t.Fatalf("%s: a request that had held back its body was served", change)
			}
			programs.Await(t, change+" ends the query and the backup", func() bool {
				return len(c.Query("SHOW QUERIES").Data) == 0 && b.CountLog("vgroup backup aborted") > i
			})
			for _, body := range bodies {
				if n, err := io.Copy(io.Discard, body); err == nil {
					t.Errorf("%s: a response of %d bytes looks complete", change, n)
				}
			}
		}
	})
}
