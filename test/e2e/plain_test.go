package e2e

import (
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// One machine runs a program with http:// and ws:// in its code. All others still need TLS.
func TestPlainClients(t *testing.T) {
	t.Parallel()
	_, a, b, c := testhost.Pair(t)
	query(t, c, "CREATE USER app PASS 'a-long-password'")
	mustRunTnode(t, "init", "-c", a.Conf, "--tls")
	b.Configure("tlsCAKey " + filepath.Join(a.Dir, "ca.key"))
	for _, h := range []*process{a, b} {
		h.Stop()
		h.Start()
		await(t, "the host serves", func() bool {
			code, _ := runTnode(t, "sql", "-c", h.Conf, "-s", "SHOW DATABASES")
			return code == 0
		})
	}
	admin := testhost.DialSocket(t, a)

	trust, err := client.TLS(filepath.Join(a.Dir, "ca.crt"), "", "")
	vtest.Must(t, err)
	from := func(address string) *http.Client {
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
		return &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: trust}}
	}
	program, stranger := from("127.0.0.3"), from("127.0.0.2")
	expect := func(c *http.Client, url, want string) {
		t.Helper()
		programs.AwaitSeen(t, url+" answers "+want, func() (bool, string) {
			response, err := c.Post(url, "", strings.NewReader("SELECT 4711"))
			if err != nil {
				return false, err.Error()
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			return err == nil && strings.Contains(string(body), want), string(body)
		})
	}
	sqlAt := func(h *process) string { return "://app:a-long-password@" + h.HTTP + "/rest/sql" }

	expect(program, "http"+sqlAt(a), "plainClients")
	awaitCell(t, admin, "SHOW SENDERS", "last_reason", "plainClients")
	checkRejected(t, admin, "ALTER CLUSTER SET plainClients 'app.example.com'", int(errcode.Invalid), "neither an IP address")

	query(t, admin, "ALTER CLUSTER SET plainClients '10.0.0.0/8, 127.0.0.3'")
	for _, h := range []*process{b, a} {
		expect(program, "http"+sqlAt(h), "[[4711]]")
		expect(program, "https"+sqlAt(h), "[[4711]]")
		expect(stranger, "http"+sqlAt(h), "plainClients")
	}
	expect(program, "http://app:guess@"+a.HTTP+"/rest/sql", "Authentication failure")
	expect(program, "http://"+a.HTTP+"/", "the console requires TLS")

	var sockets []*websocket.Conn
	for _, scheme := range []string{"ws", "wss"} {
		options := &websocket.DialOptions{HTTPClient: program}
		socket, _, err := websocket.Dial(t.Context(), scheme+"://"+a.HTTP+"/ws", options) //nolint:bodyclose // Dial does
		vtest.Must(t, err)
		defer socket.CloseNow()
		const login = `{"action":"conn","args":{"req_id":1,"user":"app","password":"a-long-password"}}`
		vtest.Must(t, socket.Write(t.Context(), websocket.MessageText, []byte(login)))
		if _, reply, err := socket.Read(t.Context()); err != nil || !strings.Contains(string(reply), `"code":0`) {
			t.Fatalf("%s: got %s, %v", scheme, reply, err)
		}
		sockets = append(sockets, socket)
	}

	// An empty list also ends the open connections.
	expect(program, "http"+sqlAt(a), "[[4711]]")
	query(t, admin, "ALTER CLUSTER SET plainClients ''")
	expect(program, "http"+sqlAt(a), "plainClients")
	ended := sockets[0].CloseRead(t.Context())
	await(t, "the plain WebSocket ends", func() bool { return ended.Err() != nil })
}
