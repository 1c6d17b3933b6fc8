package testhost

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// This file sends statements and HTTP requests to a Cluster. A failure ends the test.

// Exec runs statements that must succeed, as root.
func (c *Cluster) Exec(statements ...string) {
	c.T.Helper()
	for _, s := range statements {
		c.Query(s)
	}
}

// Query runs a statement that must succeed, as root.
func (c *Cluster) Query(statement string) *client.Rows {
	c.T.Helper()
	return programs.Query(c.T, c.Client, statement)
}

// Column runs a statement, and returns the named column of its result as text.
func (c *Cluster) Column(statement, name string) []string {
	c.T.Helper()
	return programs.Column(c.T, c.Query(statement), name)
}

// Int runs a statement, and returns the first value of its result.
func (c *Cluster) Int(statement string) int64 {
	c.T.Helper()
	n, ok := c.Query(statement).Int(0, 0)
	if !ok {
		c.T.Fatalf("%s: the first value is no integer", statement)
	}
	return n
}

// As returns a client for all hosts that logs in to another account.
func (c *Cluster) As(user, password string) *client.Client {
	c.T.Helper()
	config := client.DefaultConfig()
	config.User, config.Password = user, password
	return programs.DialWith(c.T, config, c.Hosts...)
}

// Request sends an HTTP request to the first host as root. It returns the status and the body of the response.
func (c *Cluster) Request(method, path, body string) (status int, response string) {
	c.T.Helper()
	r, err := http.NewRequestWithContext(c.T.Context(), method, "http://"+c.Hosts[0].HTTP+path, strings.NewReader(body))
	if err != nil {
		c.T.Fatal(err)
	}
	root := client.DefaultConfig()
	r.SetBasicAuth(root.User, root.Password)
	return Do(c.T, r)
}

// Write stores lines of InfluxDB's line protocol, whose timestamps are in milliseconds.
// Like a collector, it resends them after status 503.
func (c *Cluster) Write(database string, lines ...string) {
	c.T.Helper()
	wait.UntilSeen(c.T, "the lines are stored", func() (bool, string) {
		status, response := c.Request(http.MethodPost, "/write?precision=ms&db="+database, strings.Join(lines, "\n"))
		if status != http.StatusNoContent && status != http.StatusServiceUnavailable {
			c.T.Fatalf("write %q: status %d: %s", lines, status, response)
		}
		return status == http.StatusNoContent, response
	})
}

// Metrics returns the metrics of h.
func Metrics(t testing.TB, h *programs.Process) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+h.HTTP+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	_, metrics := Do(t, r)
	return metrics
}

// Do sends r, and returns the status and the body of the response.
func Do(t testing.TB, r *http.Request) (status int, response string) {
	t.Helper()
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// CheckRejected checks that a statement fails with code, and with a message that contains words.
func CheckRejected(t testing.TB, c *client.Client, statement string, code int, words string) {
	t.Helper()
	err := programs.Rejection(t, c, statement)
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.Code != code || !strings.Contains(err.Error(), words) {
		t.Errorf("%s: got %v, want 0x%04X and %q", statement, err, code, words)
	}
}
