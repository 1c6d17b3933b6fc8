package api

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// A client on the socket in the data directory is root without a password. Listening works over
// a stale socket from a killed process, and with a directory path too long for sockaddr_un.
func TestUnixSocket(t *testing.T) {
	for _, c := range []struct{ name, below string }{{"short", "d"}, {"long", strings.Repeat("long/", 40)}} {
		t.Run(c.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), c.below)
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			stale, err := ListenSocket(dir)
			if err != nil {
				t.Fatal(err)
			}
			stale.Close()
			if conn, err := DialSocket(t.Context(), dir); err == nil {
				t.Error("a stale socket accepted a connection")
				conn.Close()
			}
			serveSocket(t, dir)
			info, err := os.Stat(filepath.Join(dir, socketName))
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode() != os.ModeSocket|0o600 {
				t.Errorf("got mode %v, want one for its owner only", info.Mode())
			}
			for header, want := range map[string]string{
				"":                  "root",
				basic("root:wrong"): "error: " + ErrAuthFailed.Error(), // a client that names a user must prove it
			} {
				if got := getOverSocket(t, dir, "/", header); got != want {
					t.Errorf("with header %q: got %q, want %q", header, got, want)
				}
			}
		})
	}
}

func TestProfilesOnlyOverTheSocket(t *testing.T) {
	dir := t.TempDir()
	serveSocket(t, dir)
	if got := getOverSocket(t, dir, profilesPath+"goroutine?debug=1", ""); !strings.HasPrefix(got, "goroutine profile:") {
		t.Errorf("over the socket: got %.100q, want a goroutine profile", got)
	}
	w := httptest.NewRecorder()
	if serveProfile(w, httptest.NewRequest(http.MethodGet, profilesPath+"heap", nil)); w.Code != http.StatusForbidden {
		t.Errorf("without the socket: got status %d, want 403", w.Code)
	}
}

// serveSocket runs a server that responds with the authenticated user. It also checks that the
// TCP port still requires credentials.
func serveSocket(t *testing.T, dir string) {
	t.Helper()
	socket, err := ListenSocket(dir)
	if err != nil {
		t.Fatal(err)
	}
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, nil)
	s.portBodies = rate.NewPool(0, bodyRatio) // the socket has its own reserve
	auth := NewAuthenticator(newFakeUsers(), secret, discardLog)
	s.Handle(profilesPath, http.HandlerFunc(serveProfile))
	s.Handle("/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session, err := auth.Authenticate(r)
		user := session.User
		if err == nil {
			var body *Body
			if body, err = s.ReadBody(r, user); err == nil {
				body.Release()
			}
		}
		if err != nil {
			user = "error: " + err.Error()
		}
		io.WriteString(w, user)
	}))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, port, socket) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	resp, err := http.Get("http://" + port.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if b, _ := io.ReadAll(resp.Body); string(b) != "error: "+ErrNoAuth.Error() {
		t.Errorf("over the port: got %q, want %q", b, ErrNoAuth)
	}
}

func getOverSocket(t *testing.T, dir, path, header string) string {
	t.Helper()
	c := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return DialSocket(ctx, dir) },
	}}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://host"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if header != "" {
		r.Header.Set("Authorization", header)
	}
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
