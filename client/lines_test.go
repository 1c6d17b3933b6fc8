package client

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func respondWithStatus(status int, body string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func TestWriteLinesFailsOver(t *testing.T) {
	for name, first := range map[string]string{
		"refused connection": closedPort(t),
		"connection lost":    serve(t, hangUp).addr(),
		"no master":          serve(t, respondWithStatus(503, `{"error":"no master"}`)).addr(),
	} {
		good := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if got, want := r.URL.String(), "/write?db=Plant+1&precision=ms"; got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
			w.WriteHeader(http.StatusNoContent)
		})
		rejection, err := dial(t, first, good.addr()).WriteLines(t.Context(), "Plant 1", "ms", []byte("m v=1 1\n"))
		if err != nil || rejection != (Rejection{}) || good.requests.Load() != 1 {
			t.Errorf("%s: got %v, %v after %d requests to the second host", name, rejection, err, good.requests.Load())
		}
	}
}

func TestWriteLinesDoesNotRetryRejections(t *testing.T) {
	partial := serve(t, respondWithStatus(400, `{"error":"partial write: line 7: m: field type conflict dropped=2"}`))
	rejection, err := dial(t, partial.addr()).WriteLines(t.Context(), "d", "ns", nil)
	if want := (Rejection{Count: 2, Line: 7, Reason: "m: field type conflict"}); err != nil || rejection != want {
		t.Errorf("got %v, %v; want %v", rejection, err, want)
	}

	missing := serve(t, respondWithStatus(404, `{"error":"database not found"}`))
	_, err = dial(t, missing.addr()).WriteLines(t.Context(), "d", "ns", nil)
	if !errors.As(err, new(*Error)) || err.Error() != "database not found" {
		t.Errorf("got %v, want the server's error", err)
	}
	if n := partial.requests.Load() + missing.requests.Load(); n != 2 {
		t.Errorf("got %d requests, want 2", n)
	}
}

func TestRejectionHasOnlyCompleteReasons(t *testing.T) {
	const body = `{"error":"partial write: line 7: a dropped=%d","rejected":[{"line":7,"reason":"a"},{"line":9,"reason":"b"}]}`
	for count, want := range map[int]string{2: "map[7:a 9:b]", 3: "map[]"} {
		rejection, err := parseLinesError("h", 400, fmt.Appendf(nil, body, count))
		if got := fmt.Sprint(rejection.Reasons()); err != nil || got != want {
			t.Errorf("%d lines: got %s and %v, want %s", count, got, err, want)
		}
	}
}

func FuzzLinesError(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(400, []byte(`{"error":"partial write: line 7: reason dropped=2"}`))
	f.Add(400, []byte(`{"error":"partial write: line 7: reason dropped=0"}`))
	f.Add(200, []byte("<html>"))
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		if rejection, err := parseLinesError("host", status, body); err == nil && rejection.Count <= 0 {
			t.Errorf("status %d with %q counts as a complete write", status, body)
		}
	})
}
