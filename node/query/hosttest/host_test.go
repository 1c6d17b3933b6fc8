package hosttest

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// A host is a real host with the database d, which has two vgroups.
type host struct {
	*testhost.Cluster
	engine *query.Engine // the host's own
	// gateway is a further coordinator. It forwards to the odd vgroups as if another host led them.
	gateway  *query.Engine
	gateways uint64 // how many were created
}

// evenReplicas hides the replicas of the odd vgroups.
type evenReplicas struct{ query.Cluster }

func (c evenReplicas) Vnode(g id.Group) (*vnode.Vnode, bool) {
	if g%2 != 0 {
		return nil, false
	}
	return c.Cluster.Vnode(g)
}

// createDatabase accepts timestamps from zero on, which keeps the cases short.
const createDatabase = "CREATE DATABASE d VGROUPS 2 KEEP 36500"

func startHost(t *testing.T, config ...string) *host {
	t.Helper()
	c := testhost.Start(t, append([]string{"timezone UTC"}, config...)...)
	c.Exec(createDatabase)
	h := &host{Cluster: c, engine: c.Services(0).Engine}
	h.gateway = h.newGateway(route.MaxPageBytes)
	return h
}

// newGateway returns a gateway that reads pages of the given size. It has the host's configuration,
// and services of its own. Its table of senders knows no other host.
func (h *host) newGateway(pageBytes int) *query.Engine {
	h.gateways++
	c := h.Services(0).Config
	c.Boot += 100 * h.gateways // statement ids must not repeat
	c.PageBytes = pageBytes

	cluster, log := evenReplicas{h.Services(0).Cluster}, slog.New(slog.DiscardHandler)
	s := query.Services{
		Router:     route.New(cluster, c.Zone, c.Boot),
		Senders:    senders.New(senders.Config{View: cluster.View, Hosts: func() (id.Host, map[id.Host]id.UUID) { return 0, nil }}),
		Memory:     memory.New(c.Memory, c.MaxWait),
		Statements: memory.NewGate(c.Memory / 2),
	}
	s.Access = access.New(cluster, s.Router, c.MaxWait, log)
	s.Writer = ingest.New(ingest.Config{
		Cluster: cluster, Router: s.Router, Access: s.Access, Memory: s.Memory, Senders: s.Senders, Statements: s.Statements, MaxWait: c.MaxWait,
		MaxFuture: func(*meta.View) (time.Duration, bool) { return 0, true },
	})
	return query.New(c, cluster, s, log)
}

// startGateway returns the gateway of a new host with the super table st (v, s), whose empty
// tables c and cc are in different vgroups.
func startGateway(t *testing.T) *query.Engine {
	t.Helper()
	e := startHost(t).gateway
	run(t, e, "CREATE STABLE st (ts TIMESTAMP, v BIGINT, s VARCHAR(20)) TAGS (site INT)")
	run(t, e, "CREATE TABLE c USING st TAGS (0) cc USING st TAGS (1)")
	return e
}

var (
	start = time.Now().Add(-time.Hour).UnixMilli()
	root  = access.Session{User: "root", Database: "d"}
)

// run runs a statement that must succeed, and returns its rows as lines of SQL literals.
func run(t testing.TB, e *query.Engine, statement string) (lines []string) {
	t.Helper()
	r, err := e.Run(t.Context(), access.Session{User: "root", Database: "d", Zone: time.UTC}, []byte(statement))
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	defer r.Close()

	cells := make([]string, len(r.Columns))
	for more := true; more && err == nil; more, err = r.Next(t.Context()) {
		for i := range r.Rows {
			for c := range r.Columns {
				cells[c] = r.Columns[c].Value(i).SQL()
			}
			lines = append(lines, strings.Join(cells, " "))
		}
	}
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
	return lines
}

// answer returns all rows of a statement in one line, or the number of affected rows.
func answer(ctx context.Context, e *query.Engine, s access.Session, statement string) (string, error) {
	r, err := e.Run(ctx, s, []byte(statement))
	if err != nil {
		return "", err
	}
	defer r.Close()
	if r.IsRowCount() {
		return fmt.Sprint(r.Affected), nil
	}
	var rows []string
	for more := true; more && err == nil; more, err = r.Next(ctx) {
		for i := range r.Rows {
			var cells []string
			for c := range r.Columns {
				cells = append(cells, formatCell(r.Columns[c].Value(i)))
			}
			rows = append(rows, strings.Join(cells, " "))
		}
	}
	return strings.Join(rows, ", "), err
}

func formatCell(v col.Value) string {
	switch {
	case v.Type.Storage() == col.StoreBytes:
		return v.Text
	case v.Type.Storage() == col.StoreFloats:
		return strconv.FormatFloat(v.Float, 'g', 6, 64)
	case v.Type == col.TypeBool:
		return fmt.Sprint(v.Int)
	}
	return v.SQL()
}

// check runs a statement, and compares its outcome with want, as described in testdata/scripts/README.md.
func check(t *testing.T, e *query.Engine, s access.Session, statement, want string) {
	t.Helper()
	got, err := answer(t.Context(), e, s, statement)
	matches := got == want
	if err != nil {
		wantCode, words, _ := strings.Cut(want, " ")
		code := fmt.Sprintf("0x%04X", outcome.Coded(err).Code)
		got = code + " " + err.Error()
		matches = code == wantCode && strings.Contains(err.Error(), words)
	}
	if !matches {
		t.Errorf("%s: got %s, want %s", statement, got, want)
	}
}

var accountPrefix = regexp.MustCompile(`^(\w+): (.*)`)

// script runs lines in the format of testdata/scripts/README.md.
func (h *host) script(t *testing.T, script string) {
	t.Helper()
	zone := time.UTC
	for line := range strings.Lines(script) {
		line = strings.TrimSpace(line)
		s := access.Session{User: "root", Database: "d", Zone: zone}
		if m := accountPrefix.FindStringSubmatch(line); m != nil {
			s.User, line = m[1], m[2]
		}
		statement, want, hasResult := strings.Cut(line, " =>")
		var err error
		switch word, argument, _ := strings.Cut(line, " "); {
		case word == "", word == "#":
		case word == "include":
			h.script(t, readFile(t, "testdata/scripts/"+argument+".setup"))
		case word == "zone":
			zone, err = time.LoadLocation(argument)
		case !hasResult:
			_, err = answer(t.Context(), h.engine, s, statement)
		default:
			check(t, h.engine, s, statement, strings.TrimSpace(want))
			if word == "SELECT" {
				check(t, h.gateway, s, statement, strings.TrimSpace(want))
			}
		}
		if err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/scripts/*.txt")
	if len(files) == 0 {
		t.Fatal("no scripts in testdata", err)
	}
	h := startHost(t, "dropGrace 0")
	h.gateway = h.newGateway(1) // a page for each row
	for _, file := range files {
		for _, section := range strings.Split("\n"+readFile(t, file), "\n== ")[1:] {
			name, script, _ := strings.Cut(section, "\n")
			t.Run(name, func(t *testing.T) {
				h.script(t, script)
				h.reset(t)
			})
		}
	}
}

// reset leaves only root and an empty database d.
func (h *host) reset(t *testing.T) {
	for _, name := range run(t, h.engine, "SHOW DATABASES") {
		run(t, h.engine, "DROP DATABASE "+strings.Trim(name, "'"))
	}
	for _, name := range run(t, h.engine, "SELECT name FROM information_schema.ins_users WHERE name <> 'root'") {
		run(t, h.engine, "DROP USER "+strings.Trim(name, "'"))
	}
	run(t, h.engine, createDatabase)
}
