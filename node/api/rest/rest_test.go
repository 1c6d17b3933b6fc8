package rest

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// users implements api.Users with the single account root.
type users struct{}

func (users) AddFastHash(meta.User, string) {}
func (users) User(name string) meta.User    { return meta.User{Name: name, Enabled: name == "root"} }
func (users) VerifyPassword(account meta.User, password string) bool {
	return account.Enabled && password == "taosdata"
}

// runner returns a preset result and records the last session and statement.
type runner struct {
	result    *query.Result
	err       error
	session   access.Session
	statement string
}

func (r *runner) Run(_ context.Context, s access.Session, statement []byte) (*query.Result, error) {
	r.session, r.statement = s, string(statement)
	return r.result, r.err
}

func newTestServer(t testing.TB, config Config) (*runner, http.Handler) {
	t.Helper()
	server, err := api.New(api.DefaultConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	r := &runner{result: &query.Result{Affected: 3}}
	New(config, server, api.NewAuthenticator(users{}, func() []byte { return nil }, slog.New(slog.DiscardHandler)), r)
	return r, server
}

type exchange struct {
	name, method, path, auth, body string
	encoding                       string
	status                         int
	want                           string // prefix of the response body
}

const rootAuth = "Basic cm9vdDp0YW9zZGF0YQ=="

func TestExchanges(t *testing.T) {
	const done = `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[3]],"rows":1}`
	for _, c := range []exchange{
		{name: "a statement", path: "/rest/sql", status: 200, want: done},
		{name: "a trailing slash", path: "/rest/sql/", status: 200, want: done},
		{name: "a database", path: "/rest/sql/plant", status: 200, want: done},
		{name: "objects", path: "/rest/sql?row_with_meta=true", status: 200, want: `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[{"affected_rows":3}],"rows":1}`},
		{name: "timing", path: "/rest/sql?timing=true", status: 200, want: strings.TrimSuffix(done, "}") + `,"timing":`},
		{name: "unknown parameters", path: "/rest/sql?app=x&ip=1.2.3.4&what=ever", status: 200, want: done},
		{name: "another method", method: "GET", path: "/rest/sql", status: 405},
		{name: "too deep a path", path: "/rest/sql/a/b", status: 404},
		{name: "an old path", path: "/rest/sqlt", status: 404},
		{name: "an unknown time zone", path: "/rest/sql?tz=Mars/Olympus", status: 400, want: `{"code":65535,"desc":"illegal param, unknown time zone \"Mars/Olympus\""}`},
		{name: "an invalid request id", path: "/rest/sql?req_id=x", status: 400, want: `{"code":65535,"desc":"illegal param, req_id must be numeric`},
		{name: "an invalid boolean", path: "/rest/sql?row_with_meta=perhaps", status: 400, want: `{"code":65535,`},
		{name: "no body", path: "/rest/sql", body: "-", status: 400, want: `{"code":4358,"desc":"request is empty"}`},
		{name: "a blank body", path: "/rest/sql", body: " \n ", status: 400, want: `{"code":4359,"desc":"no sql input"}`},
		{name: "no credentials", path: "/rest/sql", auth: "-", status: 401, want: `{"code":4357,"desc":"no auth info input"`},
		{name: "an unknown scheme", path: "/rest/sql", auth: "Digest x", status: 401, want: `{"code":4386,`},
		{name: "malformed credentials", path: "/rest/sql", auth: "Basic !", status: 401, want: `{"code":4388,`},
		{name: "a malformed token", path: "/rest/sql", auth: "Taosd *", status: 401, want: `{"code":4389,`},
		{name: "a wrong password", path: "/rest/sql", auth: basicAuth("root:wrong"), status: 200, want: `{"code":855,"desc":"Authentication failure"`},
		{name: "an unknown encoding", path: "/rest/sql", encoding: "br", status: 400, want: `{"code":4385,`},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, h := newTestServer(t, Config{})
			status, body := roundTrip(t, h, c)
			if status != c.status || !strings.HasPrefix(body, c.want) {
				t.Errorf("got %d %s\nwant %d %s", status, body, c.status, c.want)
			}
		})
	}
}

func basicAuth(pair string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(pair)) }

func roundTrip(t *testing.T, h http.Handler, c exchange) (int, string) {
	t.Helper()
	method, body, auth := c.method, c.body, c.auth
	if method == "" {
		method = http.MethodPost
	}
	switch body {
	case "":
		body = " show databases;\n"
	case "-":
		body = ""
	}
	r := httptest.NewRequest(method, c.path, io.MultiReader(strings.NewReader(body))) // unknown length, as the Go driver sends it
	switch auth {
	case "":
		r.Header.Set("Authorization", rootAuth)
	case "-":
	default:
		r.Header.Set("Authorization", auth)
	}
	if c.encoding != "" {
		r.Header.Set("Content-Encoding", c.encoding)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func TestSession(t *testing.T) {
	r, h := newTestServer(t, Config{})
	roundTrip(t, h, exchange{path: "/rest/sql/plant?req_id=-7&conn_tz=UTC"})
	s := r.session
	if s.User != "root" || s.Database != "plant" || s.Zone == nil || s.Zone.String() != "UTC" {
		t.Errorf("got session %+v", s)
	}
	if r.statement != "show databases;" {
		t.Errorf("got statement %q, want it trimmed", r.statement)
	}
}

func TestErrorsOfTheSQLLayer(t *testing.T) {
	noMaster := &consensus.NotLeaderError{Group: 2}
	for _, c := range []struct {
		name   string
		err    error
		status int
		want   string
	}{
		{"syntax", &sql.Error{Code: errcode.Syntax, Text: `syntax error near "x"`}, 400, `{"code":9728,"desc":"syntax error near \"x\"","timing":`},
		{"no master", noMaster, 403, `{"code":32,"desc":"some vnode/qnode/mnode(s) out of service`},
		{"unknown outcome", consensus.ErrUnknownOutcome, 500, `{"code":2307,"desc":"outcome unknown`},
		{"anything else", errors.New("what"), 500, `{"code":65535,"desc":"what","timing":`},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, strict := range []bool{false, true} {
				config := Config{}
				config.StrictStatus = strict
				r, h := newTestServer(t, config)
				r.err = c.err
				status, body := roundTrip(t, h, exchange{path: "/rest/sql"})
				want := 200
				if strict {
					want = c.status
				}
				if status != want || !strings.HasPrefix(body, c.want) {
					t.Errorf("strict %v: got %d %s, want %d %s", strict, status, body, want, c.want)
				}
			}
		})
	}
}

func TestGzip(t *testing.T) {
	r, h := newTestServer(t, Config{})
	r.result = sample()
	for range 7 {
		for i := range r.result.Columns {
			r.result.Columns[i].Append(&r.result.Columns[i], 0, r.result.Rows)
		}
		r.result.Rows *= 2
	}
	var body bytes.Buffer
	z := gzip.NewWriter(&body)
	io.WriteString(z, "select * from t")
	z.Close()
	req := httptest.NewRequest(http.MethodPost, "/rest/sql", &body)
	req.Header.Set("Authorization", rootAuth)
	req.Header.Set("Content-Encoding", "gzip")
	req.Header.Set("Accept-Encoding", "gzip")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	if r.statement != "select * from t" {
		t.Errorf("statement read as %q", r.statement)
	}
	back, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatalf("response with status %d is not compressed: %v", w.Code, err)
	}
	text, err := io.ReadAll(back)
	if err != nil || !bytes.HasSuffix(text, []byte(`"rows":256}`)) {
		t.Errorf("got %.100s, %v", text, err)
	}
}

func TestGzipWritersAreBounded(t *testing.T) {
	req, result := httptest.NewRequest(http.MethodPost, "/rest/sql", nil), sample()
	req.Header.Set("Accept-Encoding", "gzip")
	result.Rows = minCompressedCells
	for i := range cap(gzipSlots) + 1 {
		w := httptest.NewRecorder()
		_, _, release := maybeCompress(w, req, result)
		defer release()
		if got, want := w.Header().Get("Content-Encoding") == "gzip", i < cap(gzipSlots); got != want {
			t.Fatalf("answer %d: compressed is %t, want %t", i, got, want)
		}
	}
}

func TestBodyLimit(t *testing.T) {
	_, h := newTestServer(t, Config{})
	status, body := roundTrip(t, h, exchange{path: "/rest/sql", body: strings.Repeat("x", 2<<20)})
	if status != 200 || !strings.HasPrefix(body, `{"code":537,`) {
		t.Errorf("got %d %s, want SQL statement too long", status, body)
	}
}

// A 401 response includes a challenge, because many clients send credentials only after one.
func TestChallenge(t *testing.T) {
	_, h := newTestServer(t, Config{})
	for _, path := range []string{"/rest/sql", "/rest/login/root/wrong"} {
		method := http.MethodPost
		if strings.Contains(path, "login") {
			method = http.MethodGet
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
		if w.Code != http.StatusUnauthorized || !strings.HasPrefix(w.Header().Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("%s: got %d and %q, want 401 and a challenge", path, w.Code, w.Header())
		}
	}
}

func TestLogin(t *testing.T) {
	_, h := newTestServer(t, Config{})
	login := func(path string) (int, string) {
		return roundTrip(t, h, exchange{method: http.MethodGet, path: path, auth: "-"})
	}
	status, body := login("/rest/login/root/taosdata")
	token, ok := strings.CutPrefix(body, `{"code":0,"desc":"`)
	token, _ = strings.CutSuffix(token, `"}`)
	if status != 200 || !ok || token == "" {
		t.Fatalf("got %d %s", status, body)
	}
	if status, body := roundTrip(t, h, exchange{path: "/rest/sql", auth: "Taosd " + token}); status != 200 || !strings.HasPrefix(body, `{"code":0,`) {
		t.Errorf("the token is refused: %d %s", status, body)
	}
	if status, body := login("/rest/login/root/wrong"); status != 401 || body != `{"code":3,"desc":"Authentication failure"}` {
		t.Errorf("wrong password: got %d %s", status, body)
	}
	for _, path := range []string{"/rest/login/root/", "/rest/login/root", "/rest/login/" + url.PathEscape(strings.Repeat("u", 25)) + "/p"} {
		if status, body := login(path); status != 400 || !strings.HasPrefix(body, `{"code":4362,`) {
			t.Errorf("%s: got %d %s, want 400 and 4362", path, status, body)
		}
	}
}

// hungRunner blocks every statement until its context is cancelled.
type hungRunner struct{ begun chan struct{} }

func (h hungRunner) Run(ctx context.Context, _ access.Session, _ []byte) (*query.Result, error) {
	close(h.begun)
	<-ctx.Done()
	return nil, ctx.Err()
}

// A statement that is cancelled because its host stops must abort the connection. An empty
// response with status 200 would look like success.
func TestCancelledStatementAbortsConnection(t *testing.T) {
	server, err := api.New(api.DefaultConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	h := hungRunner{make(chan struct{})}
	New(Config{}, server, api.NewAuthenticator(users{}, func() []byte { return nil }, slog.New(slog.DiscardHandler)), h)
	r := httptest.NewRequest(http.MethodPost, "/rest/sql", strings.NewReader("INSERT INTO t VALUES (1, 1)"))
	r.Header.Set("Authorization", rootAuth)
	ctx, stop := context.WithCancel(t.Context())
	w := httptest.NewRecorder()
	panicked := make(chan any, 1)
	go func() {
		defer func() { panicked <- recover() }()
		server.ServeHTTP(w, r.WithContext(ctx))
	}()
	<-h.begun
	stop()
	if got := <-panicked; got != http.ErrAbortHandler { //nolint:errorlint // net/http compares like this
		t.Errorf("the handler ended with %v and status %d, want http.ErrAbortHandler", got, w.Code)
	}
}

// FuzzQuery checks that the response to any query string is JSON with a code.
func FuzzQuery(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("tz=Europe/Berlin&conn_tz=UTC&req_id=7&row_with_meta=true&timing=true&token=x")
	f.Add("tz=../../etc/passwd")
	f.Add("tz=%zz;a=b&req_id=9223372036854775808")
	_, h := newTestServer(f, Config{})
	f.Fuzz(func(t *testing.T, query string) {
		r := httptest.NewRequest(http.MethodPost, "/rest/sql", strings.NewReader("show databases"))
		r.URL.RawQuery = query
		r.Header.Set("Authorization", rootAuth)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		var answer struct{ Code *int }
		if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || answer.Code == nil || (*answer.Code == 0) != (w.Code == http.StatusOK) {
			t.Errorf("%q: got %d %s", query, w.Code, w.Body)
		}
	})
}
