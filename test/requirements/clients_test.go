package requirements

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// application is a client program that reaches two replicated clusters with one connection string.
type application struct {
	a, b *site
	rows int // number of rows written
}

// TestClients checks that client programs keep working while the clusters fail in turn.
func TestClients(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 1")
	b.Create(t, "plant", "VGROUPS 1")
	for from, to := range map[*site]*site{a: b, b: a} {
		from.Run(t, "CREATE PIPE p WITH SINK ('sink.node-urls'='"+to.HTTP+"')")
	}
	settle(t, a, b)
	app := &application{a: a, b: b}
	app.whileBothRun(t)
	app.whileOneFails(t)
	app.whileBothAreDown(t)
}

func (app *application) url(keys string) string {
	host, port, _ := net.SplitHostPort(app.b.HTTP)
	return fmt.Sprintf("jdbc:TAOS-RS://%s/plant?user=root&password=taosdata&slaveClusterHost=%s&slaveClusterPort=%s&%s", app.a.HTTP, host, port, keys)
}

// connect returns a client, and counters of its connection attempts to each host.
func (app *application) connect(t *testing.T, keys string) (*client.Client, map[string]*atomic.Int64) {
	t.Helper()
	config, err := client.ParseURL(app.url("enableAutoReconnect=true&" + keys))
	if err != nil {
		t.Fatal(err)
	}
	dials := map[string]*atomic.Int64{app.a.HTTP: {}, app.b.HTTP: {}}
	config.Dial = func(ctx context.Context, endPoint string) (net.Conn, error) {
		dials[endPoint].Add(1)
		return (&net.Dialer{}).DialContext(ctx, "tcp", endPoint)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c, dials
}

// insert returns an INSERT statement for the next row. The statement names no database.
func (app *application) insert() string {
	app.rows++
	return fmt.Sprintf("INSERT INTO m USING meters TAGS (0) VALUES (%d, 1)", yesterday+int64(app.rows))
}

// plainHTTP sends a request as curl would, without the Go client.
func plainHTTP(t *testing.T, method, url, authorization, body string) (code int, desc string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, "http://"+url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", authorization)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var answer struct {
		Code int
		Desc string
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		t.Fatal(err)
	}
	return answer.Code, answer.Desc
}

func (app *application) whileBothRun(t *testing.T) {
	a, b := app.a, app.b
	step(t, "plain HTTP works on either cluster, but a token only on its own", func(t *testing.T) {
		for _, s := range []*site{a, b} {
			if code, desc := plainHTTP(t, http.MethodPost, "root:taosdata@"+s.HTTP+"/rest/sql/plant", "", app.insert()); code != 0 {
				t.Fatal(desc)
			}
		}
		converge(t, a, b, "plant", app.rows)
		_, token := plainHTTP(t, http.MethodGet, a.HTTP+"/rest/login/root/taosdata", "", "")
		for s, good := range map[*site]bool{a: true, b: false} {
			if code, desc := plainHTTP(t, http.MethodPost, s.HTTP+"/rest/sql", "Taosd "+token, "SHOW DATABASES"); (code == 0) != good {
				t.Errorf("got %d %q, want token accepted: %v", code, desc, good)
			}
		}
	})
	step(t, "a second cluster needs enableAutoReconnect, which is off by default", func(t *testing.T) {
		if _, err := client.ParseURL(app.url("")); err == nil {
			t.Error("got a client that would never ask the second cluster, want an error")
		}
		tnode(t, 2, "sql -h "+a.HTTP+" --reconnect enableAutoReconnect=false&slaveClusterHost="+b.HTTP, "enableAutoReconnect=true")
	})
	step(t, "batchfetch is accepted", func(t *testing.T) {
		c, _ := app.connect(t, "batchfetch=true")
		testsite.ListingOf(programs.Query(t, c, "SELECT v FROM meters")).Want(t, app.rows, "v=1")
	})
	step(t, "a subscription is rejected with a clear error", func(t *testing.T) {
		app.shell(t, 1, "CREATE TOPIC news AS SELECT * FROM meters", "TOPIC", "not supported")
	})
}

func (app *application) shell(t *testing.T, code int, statements string, words ...string) {
	t.Helper()
	checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", app.a.HTTP+","+app.b.HTTP, "-s", statements), code, words...)
}

func (app *application) whileOneFails(t *testing.T) {
	a, b := app.a, app.b
	c, _ := app.connect(t, "")
	step(t, "failover needs only the second end point", func(t *testing.T) {
		programs.Query(t, c, app.insert())
		a.Stop()
		programs.Query(t, c, app.insert())
	})
	step(t, "the current database survives failover, also after USE", func(t *testing.T) {
		testsite.ListingOf(programs.Query(t, c, "SELECT DATABASE() AS db")).Want(t, 1, "db=plant")
		app.shell(t, 0, "USE plant; "+app.insert(), "1 row affected")
	})
	step(t, "DROP DATABASE does not fail over to the second cluster", func(t *testing.T) {
		checkCommand(t, command(t, programs.Path("tnode"), "sql", "-h", a.HTTP, "--reconnect", "reconnectRetryCount=0&slaveClusterHost="+b.HTTP,
			"-d", "plant", "-s", app.insert()+"; DROP DATABASE plant"), 3, "1 row affected")
	})
	step(t, "the client reads and writes on either cluster, and both have each row once", func(t *testing.T) {
		a.Boot(t)
		converge(t, a, b, "plant", app.rows)
		b.Stop()
		programs.Query(t, c, app.insert())
		testsite.ListingOf(programs.Query(t, c, "SELECT v FROM meters")).Want(t, app.rows, "v=1")
	})
}

func (app *application) whileBothAreDown(t *testing.T) {
	app.a.Stop()
	step(t, "retry count and interval for each host", func(t *testing.T) {
		for keys, want := range map[string]struct {
			tries int64
			least time.Duration
		}{
			"reconnectRetryCount=0":  {1, 0},
			"reconnectRetryCount=1":  {2, 2 * time.Second},
			"reconnectIntervalMs=50": {4, 150 * time.Millisecond},
		} {
			c, dials := app.connect(t, keys)
			began := time.Now()
			_, err := c.Exec(t.Context(), app.insert())
			if took := time.Since(began); !errors.Is(err, syscall.ECONNREFUSED) || took < want.least {
				t.Errorf("%s: got %v after %v, want no connection after %v", keys, err, took, want.least)
			}
			for host, n := range dials {
				if n.Load() != want.tries {
					t.Errorf("%s: got %d tries of %s, want %d", keys, n.Load(), host, want.tries)
				}
			}
		}
	})
}
