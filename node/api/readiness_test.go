package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// serveWith runs a server with the readiness check ready, and returns the URL of handler.
func serveWith(t *testing.T, edit func(*Config), ready func(context.Context) error, handler http.HandlerFunc) (url string) {
	t.Helper()
	s := newTestServer(t, edit)
	s.SetReady(ready)
	s.Handle("/sql", handler)
	return "http://" + run(t, s) + "/sql"
}

// readinessCheck returns a check that succeeds once ready is closed. It sends on waits when a
// request starts to wait, and on cancelled when that request is cancelled.
func readinessCheck(waits, cancelled chan<- struct{}, ready <-chan struct{}) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-ready:
			return nil
		default:
		}
		if ctx.Err() != nil { // a non-blocking check
			return errors.New("not ready")
		}
		waits <- struct{}{}
		select {
		case <-ready:
			return nil
		case <-ctx.Done():
			cancelled <- struct{}{}
			return ctx.Err()
		}
	}
}

// A statement whose client disconnects while the host is starting must not run later, because
// the client may already have reported it as not executed.
func TestClientLeavesBeforeReady(t *testing.T) {
	waits, cancelled := make(chan struct{}, 1), make(chan struct{}, 1)
	url := serveWith(t, nil, readinessCheck(waits, cancelled, nil), func(http.ResponseWriter, *http.Request) {
		t.Error("the statement ran without its client")
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-waits
		cancel()
	}()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("CREATE DATABASE d"))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err == nil {
		resp.Body.Close()
	}
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
	select {
	case <-cancelled:
	case <-time.After(wait.Limit):
		t.Fatal("the request still waits after its client has disconnected")
	}
}

// The handler receives a body that was read while the host was not ready.
func TestBodyReadBeforeReady(t *testing.T) {
	waits, ready := make(chan struct{}, 1), make(chan struct{})
	url := serveWith(t, func(c *Config) { c.MaxBodyBytes = 20 }, readinessCheck(waits, nil, ready), func(w http.ResponseWriter, r *http.Request) {
		io.Copy(w, r.Body)
	})
	go func() {
		<-waits
		close(ready)
	}()
	for _, c := range []struct {
		send, want string
		status     int
	}{
		{"CREATE DATABASE d", "CREATE DATABASE d", http.StatusOK}, // waits
		{"SHOW DATABASES", "SHOW DATABASES", http.StatusOK},       // the host is already ready
	} {
		resp, err := http.Post(url, "text/plain", strings.NewReader(c.send))
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || string(got) != c.want || resp.StatusCode != c.status {
			t.Errorf("%q: got %d %q, %v, want %d %q", c.send, resp.StatusCode, got, err, c.status, c.want)
		}
	}
}

// A body that is too long to hold may be valid for its handler, so the client must retry it.
func TestLongBodyBeforeReady(t *testing.T) {
	waits := make(chan struct{}, 1)
	url := serveWith(t, func(c *Config) { c.MaxBodyBytes = 10 }, readinessCheck(waits, make(chan struct{}, 1), nil), func(http.ResponseWriter, *http.Request) {
		t.Error("the handler ran")
	})
	resp, err := http.Post(url, "text/plain", strings.NewReader("longer than ten bytes"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("got %d %q, %v", resp.StatusCode, got, err)
	}
}
