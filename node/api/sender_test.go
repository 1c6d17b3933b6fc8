package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"github.com/klauspost/compress/snappy"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func TestSenderStatus(t *testing.T) {
	for want, errs := range map[int][]error{
		401: {ErrNoAuth, ErrAuthBasic, ErrAuthFailed, ErrDefaultPassword},
		403: {&outcome.CodedError{Code: errcode.Denied}},
		503: {
			&TooManyGuessesError{}, ErrOverloaded, &outcome.NoMasterError{}, consensus.ErrUnknownOutcome, consensus.ErrDiskFull,
			fault.ErrCatalogFull, fault.ErrSchemaChanged, context.Canceled, errors.New("unknown"),
		},
	} {
		for _, err := range errs {
			if got := SenderStatus(err); got != want {
				t.Errorf("%v: got %d, want %d", err, got, want)
			}
		}
	}
}

// A starting host must answer like a ready one, or with 503.
func TestStatusOfBodies(t *testing.T) {
	compress := func(text string) string { return string(snappy.Encode(nil, []byte(text))) }
	for _, c := range []struct {
		encoding, body string
		end            error
		want           int
	}{
		{"snappy", compress("samples"), io.EOF, 204},
		{"snappy", compress(strings.Repeat("x", 101)), io.EOF, 413},
		{"snappy", compress("samples")[:5], io.EOF, 400},
		{"gzip", "this is not gzip", io.EOF, 400},
		{"snappy", "\x07", os.ErrDeadlineExceeded, 503},
		{"gzip", "\x1f", io.ErrUnexpectedEOF, 503},
		{"", "sam", os.ErrDeadlineExceeded, 503},
	} {
		for _, starting := range []bool{false, true} {
			s := newTestServer(t, nil)
			if starting {
				s.SetReady(context.Context.Err) // ready only for a request that waits
			}
			s.Handle("/write", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if body, err := s.ReadBodyUpTo(r, "u", 100); err != nil {
					WriteSenderHeader(w, r, SenderStatus(err))
				} else if bytes.Equal(body.Bytes(), []byte("samples")) {
					body.Release()
					w.WriteHeader(http.StatusNoContent)
				}
			}))
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/write", io.MultiReader(strings.NewReader(c.body), iotest.ErrReader(c.end)))
			r.Header.Set("Content-Encoding", c.encoding)
			if s.ServeHTTP(w, r); w.Code != c.want || s.portBodies.Used() > 0 {
				t.Errorf("%+v, starting %v: got %d, and %v bytes are still reserved", c, starting, w.Code, s.portBodies.Used())
			}
		}
	}
}

// refusingServers returns the addresses of servers that refuse a request before it reaches a handler, by their reason.
func refusingServers(t *testing.T) map[string]string {
	refuse := errors.New("not now")
	starting, rebuilding := newTestServer(t, nil), newTestServer(t, nil)
	starting.SetReady(func(context.Context) error { return refuse })
	rebuilding.SetSocketOnly(func() error { return refuse })
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	certificates, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	vtest.Must(t, err)

	return map[string]string{"starting": run(t, starting), "rebuilding": run(t, rebuilding), "plain HTTP": serveTLS(t, certificates)}
}

// Grafana takes a 503 of Prometheus for an empty result unless its status is "error". For InfluxDB, it shows only the member "error".
func TestRefusedQueryHasErrorOfItsAPI(t *testing.T) {
	for reason, address := range refusingServers(t) {
		for path, status := range map[string]string{"/prometheus/d/api/v1/query_range": "error", "/query?db=d": "", "/influxdb/v1/query": ""} {
			response, err := http.Post("http://"+address+path, "text/plain", strings.NewReader("q=1"))
			vtest.Must(t, err)
			var got struct{ Status, Error, Desc string }
			err = json.NewDecoder(response.Body).Decode(&got)
			response.Body.Close()
			if err != nil || response.StatusCode != http.StatusServiceUnavailable || got.Status != status || got.Error == "" || got.Error != got.Desc {
				t.Errorf("%s, %s: got %s with %+v, %v", reason, path, response.Status, got, err)
			}
		}
	}
}

func TestOnlyLineProtocolLacksRetryAfter(t *testing.T) {
	for reason, address := range refusingServers(t) {
		for path, want := range map[string]string{
			"/write?db=d": "", "/api/v2/write?bucket=d": "", "/influxdb/v1/write?db=d": "", "/influxdb/v1/api/v2/write": "",
			"/api/v3/write_lp?db=d": "", "/rest/sql": "1", "/prometheus/v1/remote_write/write": "1",
		} {
			response, err := http.Post("http://"+address+path, "text/plain", strings.NewReader("m v=1"))
			vtest.Must(t, err)
			response.Body.Close()
			if got := response.Header.Get("Retry-After"); response.StatusCode != http.StatusServiceUnavailable || got != want {
				t.Errorf("%s, %s: got %s with Retry-After %q, want 503 with %q", reason, path, response.Status, got, want)
			}
		}
	}
}

func TestSenderCredentials(t *testing.T) {
	users := newFakeUsers()
	users.set("app", "a:b")
	a := NewAuthenticator(users, secret, discardLog)
	for _, c := range []struct {
		query, header string
		want          error
	}{
		{"u=app&p=a%3Ab", "Token app:wrong", nil},
		{"u=&p=", "Token app:a:b", nil},
		{"", "Basic YXBwOmE6Yg==", nil},
		{"u=app", "", ErrAuthFailed},
		{"", "Token opaque", errTokenFormat},
		{"", "", ErrNoAuth},
	} {
		r := httptest.NewRequest(http.MethodPost, "/write?"+c.query, nil)
		r.Header.Set("Authorization", c.header)
		if s, err := a.authenticateSender(r); !errors.Is(err, c.want) || err == nil && s.User != "app" {
			t.Errorf("%+v: got user %q, %v", c, s.User, err)
		}
	}
}

// leaderMetadata is a host that knows no accounts, and the answer of its leader.
type leaderMetadata struct {
	users []meta.User
	err   error
}

func (leaderMetadata) View() *meta.View { return &meta.View{} }

func (m leaderMetadata) Refresh(context.Context) (*meta.View, error) {
	return &meta.View{Index: 9, Users: m.users}, m.err
}

func TestSenderIsRefusedOnlyWithCurrentAccounts(t *testing.T) {
	users := newFakeUsers()
	users.set("app", "right")
	deny := func(access.Session, []byte) error { return &outcome.CodedError{Code: errcode.Denied} }
	for _, c := range []struct {
		leader   leaderMetadata
		password string
		want     int
	}{
		{leaderMetadata{}, "wrong", 401},
		{leaderMetadata{}, "right", 403},
		{leaderMetadata{users: []meta.User{{Name: "app"}}}, "wrong", 503},
		{leaderMetadata{users: []meta.User{{Name: "app"}}}, "right", 503},
		{leaderMetadata{err: outcome.ErrWaitTimeout}, "wrong", 503},
	} {
		s := NewSenders(newTestServer(t, nil), NewAuthenticator(users, secret, discardLog), c.leader, nil)
		err := s.Serve(httptest.NewRequest(http.MethodPost, "/write?u=app&p="+c.password, nil), 1, deny)
		if got := SenderStatus(err); got != c.want {
			t.Errorf("%+v: got %d, %v", c, got, err)
		}
	}
}

func TestLenientHandlingHidesOnlyRejections(t *testing.T) {
	rejection := &schemaless.RejectedError{Count: 1}
	for _, c := range []struct {
		prefer  []string
		err     error
		applied bool
	}{
		{nil, rejection, false},
		{[]string{"handling=lenient"}, rejection, true},
		{[]string{"wait=5", `return=minimal, Handling = "lenient"; x=1`}, rejection, true},
		{[]string{"handling=strict, handling=lenient"}, rejection, false},
		{[]string{"handling=lenient"}, consensus.ErrUnknownOutcome, false},
		{[]string{"handling=lenient"}, ErrAuthFailed, false},
		{[]string{"handling=lenient"}, ErrBody, false},
	} {
		w := httptest.NewRecorder()
		err := ApplyPreference(w, &http.Request{Header: http.Header{"Prefer": c.prefer}}, c.err)
		announced := w.Header().Get("Preference-Applied") == "handling=lenient"
		if (err == nil) != c.applied || announced != c.applied {
			t.Errorf("%+v: got %v with the headers %v", c, err, w.Header())
		}
	}
}

func TestTLSMistakesAreListed(t *testing.T) {
	cert, key := writeCertificate(t, t.TempDir(), 1, time.Hour)
	certificates, err := OpenCertificates(cert, key, "", noTimes, discardLog)
	if err != nil {
		t.Fatal(err)
	}
	users := newFakeUsers()
	users.set("app", "right")
	view := &meta.View{Users: []meta.User{{Name: "app", Grants: []meta.Grant{{Insert: true}}}}}
	table := senders.New(senders.Config{View: func() *meta.View { return view }})
	recorded := make(chan struct{}, 1)
	addr := serveTLS(t, certificates, func(server *Server) {
		NewSenders(server, NewAuthenticator(users, secret, discardLog), leaderMetadata{}, table)
		record := server.handshakeFailed
		server.handshakeFailed = func(c *clientConn, err error) {
			record(c, err)
			recorded <- struct{}{}
		}
	})
	check := func(url, want string) {
		t.Helper()
		if resp, err := http.Post(url, "", strings.NewReader("m v=1")); err == nil {
			resp.Body.Close()
		}
		<-recorded
		list, _ := table.ServeList(t.Context(), []byte("app"))
		var got string
		for _, s := range list {
			got += s.Database + ": " + s.Reason
		}
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
	check("https://"+addr, "")
	check("http://stranger:guess@"+addr+"/write?db=d", "")
	check("http://app:guess@"+addr+"/write?db=d", ": "+plainHTTPText) // a new collector with two mistakes
	check("http://app:right@"+addr+"/prometheus/v1/remote_write/d", "d: "+plainHTTPText)
	table.Stored(senders.Key{Account: "app", Address: "127.0.0.1", Database: "d"}, 1)
	check("https://"+addr, "d: "+plainHTTPText) // one failed handshake may be a browser's

	// Only a write counts against the database that this address has written.
	rejected := func() (n int64) {
		list, _ := table.ServeList(t.Context(), []byte("app"))
		for _, s := range list {
			n += s.Rejected
		}
		return n
	}
	for _, c := range []struct {
		path, body string
		want       int64
	}{
		{"/-/ping", "", 0},
		{"/query?db=d", "q=SELECT+v+FROM+m", 0},
		{"/rest/sql", "DESCRIBE d.m", 0},
		{"/rest/sql/d", "insert into m values (now, 1)", 1},
		{"/write?db=d", "m v=1", 1},
	} {
		before := rejected()
		if resp, err := http.Post("http://app:right@"+addr+c.path, "", strings.NewReader(c.body)); err == nil {
			resp.Body.Close()
		}
		<-recorded
		if got := rejected() - before; got != c.want {
			t.Errorf("%+v: %d samples count as rejected", c, got)
		}
	}
}

// stalledMetadata is a leader that answers once the channel is closed.
type stalledMetadata chan struct{}

func (stalledMetadata) View() *meta.View { return &meta.View{} }

func (m stalledMetadata) Refresh(context.Context) (*meta.View, error) {
	<-m
	return &meta.View{}, nil
}

// Wrong credentials of one address do not queue without limit for the metadata's leader.
func TestConfirmationsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := make(stalledMetadata)
		s := NewSenders(newTestServer(t, nil), NewAuthenticator(newFakeUsers(), secret, discardLog), leader, nil)
		statuses := make(chan int, maxConfirming)
		send := func(from, header string) {
			conn := newClientConn(fakeConn{from: from, to: "10.0.0.1"})
			conn.Slot, _ = connlimit.New(1).Admit(conn)
			r := httptest.NewRequestWithContext(conn.newContext(t.Context()), http.MethodPost, "/write", nil)
			r.Header.Set("Authorization", header)
			go func() { statuses <- SenderStatus(s.Serve(r, 1, nil)) }()
			synctest.Wait()
		}
		expect := func(count, status int) {
			t.Helper()
			if synctest.Wait(); len(statuses) != count {
				t.Errorf("got %d responses, want %d", len(statuses), count)
			}
			for len(statuses) > 0 {
				if got := <-statuses; got != status {
					t.Errorf("got status %d, want %d", got, status)
				}
			}
		}
		for range 33 {
			send("10.0.0.2", "Token opaque")
		}
		send("10.0.0.3", "Token opaque")
		expect(1, http.StatusServiceUnavailable)
		send("10.0.0.2", "") // gets its challenge without the leader
		expect(1, http.StatusUnauthorized)
		close(leader)
		expect(33, http.StatusUnauthorized)
		send("10.0.0.2", "Token opaque")
		expect(1, http.StatusUnauthorized)
	})
}
