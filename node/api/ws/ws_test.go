package ws

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// testServer is a server without an engine, for the tests of connections. Every account has the password
// "secret". Clients appear to come from another machine.
type testServer struct {
	net.Listener
	t       *testing.T
	server  *api.Server
	stop    func()
	cutOff  atomic.Bool
	revoked atomic.Bool
	blocked atomic.Int32 // running BLOCK statements
}

type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)} }

func (h *testServer) Accept() (net.Conn, error) {
	c, err := h.Listener.Accept()
	return remoteConn{c}, err
}

func (h *testServer) User(name string) meta.User {
	return meta.User{Name: name, Enabled: !h.revoked.Load(), Default: name == "root"}
}

func (h *testServer) AddFastHash(meta.User, string)                    {}
func (h *testServer) VerifyPassword(_ meta.User, password string) bool { return password == "secret" }

// run returns no rows. The statement BLOCK first waits until it is cancelled.
func (h *testServer) run(ctx context.Context, _ access.Session, text []byte) (*query.Result, error) {
	if string(text) == "BLOCK" {
		h.blocked.Add(1)
		defer h.blocked.Add(-1)
		<-ctx.Done()
	}
	return &query.Result{}, ctx.Err()
}

const testConnections = 8

func startServer(t *testing.T) *testServer {
	t.Parallel()
	config, log := api.DefaultConfig(), slog.New(slog.DiscardHandler)
	config.MaxConnections = testConnections
	server, err := api.New(config, log)
	listener, listenErr := net.Listen("tcp", "127.0.0.1:0")
	if err != nil || listenErr != nil {
		t.Fatal(err, listenErr)
	}
	h := &testServer{Listener: listener, t: t, server: server}
	server.SetReachesMaster(func() error {
		if h.cutOff.Load() {
			return errors.New("cut off")
		}
		return nil
	})
	Register(server, api.NewAuthenticator(h, nil, log), Backend{Run: h.run, DatabaseName: strings.ToLower})
	h.stop = loop.Go(t.Context(), func(ctx context.Context) { server.Run(ctx, h) })
	t.Cleanup(h.stop)
	return h
}

func (h *testServer) dial() wstest.Conn { return wstest.Dial(h.t, h.Addr().String()) }
func (h *testServer) login() wstest.Conn {
	return wstest.Login(h.t, h.Addr().String(), "app", "secret")
}

func await(condition func() bool) {
	for !condition() {
		time.Sleep(time.Millisecond)
	}
}

var expect = wstest.Expect

func TestLogin(t *testing.T) {
	h := startServer(t)
	c := h.dial()
	expect(t, c.Call("version", nil), "")
	expect(t, c.Query(1, "SELECT 1"), "server not connected")
	expect(t, c.Call("conn", wstest.Args{"user": 1}), "unmarshal")
	expect(t, c.Call("conn", wstest.Args{"user": "root", "password": "secret"}), "default password")
	expect(t, c.Call("conn", wstest.Args{"user": "app", "password": "secret", "db": "a` b"}), "Invalid identifier")
	for i := range 20 {
		c.Call("conn", wstest.Args{"user": "victim", "password": strings.Repeat("x", i)})
	}
	expect(t, c.Call("conn", wstest.Args{"user": "victim", "password": "secret"}), "wrong passwords")
	expect(t, c.Query(1, "SELECT 1"), "server not connected")
	if r := c.Query(1, strings.Repeat(" ", smallMessageBytes)); r.Code != wstest.Closed {
		t.Errorf("a long message before the login got %+v", r)
	}
	c = h.login()
	expect(t, c.Call("conn", nil), "duplicate connections")
	expect(t, c.Call("options_connection", wstest.Args{"options": []wstest.Args{{"option": 1, "value": nil}}}), "")
	expect(t, c.Call("nonsense", nil), "unknown action")
}

func TestRefusedUpgrades(t *testing.T) {
	h := startServer(t)
	options := &websocket.DialOptions{HTTPHeader: http.Header{"Origin": {"http://example.com"}}}
	for _, status := range []string{"got 403", "got 503"} {
		_, _, err := websocket.Dial(t.Context(), "ws://"+h.Addr().String()+"/ws", options) //nolint:bodyclose // Dial closes it
		if err == nil || !strings.Contains(err.Error(), status) {
			t.Errorf("got %v, want %q", err, status)
		}
		h.cutOff.Store(true)
		options = nil
	}
}

func TestEndOfConnectionCancelsQuery(t *testing.T) {
	for name, end := range map[string]func(*testServer, wstest.Conn){
		"client closes": func(_ *testServer, c wstest.Conn) { c.CloseNow() },
		"host cut off":  func(h *testServer, _ wstest.Conn) { h.cutOff.Store(true) },
		"login revoked": func(h *testServer, _ wstest.Conn) { h.revoked.Store(true) },
		"shutdown": func(h *testServer, _ wstest.Conn) {
			h.dial()
			if h.stop(); h.blocked.Load() > 0 || h.server.Connections() > 0 {
				h.t.Error("Run returned before its handlers")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := startServer(t)
			c, result := h.login(), make(chan wstest.Response)
			go func() { result <- c.Query(1, "BLOCK") }()
			await(func() bool { return h.blocked.Load() == 1 })
			end(h, c)
			if r := <-result; r.Code != wstest.Closed {
				t.Errorf("got %+v, want a closed connection", r)
			}
			await(func() bool { return h.blocked.Load() == 0 && h.server.Connections() == 0 })
		})
	}
}

func TestConnectionLimit(t *testing.T) {
	h := startServer(t)
	var admitted []wstest.Conn
	for range testConnections - 1 {
		admitted = append(admitted, h.login())
	}
	extra := h.dial()
	expect(t, extra.Call("conn", wstest.Args{"user": "app", "password": "secret"}), "full share")
	h.dial()
	if r := extra.Receive(); r.Code != wstest.Closed {
		t.Errorf("got %+v, want an eviction", r)
	}
	for _, c := range admitted {
		expect(t, c.Query(1, "SELECT 1"), "")
	}
}

func FuzzDecodeRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"action":"conn","args":{"req_id":1,"options":[{"option":1}]}}`))
	f.Add(wstest.Pack([]uint64{1, 0, kindQuery}, uint16(1), uint32(1), []byte("x")))
	f.Fuzz(func(_ *testing.T, data []byte) {
		decodeRequest(message{kind: websocket.MessageText, data: data})
		decodeRequest(message{kind: websocket.MessageBinary, data: data})
	})
}

func FuzzDecodeBinding(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("SELECT ?", wstest.BigInts(1, 2))
	f.Add("INSERT INTO ? USING s TAGS (?) VALUES (NOW)",
		wstest.Pack([]uint32{59, 1, 1, 0, 28, 32, 0}, uint16(2), []byte("t\x00"), []uint32{23, 23, 8, 1}, []byte{0, 1}, []uint32{1, 1}, []byte("x")))
	f.Fuzz(func(t *testing.T, statement string, data []byte) {
		p, err := sql.ParsePrepared(statement)
		if err != nil {
			return
		}
		rows := 0
		decodeBinding(data, p, func(values []col.Value, _ bool) error {
			if rows++; rows > len(data) {
				t.Fatal("more rows than bytes")
			}
			_, err := p.AppendHead(nil, values)
			return err
		})
	})
}

func FuzzDecodeColumns(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(wstest.BigIntBlock(1, 2))
	f.Add(wstest.Pack([]uint32{1, 0, 2, 1, 0, 0, 0}, byte(10), []uint32{0, 6, 0, 1<<32 - 1}, uint16(4), uint32(0xe9)))
	f.Add([]byte(`[[1, null], ["a", {"b": 2.5}]]`))
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, decode := range []func([]byte, int) ([]valueReader, int, error){decodeBlock, decodeJSONColumns, decodeJSONTags} {
			columns, rows, _ := decode(data, 4)
			if rows > len(data) {
				t.Fatal("more rows than bytes")
			}
			for _, column := range columns {
				for range rows {
					switch c := column.(type) { // test/lint does not follow calls of an interface
					case *blockColumn:
						c.next()
					case *jsonColumn:
						c.next()
					}
				}
			}
		}
	})
}

func TestIdleResultExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCursor(&query.Result{}, nil)
		for range 3 {
			time.Sleep(resultIdleTimeout - time.Second)
			if _, err := r.nextBlock(t.Context(), nil); err != nil {
				t.Fatalf("a result that is being fetched: %v", err)
			}
		}
		time.Sleep(resultIdleTimeout + time.Second)
		if _, err := r.nextBlock(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "expired") {
			t.Errorf("got %v, want the result to have expired", err)
		}
	})
}
