package shell

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
)

// pipeListener accepts in-memory connections, so that the clock of synctest can advance.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}
func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// serveByName behaves as the name of the requested host says.
func serveByName(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // the server detects a disconnect only after the body is read
	isPing := r.Method == http.MethodGet
	switch host, _, _ := strings.Cut(r.Host, ":"); {
	case host == "frozen", host == "slow" && !isPing:
		<-r.Context().Done()
	case host == "isolated":
		w.WriteHeader(http.StatusServiceUnavailable)
		io.WriteString(w, `{"code":11,"desc":"this host cannot reach any master"}`)
	case host == "partial" && !isPing:
		io.WriteString(w, `{"code":32,"desc":"vgroup 2 has no master"}`)
	case host == "strict" && !isPing:
		io.WriteString(w, `{"code":9728,"desc":"syntax error"}`)
	}
}

// shellForHosts returns a Shell for hosts that serveByName serves. It must be called in a synctest bubble.
func shellForHosts(t *testing.T, hosts string) *Shell {
	listener := make(pipeListener)
	server := &http.Server{Handler: http.HandlerFunc(serveByName)}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	config := client.DefaultConfig()
	config.EndPoints = client.EndPoints(hosts, "6041")
	config.Dial = func(_ context.Context, host string) (net.Conn, error) {
		switch host {
		case "stopped:6041":
			return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
		case "unplugged:6041":
			<-t.Context().Done()
			return nil, t.Context().Err()
		}
		ours, theirs := net.Pipe()
		listener <- theirs
		return ours, nil
	}
	s, err := New(config, os.Stdin, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	return s
}

func TestOnlyReadsAreAdvisedToUseStale(t *testing.T) {
	for _, c := range []struct {
		host, statement string
		stale, want     bool
	}{
		{"isolated", "SELECT * FROM d.t", false, true},
		{"isolated", "SELECT * FROM d.t", true, false},
		{"isolated", "INSERT INTO d.t VALUES (1, 1)", false, false},
		{"slow", "SELECT * FROM d.t", false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := shellForHosts(t, c.host)
			hints := make(lineWriter, 2)
			s.config.Stale, s.log = c.stale, hints
			result := make(chan error)
			go func() { result <- s.Execute(t.Context(), c.statement) }()

			time.Sleep(5 * time.Second)
			if hinted := len(hints) == 1; hinted != c.want {
				t.Errorf("%+v: got %d hints within 5 s", c, len(hints))
			}
			text := (<-result).Error()
			isShort := strings.Contains(text, "in time: no master (0x000B)\n")
			if strings.Contains(text, "--stale") != c.want || isShort != c.want || len(hints) > 1 {
				t.Errorf("%+v: got %d hints and the error %s", c, len(hints), text)
			}
		})
	}
}

// lineWriter passes each write to a channel.
type lineWriter chan string

func (w lineWriter) Write(b []byte) (int, error) {
	w <- string(b)
	return len(b), nil
}

func TestTimeoutNamesItsCause(t *testing.T) {
	for hosts, want := range map[string][]string{
		"frozen,stopped": {"frozen:6041: connected, but no answer", "stopped:6041: no connection"},
		"unplugged":      {"unplugged:6041: no connection"},
		"slow":           {"slow:6041: it responds, so the statement is slow"},
		"isolated":       {"isolated:6041: no master"},
		"partial":        {"vgroup 2 has no master", "partial:6041: it responds: tnode status"},
		"strict":         nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			err := shellForHosts(t, hosts).Execute(t.Context(), "SELECT 1")
			if explained := errors.As(err, new(*UnavailableError)); err == nil || explained != (want != nil) {
				t.Fatalf("%s: got %v, want %q", hosts, err, want)
			}
			for _, text := range want {
				if !strings.Contains(err.Error(), text) {
					t.Errorf("%s: got %v, want %q in it", hosts, err, text)
				}
			}
		})
	}
}
