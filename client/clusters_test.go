package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// Behaviors of a host in a fakeNetwork. Any other value is the body of the host's response.
const (
	down      = ""          // refuses connections
	unplugged = "unplugged" // lets connection attempts time out
	frozen    = "frozen"    // reads statements and never responds
	dying     = "dying"     // reads a statement and closes the connection
	doomed    = "doomed"    // like dying, but answers pings
	cutOff    = "cut off"   // like frozen, but answers pings with an error
	busy      = "busy"      // answers pings at once, and statements after 10 s
)

// fakeNetwork is a client with in-memory hosts, for use with synctest. It records the host and
// time of each dial.
type fakeNetwork struct {
	*Client
	mu       sync.Mutex
	hosts    map[string]string
	began    time.Time
	attempts []string
}

func newFakeNetwork(t *testing.T, config Config, hosts map[string]string) *fakeNetwork {
	t.Helper()
	w := &fakeNetwork{hosts: hosts}
	config.Dial = w.dial
	var err error
	if w.Client, err = New(config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return w
}

func (w *fakeNetwork) dial(ctx context.Context, endPoint string) (net.Conn, error) {
	name, _, _ := net.SplitHostPort(endPoint)
	w.mu.Lock()
	behavior := w.hosts[name]
	w.attempts = append(w.attempts, strings.TrimSuffix(fmt.Sprint(name, "@", time.Since(w.began)), "@0s"))
	w.mu.Unlock()
	if behavior == unplugged {
		wait(ctx, w.config.TryTimeout+time.Millisecond)
	}
	if behavior == down || behavior == unplugged {
		return nil, &net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}
	}
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		if r, err := http.ReadRequest(bufio.NewReader(far)); err == nil {
			io.Copy(io.Discard, r.Body)
			if behavior == doomed && r.Method == http.MethodPost {
				behavior = dying
			}
			if behavior == cutOff {
				if behavior = frozen; r.Method == http.MethodGet {
					fmt.Fprintf(far, "HTTP/1.1 503 Unavailable\r\nConnection: close\r\n\r\n"+`{"code":%d,"desc":"no master"}`, CodeNoConnection)
					return
				}
			}
			if behavior == busy {
				if behavior = affectedRowsBody; r.Method == http.MethodPost {
					time.Sleep(10 * time.Second)
				}
			}
		}
		if behavior == frozen {
			io.Copy(io.Discard, far)
		} else if behavior != dying {
			io.WriteString(far, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"+behavior)
		}
	}()
	return near, nil
}

// exec runs a statement and checks the sequence of dials and the resulting error.
func (w *fakeNetwork) exec(t *testing.T, statement, tries string, want error) {
	t.Helper()
	w.mu.Lock()
	w.began, w.attempts = time.Now(), nil
	w.mu.Unlock()
	_, err := w.Exec(t.Context(), statement)
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(w.attempts, " "); got != tries || !errors.Is(err, want) {
		t.Errorf("%s: got %v after %s, want %v after %s", statement, err, got, want, tries)
	}
}

const (
	insertRow    = "INSERT INTO t VALUES (1, 1)"
	insertNow    = "INSERT INTO t VALUES (NOW, 1)"
	diskFullBody = `{"code":2327,"desc":"not enough disk space"}`
)

// twoHostConfig returns a configuration like that of tnode sql -h a,b.
func twoHostConfig() Config {
	config := DefaultConfig()
	config.EndPoints, config.Unreachable = []string{"a:1", "b:1"}, time.Second
	return config
}

func TestOnlySafeStatementsAreRetried(t *testing.T) {
	for _, c := range []struct {
		a, statement, tries string
		want                error
	}{
		{dying, insertRow, "a b", nil},
		{frozen, insertRow, "a b@2s", nil},
		{dying, insertNow, "a", ErrUnknownOutcome},
		{frozen, insertNow, "a", ErrUnknownOutcome},
		{dying, "DELETE FROM t WHERE ts < 5", "a", ErrUnknownOutcome},
		{dying, "DROP TABLE IF EXISTS t", "a", ErrUnknownOutcome},
		{frozen, "ALTER TABLE t DROP COLUMN c", "a", ErrUnknownOutcome},
		{dying, "INSERT INTO t SELECT ts, v + 1 FROM t", "a", ErrUnknownOutcome},
		{dying, "INSERT INTO t VALUES (1, 'select')", "a b", nil},
		{diskFullBody, "INSERT INTO st (tbname, ts) VALUES ('t', NOW) ('u', NOW)", "a", ErrUnknownOutcome},
		{down, "DELETE FROM t", "a b", nil},
		{unplugged, insertNow, "a b@2s", nil},
		{unplugged, "DELETE FROM t", "a b@2.001s", nil},
		{diskFullBody, insertNow, "a b", nil},
		{diskFullBody, insertRow + " u VALUES (1, 1)", "a b", nil},
		{diskFullBody, insertNow + " u values (NOW, 1)", "a", ErrUnknownOutcome}, // one of two vgroups may have stored its row
	} {
		t.Run(c.a+" "+c.statement, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFakeNetwork(t, twoHostConfig(), map[string]string{"a": c.a, "b": affectedRowsBody})
				w.exec(t, c.statement, c.tries, c.want)
				w.exec(t, c.statement, "b", nil) // the next statement avoids the failed host
			})
		})
	}
}

// The other cluster may not have the table yet. Its rejection does not prove that the first
// attempt failed to store the row.
func TestRefusalAfterAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork(t, twoHostConfig(), map[string]string{"a": dying, "b": `{"code":9731,"desc":"Table does not exist"}`})
		w.exec(t, insertRow, "a b", ErrUnknownOutcome)
	})
}

func TestTimeoutChangesClusterOnlyIfAPingFails(t *testing.T) {
	for behavior, want := range map[string]string{busy: "a:1", frozen: "c:1"} {
		for _, deadline := range []time.Duration{time.Second, time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				config := twoHostConfig()
				config.Reconnect = Reconnect{Enabled: true, Secondary: []string{"c:1"}}
				w := newFakeNetwork(t, config, map[string]string{"a": behavior, "b": down, "c": affectedRowsBody})
				for range 3 {
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					if _, err := w.Query(ctx, "SELECT 1"); err != nil && deadline == time.Minute {
						t.Errorf("%s: %v", behavior, err)
					}
					cancel()
					time.Sleep(time.Minute)
				}
				if got, _ := w.anyCluster.current(); got != want {
					t.Errorf("%s, within %v: got %s, want %s", behavior, deadline, got, want)
				}
			})
		}
	}
}

// Two hosts that fail together do not make a statement look as if it crashed them.
func TestStatementSurvivesSiteFailure(t *testing.T) {
	type hosts = map[string]string
	for name, c := range map[string]struct {
		first, then hosts
		after       time.Duration
	}{
		"connections break": {first: hosts{"a1": dying, "a2": dying, "b": affectedRowsBody}},
		"power fails, and the election is slow": {
			hosts{"a1": frozen, "a2": frozen, "b": diskFullBody}, hosts{"b": affectedRowsBody}, 4001 * time.Millisecond,
		},
		"one host fails a little later": {
			hosts{"a1": dying, "a2": doomed, "b": affectedRowsBody}, hosts{"b": affectedRowsBody}, 100 * time.Millisecond,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			config := DefaultConfig()
			config.EndPoints = []string{"a1:1", "a2:1", "b:1"}
			w := newFakeNetwork(t, config, c.first)
			if c.then != nil {
				time.AfterFunc(c.after, func() {
					w.mu.Lock()
					defer w.mu.Unlock()
					w.hosts = c.then
				})
			}
			if _, err := w.Exec(t.Context(), insertRow); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestSilentHostDoesNotHideARefusal(t *testing.T) {
	for _, b := range []string{down, unplugged, frozen} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeNetwork(t, twoHostConfig(), map[string]string{"a": diskFullBody, "b": b})
			if _, err := w.Exec(t.Context(), insertRow); !errors.As(err, new(*Error)) {
				t.Errorf("b is %q: got %v, want the refusal of a", b, err)
			}
			time.Sleep(time.Minute) // of the fake clock; ends the last dial
		})
	}
}

// A last attempt that the deadline cuts short would turn a refusal into an unknown outcome.
func TestDeadlineDoesNotHideARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := DefaultConfig()
		config.EndPoints = []string{"a:1"}
		w := newFakeNetwork(t, config, map[string]string{"a": diskFullBody})
		time.AfterFunc(config.Timeout-maxBackoff-time.Millisecond, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.hosts["a"] = frozen
		})
		if _, err := w.Exec(t.Context(), "INSERT INTO t VALUES (NOW, 1)"); !errors.As(err, new(*Error)) {
			t.Errorf("got %v, want the refusal", err)
		}
	})
}

func TestPingFirst(t *testing.T) {
	for _, c := range []struct {
		a, statement, tries string
		want                error
	}{
		{affectedRowsBody, insertRow, "a", nil},
		{affectedRowsBody, insertNow, "a a", nil},
		{frozen, insertNow, "a b@2s", nil},
		{down, insertNow, "a b", nil},
		{cutOff, insertNow + " u VALUES (NOW, 1)", "a b", nil},
		{doomed, insertNow, "a a", ErrUnknownOutcome},
	} {
		synctest.Test(t, func(t *testing.T) {
			config := twoHostConfig()
			config.PingFirst = true
			newFakeNetwork(t, config, map[string]string{"a": c.a, "b": affectedRowsBody}).exec(t, c.statement, c.tries, c.want)
		})
	}
}
