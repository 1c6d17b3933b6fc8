package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	testwait "github.com/tarbitrator/tarbitrator/test/support/wait"

	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// fakeHost is an HTTP server that counts its requests.
type fakeHost struct {
	*httptest.Server
	requests atomic.Int64
}

func serve(t *testing.T, handler func(w http.ResponseWriter, r *http.Request)) *fakeHost {
	t.Helper()
	h := &fakeHost{}
	h.Server = bubble.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.requests.Add(1)
		io.Copy(io.Discard, r.Body)
		handler(w, r)
	}))
	return h
}

func (h *fakeHost) addr() string { return strings.TrimPrefix(h.URL, "http://") }

func respondWith(body string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }
}

const affectedRowsBody = `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[3]],"rows":1}`

func hangUp(w http.ResponseWriter, _ *http.Request) {
	conn, _, _ := w.(http.Hijacker).Hijack()
	conn.Close()
}

func dial(t *testing.T, endPoints ...string) *Client {
	t.Helper()
	config := DefaultConfig()
	config.EndPoints = endPoints
	config.TryTimeout, config.Timeout = testwait.Limit, testwait.Limit
	config.Dial = network.ClientDial()
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// closedPort returns an address that refuses connections.
func closedPort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

func TestUnknownOutcomeIsStatedOnce(t *testing.T) {
	host := serve(t, respondWith(`{"code":2307,"desc":"outcome unknown: the master changed"}`))
	_, err := dial(t, host.addr()).Exec(t.Context(), "CREATE DATABASE d")
	const want = "outcome unknown: the master changed (0x0903)"
	if !errors.Is(err, ErrUnknownOutcome) || !errors.As(err, new(*Error)) || err.Error() != want {
		t.Errorf("got %q, want %q, wrapping ErrUnknownOutcome and *Error", err, want)
	}
}

func TestFailover(t *testing.T) {
	good := serve(t, respondWith(affectedRowsBody))
	cut := serve(t, hangUp)
	masterless := serve(t, respondWith(`{"code":32,"desc":"some vnode/qnode/mnode(s) out of service"}`))
	for _, c := range []struct {
		name, first, statement string
		want                   error
	}{
		{"refused connection", closedPort(t), "CREATE DATABASE d", nil},
		{"no master", masterless.addr(), "CREATE DATABASE d", nil},
		{"connection lost, idempotent statement", cut.addr(), "INSERT INTO t VALUES (1, 1)", nil},
		{"connection lost, non-idempotent statement", cut.addr(), "CREATE DATABASE d", ErrUnknownOutcome},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := good.requests.Load()
			n, err := dial(t, c.first, good.addr()).Exec(context.Background(), c.statement)
			if !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if c.want == nil && n != 3 {
				t.Errorf("got %d rows, want 3", n)
			}
			if c.want != nil && good.requests.Load() != before {
				t.Error("the statement was repeated on another host")
			}
		})
	}
}

// If a retry times out, the client returns the earlier server error instead of the timeout.
func TestServerErrorPreferredToTimeout(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		first := true
		h := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if first {
				first = false
				io.WriteString(w, `{"code":11,"desc":"Unable to establish connection: it is cut off"}`)
				return
			}
			<-r.Context().Done()
		})
		c := dial(t, h.addr())
		c.config.Timeout = 200 * time.Millisecond
		_, err := c.Exec(context.Background(), "INSERT INTO t VALUES (1, 1)")
		if err == nil || !strings.Contains(err.Error(), "it is cut off") {
			t.Errorf("got %v, want the earlier server error", err)
		}
	})
}

func TestRefusalIsFinal(t *testing.T) {
	bad := serve(t, respondWith(`{"code":9728,"desc":"syntax error near \"x\"","timing":1}`))
	other := serve(t, respondWith(affectedRowsBody))
	_, err := dial(t, bad.addr(), other.addr()).Query(context.Background(), "x")
	var refused *Error
	if !errors.As(err, &refused) || refused.Code != 0x2600 {
		t.Fatalf("got %v, want code 0x2600", err)
	}
	if other.requests.Load() != 0 {
		t.Error("a refused statement was sent to the other host too")
	}
}

func TestCells(t *testing.T) {
	h := serve(t, respondWith(`{"code":0,"column_meta":[["ts","TIMESTAMP",8],["n","BIGINT",8],["s","VARCHAR",5]],`+
		`"data":[["2024-05-01T08:00:00.000Z",9007199254740993,null]],"rows":1}`))
	rows, err := dial(t, h.addr()).Query(context.Background(), "SELECT 1")
	if err != nil {
		t.Fatal(err)
	}
	if n, ok := rows.Int(0, rows.Index("n")); !ok || n != 9007199254740993 {
		t.Errorf("BIGINT read as %d", n)
	}
	if rows.Text(0, 0) != "2024-05-01T08:00:00.000Z" || rows.Text(0, 2) != "" || rows.Columns[2].Length != 5 {
		t.Errorf("got %+v", rows)
	}
}

// A statement that crashes its hosts is retried only once.
func TestCrashingStatementIsRetriedOnce(t *testing.T) {
	for name, count := range map[string]int{"one host": 1, "three hosts": 3} {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				var requests atomic.Int64
				var endPoints []string
				for range count {
					endPoints = append(endPoints, serve(t, func(w http.ResponseWriter, r *http.Request) {
						if r.Method == http.MethodPost { // a ping crashes no host
							requests.Add(1)
							hangUp(w, r)
						}
					}).addr())
				}
				_, err := dial(t, endPoints...).Query(context.Background(), "SELECT * FROM everything")
				if err == nil || !strings.Contains(err.Error(), "not retried") {
					t.Errorf("got %v, want a 'not retried' error", err)
				}
				if n := requests.Load(); n != 2 {
					t.Errorf("it ran %d times, want twice", n)
				}
			})
		})
	}
	t.Run("slowly", func(t *testing.T) {
		bubble.Run(t, func(t *testing.T) {
			var hosts []*fakeHost
			var endPoints []string
			for range 2 {
				dying := make(chan struct{})
				h := serve(t, func(_ http.ResponseWriter, r *http.Request) {
					<-r.Context().Done()
					close(dying)
				})
				go func() {
					<-dying
					h.CloseClientConnections()
					h.Listener.Close()
				}()
				hosts, endPoints = append(hosts, h), append(endPoints, h.addr())
			}
			c := dial(t, endPoints...)
			c.config.TryTimeout = 50 * time.Millisecond
			_, err := c.Query(context.Background(), "SELECT * FROM everything")
			if err == nil || !strings.Contains(err.Error(), "not retried") || hosts[0].requests.Load() != 1 {
				t.Errorf("got %v, want a 'not retried' error and one request to the first host", err)
			}
		})
	})
}

// A Stream returns rows before the response is complete, and reports a truncated result.
func TestStream(t *testing.T) {
	const head = `{"code":0,"column_meta":[["n","BIGINT",8],["s","VARCHAR",9]],"data":[[1,"a\"]b"]`
	for _, c := range []struct {
		name, rest string
		cut        bool
		want       string // substring of the error
	}{
		{"whole", ",[2,null]],\"rows\":2,\"timing\":5}", false, ""},
		{"aborted by the host", ",[2,null]\n{\"code\":1803,\"desc\":\"no memory\"}", true, "result truncated after 2 rows: no memory (0x070B)"},
		{"cut between rows", ",[2,null]", true, "unexpected EOF"},
		{"cut before its end", ",[2,null]]", true, "unexpected EOF"},
	} {
		t.Run(c.name, func(t *testing.T) {
			resume := make(chan struct{})
			release := sync.OnceFunc(func() { close(resume) })
			defer release()
			h := serve(t, func(w http.ResponseWriter, _ *http.Request) {
				io.WriteString(w, head)
				w.(http.Flusher).Flush()
				<-resume
				io.WriteString(w, c.rest)
				w.(http.Flusher).Flush()
				if c.cut {
					panic(http.ErrAbortHandler)
				}
			})
			s, err := dial(t, h.addr()).Stream(t.Context(), "SELECT n, s FROM t")
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if !s.Next() || Text(s.Row()[0]) != "1" || s.Row()[1] != `a"]b` || len(s.Columns()) != 2 {
				t.Fatalf("the first row: %v, %v", s.Row(), s.Err())
			}
			release()
			if !s.Next() || s.Row()[1] != nil || s.Next() {
				t.Errorf("the second row: %v, %v", s.Row(), s.Err())
			}
			if err := s.Err(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// A response that arrives one byte at a time is decoded correctly, and consecutive statements
// reuse one connection.
func TestChunkedResponseAndConnectionReuse(t *testing.T) {
	const text = `{"code":0,"column_meta":[["n","DOUBLE",8],["j","JSON",9]], "data":[ [-1.5e-7,{"a":[1,"}"]}] ,[true,"\u00e9"],[],[false,12] ],"rows":4}` + "\n"
	a := &resultDecoder{from: iotest.OneByteReader(strings.NewReader(text))}
	if err := a.open(http.StatusOK); err != nil {
		t.Fatal(err)
	}
	rows, err := a.all()
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(rows.Columns, rows.Data); got != `[{n DOUBLE 8} {j JSON 9}] [[-1.5e-7 map[a:[1 }]]] [true é] [] [false 12]]` {
		t.Errorf("got %s", got)
	}
	from := make(chan string, 5)
	h := serve(t, func(w http.ResponseWriter, r *http.Request) {
		from <- r.RemoteAddr
		respondWith(affectedRowsBody)(w, r)
	})
	c := dial(t, h.addr())
	for range 5 {
		if _, err := c.Exec(t.Context(), "INSERT INTO t VALUES (1, 1)"); err != nil {
			t.Fatal(err)
		}
	}
	first := <-from
	for range 4 {
		if other := <-from; other != first {
			t.Errorf("the connection was not reused: %s, %s", first, other)
		}
	}
}

const noClusterBody = `{"code":817,"desc":"Dnode does not exist: type CREATE DNODE 'b:6030'"}`

func unavailable(body string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		io.WriteString(w, body)
	}
}

// If a host has not been admitted to a cluster, the client retries only briefly, and fails over to
// another host if there is one.
func TestHostWithoutCluster(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		lone := serve(t, unavailable(noClusterBody))
		_, err := dial(t, lone.addr()).Query(context.Background(), "SELECT 1")
		var refused *Error
		if !errors.As(err, &refused) || refused.Code != CodeNoDnode || !strings.HasPrefix(err.Error(), "Dnode does not exist") {
			t.Errorf("got %v, want the server's error", err)
		}
		good := serve(t, respondWith(affectedRowsBody))
		if _, err := dial(t, lone.addr(), good.addr()).Exec(context.Background(), "CREATE DATABASE d"); err != nil {
			t.Errorf("with another host: %v", err)
		}
		// The host is admitted while the client retries.
		var requests atomic.Int64
		late := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) < 5 {
				unavailable(noClusterBody)(w, r)
				return
			}
			respondWith(affectedRowsBody)(w, r)
		})
		if _, err := dial(t, late.addr()).Exec(context.Background(), "CREATE DATABASE d"); err != nil {
			t.Errorf("host admitted during the retries: %v", err)
		}
	})
}

// TryTimeout does not apply to a statement that is not idempotent, because the statement cannot be
// retried on another host.
func TestSlowAndNotRepeatable(t *testing.T) {
	slow := serve(t, func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(300 * time.Millisecond):
			respondWith(affectedRowsBody)(w, r)
		case <-r.Context().Done():
		}
	})
	other := serve(t, hangUp)
	c := dial(t, slow.addr(), other.addr())
	c.config.TryTimeout = 50 * time.Millisecond
	if _, err := c.Exec(context.Background(), "CREATE DATABASE d"); err != nil {
		t.Errorf("got %v, want success", err)
	}
}

// A query that outlasts TryTimeout eventually succeeds, because the attempt timeout grows.
func TestSlowQuery(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		slow := func() *fakeHost {
			return serve(t, func(w http.ResponseWriter, r *http.Request) {
				select {
				case <-time.After(400 * time.Millisecond):
					respondWith(affectedRowsBody)(w, r)
				case <-r.Context().Done():
				}
			})
		}
		c := dial(t, slow().addr(), slow().addr())
		c.config.TryTimeout = 50 * time.Millisecond
		if _, err := c.Query(context.Background(), "SELECT 1"); err != nil {
			t.Errorf("got %v, want success", err)
		}
	})
}

func TestRepeatable(t *testing.T) {
	for statement, want := range map[string]bool{
		"SELECT 1": true, " select\n* FROM t": true, "insert\tINTO t VALUES (1, 2)": true, "SHOW DNODES": true, "desc t": true,
		"CREATE DATABASE d": false, "DROP TABLE t": false, "": false, "selection": false,
		"INSERT INTO t VALUES (NOW, 1)": false, "insert into t values (now() - 1s, 1)": false, "INSERT INTO t VALUES (today(), 1)": false,
		"INSERT INTO snow VALUES (1, 2)": true, "INSERT INTO nowhere VALUES (1, 2)": true, "SELECT * FROM t WHERE ts < NOW": true,
	} {
		if got := Repeatable(statement); got != want {
			t.Errorf("%q: got %v, want %v", statement, got, want)
		}
	}
}

func TestTLSErrorIsNoTimeout(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(respondWith(affectedRowsBody)))
	defer server.Close()
	config := DefaultConfig()
	config.EndPoints, config.Unreachable = []string{server.Listener.Addr().String()}, 0
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Query(t.Context(), "SELECT 1"); !errors.Is(err, ErrTLS) || strings.Contains(err.Error(), "in time") {
		t.Errorf("got %v, want only %v", err, ErrTLS)
	}
}
