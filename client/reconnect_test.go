package client

import (
	"errors"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func mustParseURL(t *testing.T, text string) Config {
	t.Helper()
	config, err := ParseURL(text)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

func TestParseURL(t *testing.T) {
	want := DefaultConfig()
	want.EndPoints, want.Reconnect = []string{"a:6041"}, Reconnect{Interval: 2 * time.Second, Retries: 3}
	if got := mustParseURL(t, "jdbc:TAOS-RS://a:6041/?user=root&password=taosdata"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want.EndPoints, want.Database, want.User, want.Password = []string{"a:1", "[::1]:6041"}, "plant", "app", "x&y"
	want.Reconnect = Reconnect{true, []string{"b:7", "c:8"}, 5 * time.Millisecond, 9}
	got := mustParseURL(t, "http://a:1,[::1]/plant?user=app&password=x%26y&batchfetch=true&"+
		"slaveClusterHost=b,c:8&slaveClusterPort=7&enableAutoReconnect=true&reconnectIntervalMs=5&reconnectRetryCount=9")
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for text, wantErr := range map[string]string{
		"jdbc:TAOS://a:6030?password=secret": "must begin with",
		"http://root:secret@a":               "must end with",
		"http://a?password=secret%":          "escaped",
		"http://":                            "no endpoint",
		"http://a?slaveClusterHost=b":        "set enableAutoReconnect=true",
		"http://a?slaveClusterPort=70000":    "out of range",
		"http://a?reconnectRetryCount=-1":    "reconnectRetryCount=-1",
		"http://a?passwort=secret":           "unknown key",
	} {
		if _, err := ParseURL(text); err == nil || !strings.Contains(err.Error(), wantErr) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want %q and no password", text, err, wantErr)
		}
	}
}

// FuzzKeys checks that no accepted options give a statement less time than Timeout.
func FuzzKeys(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("enableAutoReconnect=true&slaveClusterHost=b,[::1]&reconnectIntervalMs=18446744073709551615&reconnectRetryCount=18446744073709551615")
	f.Fuzz(func(t *testing.T, keys string) {
		if c, err := ParseURL("http://a?" + keys); err == nil && c.statementTimeout() < c.Timeout {
			t.Errorf("in a connection string: got %v", c.statementTimeout())
		}
		if c := DefaultConfig(); c.Reconnect.Set(keys) == nil && c.statementTimeout() < c.Timeout {
			t.Errorf("with Reconnect.Set: got %v", c.statementTimeout())
		}
	})
}

func TestIntervalAndRetries(t *testing.T) {
	for keys, tries := range map[string]string{
		"":                      "a b a@2s b@2s a@4s b@4s a@6s b@6s",
		"reconnectRetryCount=0": "a b",
		"reconnectIntervalMs=0": "a b a b a b a b",
		"reconnectIntervalMs=3600000&reconnectRetryCount=1": "a b a@1h0m0s b@1h0m0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeNetwork(t, mustParseURL(t, "http://a?slaveClusterHost=b&enableAutoReconnect=true&"+keys), nil)
			w.exec(t, insertRow, tries, syscall.EHOSTUNREACH)
		})
	}
}

const twoPairs = "http://a1,a2?slaveClusterHost=b1,b2&enableAutoReconnect=true&reconnectRetryCount=0"

func TestClusterIsLeftOnlyWhenAllItsHostsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork(t, mustParseURL(t, twoPairs), map[string]string{"a2": affectedRowsBody, "b1": affectedRowsBody})
		w.exec(t, insertRow, "a1 a2", nil)
		w.hosts["a1"], w.hosts["a2"] = affectedRowsBody, down
		w.exec(t, insertRow, "a2 a1", nil)
		w.hosts["a1"], w.hosts["a2"] = frozen, frozen
		w.exec(t, insertNow, "a1", ErrUnknownOutcome)
		w.exec(t, insertNow, "a2 a2@2s", ErrUnknownOutcome) // the second dial is a ping
		w.hosts["a1"] = affectedRowsBody
		w.exec(t, insertNow, "b1", nil)
		w.hosts["b1"] = down
		w.exec(t, insertRow, "b1 b2 a1", nil)
	})
}

func TestClusterSpecificRequestsStayOnPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeNetwork(t, mustParseURL(t, twoPairs), map[string]string{"b1": affectedRowsBody})
		w.exec(t, " drop\ntable t", "a1 a2 b1", nil)
		for _, statement := range []string{"DROP DNODE 2", "DROP DATABASE d", "ALTER DATABASE d KEEP 1", "STOP PIPE p", "PURGE TABLE t ID 7", "DROP"} {
			w.exec(t, statement, "a1 a2", syscall.EHOSTUNREACH)
		}
		if _, err := w.Get(t.Context(), "/api/v1/summary"); !errors.Is(err, syscall.EHOSTUNREACH) {
			t.Errorf("Get: got %v, want EHOSTUNREACH from the primary cluster", err)
		}
	})
}
