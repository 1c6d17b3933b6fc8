package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/outcome"
)

func newTestServer(t *testing.T, edit func(*Config)) *Server {
	t.Helper()
	config := DefaultConfig()
	if edit != nil {
		edit(&config)
	}
	s, err := New(config, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// An oversized body is drained up to a limit, because a client may read the response only after
// it has written the whole request.
func TestLongBodyIsDrained(t *testing.T) {
	s := newTestServer(t, func(c *Config) { c.MaxBodyBytes = 10 })
	for name, c := range map[string]struct {
		send, left int // bytes
		length     int64
		expect     string
	}{
		"a little too long":      {send: 1 << 20, length: 1 << 20},
		"of unknown length":      {send: 1 << 20, length: -1},
		"beyond the drain limit": {send: maxDrainBytes + 5, left: 5, length: maxDrainBytes + 5},
		"after 100 Continue":     {send: 1 << 20, length: -1, expect: "100-continue"},
		"not sent yet":           {send: 100, left: 100, length: 100, expect: "100-continue"},
	} {
		body := bytes.NewReader(make([]byte, c.send))
		r := httptest.NewRequest(http.MethodPost, "/", io.NopCloser(body))
		r.ContentLength = c.length
		r.Header.Set("Expect", c.expect)
		if _, err := s.ReadBody(r, "joe"); !errors.Is(err, ErrBodyTooLong) || body.Len() != c.left {
			t.Errorf("%s: got %v with %d bytes left, want %v with %d", name, err, body.Len(), ErrBodyTooLong, c.left)
		}
	}
}

// TestGracefulShutdown checks that a request in progress gets its response when the host stops.
func TestGracefulShutdown(t *testing.T) {
	s := newTestServer(t, nil)
	begun, stopped := make(chan struct{}), make(chan struct{})
	s.Handle("/slow", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		close(begun)
		<-stopped
		if r.Context().Err() != nil {
			t.Error("the request was cancelled by the shutdown")
		}
		io.WriteString(w, "done")
	}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, l) }()
	answer := make(chan string, 1)
	go func() {
		resp, err := http.Get("http://" + l.Addr().String() + "/slow")
		if err != nil {
			answer <- err.Error()
			return
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		answer <- string(b)
	}()
	<-begun
	stop()
	close(stopped)
	if got := <-answer; got != "done" {
		t.Errorf("got %q, want done", got)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// Invalid UTF-8 or a duplicate sample does not hide the other metrics.
func TestMetrics(t *testing.T) {
	m := Metrics(slog.New(slog.DiscardHandler), nil, Collectors{func(s *Scrape) {
		s.Counter("a_total", "The number of a.")
		s.Sample(1, "group", "\xff", "why", "invalid UTF-8")
		s.Sample(3, "group", "2", "why", `say "no"`)
		s.Sample(3, "group", "2", "why", `say "no"`)
		s.Gauge("b", "The level of b.").Sample(7)
	}})
	w := httptest.NewRecorder()
	m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for _, want := range []string{
		"# HELP a_total The number of a.\n# TYPE a_total counter\n" + `a_total{group="2",why="say \"no\""} 3` + "\n",
		"# TYPE b gauge\nb 7\n", "\ngo_goroutines ", "\nprocess_resident_memory_bytes ",
	} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("missing %q in\n%s", want, w.Body)
		}
	}
}

// The response of a host that is not ready is valid JSON for any error text, and has the error's
// SQL code if there is one.
func TestNotReady(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{errors.New("not \"yet\"\x01 \u2028"), `{"code":32,"desc":"not \"yet\"\u0001 \u2028"}`},
		{&outcome.CodedError{Code: 0x0331, Text: "outside"}, `{"code":817,"desc":"outside"}`},
	} {
		s := newTestServer(t, nil)
		s.SetReady(func(context.Context) error { return c.err })
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/rest/sql", nil))
		if got := strings.TrimSpace(w.Body.String()); w.Code != http.StatusServiceUnavailable || got != c.want {
			t.Errorf("got %d %s, want 503 %s", w.Code, got, c.want)
		}
	}
}
