package programs

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// LocalAddr returns the loopback address with the given port.
func LocalAddr(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// NewHost configures a data host but does not start it. first is the endpoint of the cluster's
// first host, or empty if this host is the first. more holds additional configuration lines.
func NewHost(t testing.TB, first, arbitrator string, more ...string) *Process {
	t.Helper()
	port, http := FreePort(t), FreePort(t)
	p := newProcess(t, "tnode", port, http)
	if first == "" {
		first = p.Peer
	}
	lines := []string{
		"firstEp " + first, "fqdn 127.0.0.1", "bind 127.0.0.1", fmt.Sprint("serverPort ", port), fmt.Sprint("httpPort ", http), fmt.Sprint("gossipPort ", FreePort(t)),
		"dataDir " + filepath.Join(p.Dir, "data"), "logDir " + filepath.Join(p.Dir, "log"), "numOfMnodes 2", "defaultPassword 1",
	}
	if arbitrator != "" {
		lines = append(lines, "arbitrator "+arbitrator)
	}
	p.Conf = filepath.Join(p.Dir, "tnode.cfg")
	p.Args = []string{"start", "-c", p.Conf}
	if err := os.WriteFile(p.Conf, []byte(strings.Join(append(lines, more...), "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}

// Configure edits a data host's configuration for its next start. Each "key value" line replaces
// the line with that key, or is added.
func (p *Process) Configure(lines ...string) {
	p.t.Helper()
	b, err := os.ReadFile(p.Conf)
	if err != nil {
		p.t.Fatal(err)
	}
	text := string(b)
	for _, line := range lines {
		key, _, _ := strings.Cut(line, " ")
		old := regexp.MustCompile(`(?m)^` + key + ` .*\n`)
		text = old.ReplaceAllString(text, "") + line + "\n"
	}
	if err := os.WriteFile(p.Conf, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

// NewArbitrator configures an arbitrator but does not start it.
func NewArbitrator(t testing.TB) *Process {
	t.Helper()
	port := FreePort(t)
	p := newProcess(t, "tarbitrator", port, port+1)
	p.Args = []string{"-p", strconv.Itoa(port), "--bind", "127.0.0.1", "--data-dir", filepath.Join(p.Dir, "data")}
	return p
}

// SetFlag changes the value of one of an arbitrator's flags.
func (p *Process) SetFlag(flag, value string) { p.Args[slices.Index(p.Args, flag)+1] = value }

// ArbitratorStatus fetches an arbitrator's /status page.
func (p *Process) ArbitratorStatus() (arbitrator.Status, error) {
	var st arbitrator.Status
	resp, err := http.Get("http://" + p.HTTP + "/status")
	if err != nil {
		return st, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&st)
	return st, err
}

// RequireKey makes an arbitrator require the enrolment key in file from its next start. If file is empty, it
// creates one. It returns the file.
func (p *Process) RequireKey(file string) string {
	p.t.Helper()
	if file == "" {
		file = filepath.Join(p.t.TempDir(), "enrol.key")
		if err := keyfile.Create(file); err != nil {
			p.t.Fatal(err)
		}
	}
	p.Args = append(p.Args, "--enrol-key", file)
	return file
}

// Fingerprint waits until an arbitrator serves its status, and returns its identity.
func (p *Process) Fingerprint() (u id.UUID) {
	p.t.Helper()
	AwaitSeen(p.t, "the arbitrator serves its status", func() (bool, string) {
		st, err := p.ArbitratorStatus()
		if err == nil {
			u, err = id.ParseUUID(st.Identity)
		}
		return err == nil, fmt.Sprint(err)
	})
	return u
}

// TrustArbitrator accepts a replaced arbitrator as soon as the cluster has a master.
func TrustArbitrator(t testing.TB, c *client.Client, arbitrator *Process) {
	t.Helper()
	statement := "ALTER CLUSTER TRUST ARBITRATOR '" + arbitrator.Fingerprint().String() + "'"
	AwaitSeen(t, "the arbitrator is accepted", func() (bool, string) {
		_, err := c.Exec(t.Context(), statement)
		return err == nil, fmt.Sprint(err)
	})
}

// Dial returns a client for the given hosts, in order.
func Dial(t testing.TB, hosts ...*Process) *client.Client {
	t.Helper()
	return DialWith(t, client.DefaultConfig(), hosts...)
}

// DialWith is like Dial, but uses config instead of the default configuration.
//
// A host in the test's process cannot be frozen, so a late response only shows that the machine is busy.
// If all hosts are of that kind, wait.Limit replaces the timeouts that have their default values. The client
// retries a temporary error for that long, so a test that expects one passes a context with a deadline.
func DialWith(t testing.TB, config client.Config, hosts ...*Process) *client.Client {
	t.Helper()
	if !slices.ContainsFunc(hosts, func(h *Process) bool { return h.InProcess == nil }) {
		defaults := client.DefaultConfig()
		if config.Timeout == defaults.Timeout {
			config.Timeout = wait.Limit
		}
		if config.TryTimeout == defaults.TryTimeout {
			config.TryTimeout = wait.Limit
		}
	}

	if config.Dial == nil && bubble.Inside() {
		config.Dial = bubble.Dial
	}

	config.EndPoints = nil
	for _, h := range hosts {
		config.EndPoints = append(config.EndPoints, h.HTTP)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Query runs a statement that must succeed. If the statement continues in the background, Query waits for
// its end and returns an empty result.
func Query(t testing.TB, c *client.Client, statement string) *client.Rows {
	t.Helper()
	rows, err := c.Query(context.Background(), statement)
	if AwaitBackground(t, c, err) {
		return &client.Rows{}
	}
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return rows
}

// Column returns the named column of a result, as text.
func Column(t testing.TB, rows *client.Rows, name string) []string {
	t.Helper()
	at := rows.Index(name)
	if at < 0 {
		t.Fatalf("no column %s in %v", name, rows.Columns)
	}
	var cells []string
	for row := range rows.Data {
		cells = append(cells, rows.Text(row, at))
	}
	return cells
}

// ColumnHasOnly reports whether statement returns at least one row, and the named column contains
// only the given values.
func ColumnHasOnly(t testing.TB, c *client.Client, statement, name string, values ...string) bool {
	t.Helper()
	rows, err := c.Query(context.Background(), statement)
	if err != nil || len(rows.Data) == 0 {
		return false
	}
	return !slices.ContainsFunc(Column(t, rows, name), func(cell string) bool { return !slices.Contains(values, cell) })
}

// NewExternal prepares a server from another project. The caller sets Args so that it listens at HTTP.
func NewExternal(t testing.TB, path string) *Process {
	t.Helper()
	port := FreePort(t)
	p := newProcess(t, filepath.Base(path), port, port+1)
	p.BinDir = filepath.Dir(path)
	return p
}
