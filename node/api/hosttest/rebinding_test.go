package hosttest

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A web page whose name points to 127.0.0.1 cannot use the default password.
func TestDefaultPasswordNeedsLoopbackHost(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := testhost.Single(t)
		for _, c := range []struct {
			host                 string
			origin               bool
			wantHTTP, wantSocket bool
		}{
			{"localhost:6041", true, true, true},
			{"[::1]:6041", true, true, true},
			{"page.example:6041", true, false, false},
			{"localhost.page.example", true, false, false},
			{"127.0.0.1.page.example", true, false, false},
			{"page.example", false, false, true},
		} {
			header := http.Header{}
			if c.origin {
				header.Set("Origin", "http://"+c.host)
			}
			check := func(request string, answer []byte, err error, want bool) {
				if accepted := !strings.Contains(string(answer), "refused with this Host header"); err != nil || accepted != want {
					t.Errorf("%s with %+v: got %s, %v", request, c, answer, err)
				}
			}
			for _, request := range []string{
				"POST /rest/sql", "GET /rest/login/root/taosdata", "POST /api/v1/login", "GET /api/v1/backup", "POST /api/v1/lease",
				"POST /write?db=d&u=root&p=taosdata", "GET /prometheus/d/api/v1/labels",
			} {
				method, path, _ := strings.Cut(request, " ")
				r, _ := http.NewRequest(method, "http://root:taosdata@"+h.HTTP+path, nil)
				r.Host, r.Header = c.host, header.Clone()
				response, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				answer, err := io.ReadAll(response.Body)
				response.Body.Close()
				check(request, answer, err, c.wantHTTP)
			}
			socket, _, err := websocket.Dial(t.Context(), "ws://"+h.HTTP+"/ws", &websocket.DialOptions{Host: c.host, HTTPHeader: header}) //nolint:bodyclose // Dial closes it
			if err != nil {
				t.Fatal(err)
			}
			socket.Write(t.Context(), websocket.MessageText, []byte(`{"action":"conn","args":{"user":"root","password":"taosdata"}}`))
			_, answer, err := socket.Read(t.Context())
			socket.CloseNow()
			check("WebSocket", answer, err, c.wantSocket)
		}
	})
}
