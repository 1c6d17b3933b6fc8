// Package influxdb runs a real InfluxDB 1.x for tests. It needs influxd, from Debian's package influxdb.
package influxdb

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const config = `
reporting-enabled = false
bind-address = "%s"
[http]
  bind-address = "%s"
  auth-enabled = true
  log-enabled = false
[meta]
  dir = "%[3]s/meta"
[data]
  dir = "%[3]s/data"
  wal-dir = "%[3]s/wal"
  query-log-enabled = false
[monitor]
  store-enabled = false
`

// A Server is a running influxd that requires authentication.
type Server struct {
	*programs.Process
	t              *testing.T
	user, password string
}

// Start starts a server with one administrator, and waits until it answers. extra holds further lines of its configuration.
func Start(t *testing.T, user, password string, extra ...string) *Server {
	t.Helper()
	path, err := exec.LookPath("influxd")
	if err != nil {
		prereq.Missing(t, err)
	}
	s := &Server{Process: programs.NewExternal(t, path), t: t, user: user, password: password}
	file := filepath.Join(s.Dir, "influxdb.conf")
	text := fmt.Sprintf(config, programs.LocalAddr(programs.FreePort(t)), s.HTTP, s.Dir) + strings.Join(extra, "\n")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Args = []string{"run", "-config", file}
	s.Start()
	programs.AwaitSeen(t, "InfluxDB answers", func() (bool, string) {
		_, err := s.request("/ping", http.MethodGet, "")
		return err == nil, fmt.Sprint(err)
	})
	s.Exec(fmt.Sprintf("CREATE USER %q WITH PASSWORD '%s' WITH ALL PRIVILEGES", user, password))
	return s
}

// Exec runs InfluxQL that must succeed.
func (s *Server) Exec(statement string) {
	s.t.Helper()
	answer, err := s.request("/query?q="+url.QueryEscape(statement), http.MethodPost, "")
	if err != nil || strings.Contains(answer, `"error"`) {
		s.t.Fatalf("%s: %s %v", statement, answer, err)
	}
}

// Write stores lines with timestamps in nanoseconds. All must be accepted. policy may be empty.
func (s *Server) Write(database, policy, lines string) {
	s.t.Helper()
	if _, err := s.request("/write?"+url.Values{"db": {database}, "rp": {policy}}.Encode(), http.MethodPost, lines); err != nil {
		s.t.Fatalf("write %.200q: %v", lines, err)
	}
}

func (s *Server) request(path, method, body string) (string, error) {
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.HTTP+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.SetBasicAuth(s.user, s.password)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %.500s", response.Status, answer)
	}
	return string(answer), err
}
