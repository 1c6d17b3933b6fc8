package hosttest

import (
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// accessRule is a row of the access table for the client port. It holds a statement or HTTP
// request, and whether each kind of account is allowed to send it.
type accessRule struct {
	statement string
	allowed   []bool
}

// accessRuleRow matches a line of testdata/rules.txt, and captures its four answers and its request.
var accessRuleRow = regexp.MustCompile(`^((?:(?:yes|no) +){4})(.+)$`)

// readAccessRules reads the table in testdata/rules.txt.
func readAccessRules(t *testing.T) []accessRule {
	t.Helper()
	file, err := os.ReadFile("testdata/rules.txt")
	if err != nil {
		t.Fatal(err)
	}
	var list []accessRule
	for line := range strings.Lines(string(file)) {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		row := accessRuleRow.FindStringSubmatch(line)
		if row == nil {
			t.Fatalf("want four answers and a request, got %q", line)
		}
		d := accessRule{statement: row[2]}
		for cell := range strings.FieldsSeq(row[1]) {
			d.allowed = append(d.allowed, cell == "yes")
		}
		list = append(list, d)
	}
	return list
}

// TestAccessControlTable verifies every row of testdata/rules.txt. Each kind of account sends
// every request. Root goes last, because its requests all take effect.
func TestAccessControlTable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t, "remoteAdmission 1")
		h := c.Hosts[0]
		c.Exec(
			"CREATE DATABASE plant", "CREATE STABLE plant.pumps (ts TIMESTAMP, v INT) TAGS (n INT)",
			"CREATE TABLE plant.p1 USING plant.pumps TAGS (1)", "CREATE TABLE plant.other (ts TIMESTAMP, v INT)",
			"CREATE DATABASE ship", "CREATE TABLE ship.log (ts TIMESTAMP, v INT)",
			"CREATE USER nobody PASS 'something'", "CREATE USER reader PASS 'something'", "CREATE USER writer PASS 'something'", "CREATE USER spare PASS 'something'",
			"GRANT READ ON plant.* TO reader", "GRANT WRITE ON plant.pumps TO writer",
		)
		table := readAccessRules(t)
		if len(table) < 30 {
			t.Fatalf("only %d rows found", len(table))
		}
		checkComplete(t, h, table)
		for _, d := range table {
			method, path, body := asRequest(d.statement)
			status, answer := request(t, h, method, path, "", "", body)
			if status != http.StatusUnauthorized && !strings.Contains(answer, "cannot authenticate the pipe's account") {
				t.Errorf("unauthenticated, %s: got %d %s; want an authentication error", d.statement, status, answer)
			}
		}
		for i, user := range []string{"nobody", "reader", "writer", "root"} {
			password := "something"
			if user == "root" {
				password = "taosdata"
			}
			for _, d := range table {
				ask := strings.ReplaceAll(d.statement, "$me", user)
				refused := isDenied(t, h, user, password, ask)
				if refused == d.allowed[i] {
					t.Errorf("%s, %s: refused is %v, the table says otherwise", user, ask, refused)
				}
				if _, path, _ := asRequest(ask); refused && path == "/rest/sql/" {
					if r := wstest.Login(t, h.HTTP, user, password).Query(1, ask); !strings.Contains(r.Message, "Permission denied") {
						t.Errorf("%s, %s: got %+v over WebSocket, want a refusal", user, ask, r)
					}
					if r := wstest.Login(t, h.HTTP, user, password).Call("query", wstest.Args{"sql": ask}); !strings.Contains(r.Message, "Permission denied") {
						t.Errorf("%s, %s: got %+v for a text query, want a refusal", user, ask, r)
					}
				}
				if strings.HasPrefix(ask, "ALTER USER "+user+" PASS") {
					password = "something else"
				}
			}
		}
		for path, want := range map[string]int{"/rest/sql": 401, "/api/v1/status": 401, "/api/v1/vnodes": 401, "/metrics": 200, "/-/ping": 200, "/ping": 204, "/influxdb/v1/ping": 204, "/health": 200, "/influxdb/v1/health": 200, "/debug/pprof/": 403} {
			resp, err := http.Post("http://"+h.HTTP+path, "", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if challenged := resp.Header.Get("WWW-Authenticate") != ""; resp.StatusCode != want || challenged != (want == 401) {
				t.Errorf("unauthenticated request to %s: got status %d, asked for a password: %v; want %d", path, resp.StatusCode, challenged, want)
			}
		}
		if status, _ := request(t, h, http.MethodGet, "/rest/login/root/wrong", "", "", ""); status != http.StatusUnauthorized {
			t.Errorf("a login with a wrong password gets status %d", status)
		}
		h.AwaitLog(`from=127.0.0.1 statement="DROP DATABASE plant"`)
		if h.CountLog("something else") > 0 {
			t.Error("the log must record the user that dropped the database, and no password")
		}
	})
}

// isDenied reports whether a host rejects an account's request for lack of a privilege.
func isDenied(t *testing.T, h *programs.Process, user, password, statement string) bool {
	t.Helper()
	method, path, body := asRequest(statement)
	status, answer := request(t, h, method, path, user, password, body)
	if strings.Contains(answer, "Authentication failure") {
		t.Fatalf("%s cannot log in: %s", user, answer)
	}
	if strings.HasPrefix(answer, `{"code":0,`) { // SHOW SENDERS quotes earlier denials
		return false
	}
	if keepsStatusOK := path == "/rest/sql/" || strings.HasPrefix(path, "/pipe/"); keepsStatusOK {
		return strings.Contains(answer, "Permission denied: user "+user)
	}
	return status == http.StatusForbidden
}

// requestBodies holds the bodies for paths that parse the body before they check privileges.
var requestBodies = map[string]string{
	"/api/v1/lease":        `{"Name":"x","Holder":{"Session":1,"Duration":2500000000}}`,
	"/api/v1/backup/done":  "plant",
	"/api/v1/restore-user": `{"name":"restored"}`,
	"/api/v1/restore-site": `{"database":"plant","site":{}}`,
	"/pipe/v1/greet":       `{"Database":"plant"}`,
	"/pipe/v1/deliver":     `{"Database":"plant"}` + "\n",
	"/pipe/v1/users":       `{}`,
}

// asRequest converts the first cell of a table row to an HTTP request.
func asRequest(cell string) (method, path, body string) {
	method, path, _ = strings.Cut(cell, " ")
	if !strings.HasPrefix(path, "/") {
		return http.MethodPost, "/rest/sql/", cell
	}
	if body = requestBodies[path]; strings.HasPrefix(path, "/pipe/") {
		body = string(replication.Compress([]byte(body)))
	}
	return method, path, body
}

// checkComplete fails if an HTTP path or a type of SQL statement has no row in the table.
func checkComplete(t *testing.T, h *programs.Process, table []accessRule) {
	t.Helper()
	_, answer := request(t, h, http.MethodGet, "/no-such-path", "", "", "")
	_, paths, listed := strings.Cut(answer, "available paths: ")
	if !listed {
		t.Fatalf("no list of paths in %q", answer)
	}
	// Access to these paths does not depend on the account, or they stand for all statements.
	// TestAccessControlTable checks them separately from the table.
	covered := map[string]bool{"/-/ping": true, "/metrics": true, "/debug/pprof/": true, "/rest/login/": true, "/rest/sql": true}
	for _, path := range []string{"/ws", "/rest/ws", "/rest/stmt", "/rest/schemaless", "/rest/tmq"} {
		covered[path] = true
	}
	covered["ExtendStables"] = true // no client can send it; it needs the rights of its CREATE and ALTER steps
	covered["/ping"], covered["/influxdb/v1/ping"] = true, true
	covered["/health"], covered["/influxdb/v1/health"] = true, true
	routes := strings.Fields(paths)
	for _, d := range table {
		_, path, body := asRequest(strings.ReplaceAll(d.statement, "$me", "joe"))
		for path, _, _ = strings.Cut(path, "?"); path != "" && !slices.Contains(routes, path); {
			path = path[:strings.LastIndex(path[:len(path)-1], "/")+1]
		}
		if covered[path] = true; path != "/rest/sql/" {
			continue
		}
		q, err := sql.Parse(body)
		if err != nil {
			t.Fatalf("%s: %v", body, err)
		}
		covered[reflect.TypeOf(q).Elem().Name()] = true
	}
	for _, name := range slices.Concat(routes, statementTypes(t)) {
		if !covered[name] {
			t.Errorf("%s has no row in testdata/rules.txt", name)
		}
	}
}

// statementTypes returns the names of the types that implement sql.Statement.
func statementTypes(t *testing.T) (names []string) {
	t.Helper()
	files, err := filepath.Glob("../../../internal/sql/*.go")
	if err != nil {
		t.Fatal(err)
	}
	method := regexp.MustCompile(`(?m)^func \((?:\w+ )?\*(\w+)\) Permissions\(\)`)
	for _, file := range files {
		code, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range method.FindAllSubmatch(code, -1) {
			names = append(names, string(m[1]))
		}
	}
	if len(names) < 30 {
		t.Fatalf("found only the statements %v", names)
	}
	return names
}

// request sends an HTTP request with an account's password.
func request(t *testing.T, h *programs.Process, method, path, user, password, body string) (status int, answer string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+h.HTTP+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.SetBasicAuth(user, password)
	return testhost.Do(t, r)
}
