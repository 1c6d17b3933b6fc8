package e2e

import (
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// The requests wait in the kernel of a paused host, and race with the news of the removal when it continues.
func TestPausedHostServesNoRemovedAccess(t *testing.T) {
	t.Parallel()
	_, a, b, c := startPairWithTable(t)
	onA := dial(t, a)
	for i, removal := range []string{"REVOKE READ ON d.* FROM u%d", "ALTER USER u%d PASS 'another-long-one'", "DROP USER u%d"} {
		awaitInSync(t, c)
		query(t, onA, fmt.Sprintf("CREATE USER u%d PASS 'a-long-password'", i))
		query(t, onA, fmt.Sprintf("GRANT READ ON d.* TO u%d", i))
		ask := func() net.Conn {
			conn, err := net.Dial("tcp", b.HTTP)
			vtest.Must(t, err)
			const statement = "SELECT n FROM d.t"
			login := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "u%d:a-long-password", i))
			_, err = fmt.Fprintf(conn, "POST /rest/sql HTTP/1.0\r\nAuthorization: Basic %s\r\nContent-Length: %d\r\n\r\n%s",
				login, len(statement), statement)
			vtest.Must(t, err)
			return conn
		}
		answer := func(conn net.Conn) string {
			defer conn.Close()
			vtest.Must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
			text, err := io.ReadAll(conn)
			vtest.Must(t, err)
			return string(text)
		}
		await(t, "the account reads", func() bool { return strings.Contains(answer(ask()), `"code":0`) })

		var waiting []net.Conn
		secret := fmt.Sprint(770000 + i)
		whileFrozen(t, b, func() {
			await(t, "the other host leads", func() bool {
				_, err := onA.Query(t.Context(), "INSERT INTO d.t (ts, n) VALUES (NOW, 0)")
				return err == nil
			})
			query(t, onA, fmt.Sprintf(removal, i))
			query(t, onA, "INSERT INTO d.t (ts, n) VALUES (NOW, "+secret+")")
			for range 16 {
				waiting = append(waiting, ask())
			}
		})
		for _, conn := range waiting {
			if text := answer(conn); strings.Contains(text, "["+secret+"]") {
				t.Errorf("after %s, the account has read a later row: %s", removal, text)
			}
		}
	}
}
