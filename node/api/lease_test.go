package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzLeaseRequest checks that a client can neither name another account nor claim a service address.
func FuzzLeaseRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(`{"Name":"d.x","Holder":{"Session":1,"Duration":2500000000,"User":"root"}}`)
	f.Add(`{"Name":"address:10.0.0.50","Holder":{"Session":1,"Duration":2500000000}}`)
	f.Fuzz(func(t *testing.T, body string) {
		r, err := readLeaseRequest(strings.NewReader(body), "writer")
		if err == nil && (r.Holder.User != "writer" || strings.Contains(r.Name, ":")) {
			t.Errorf("accepted %+v", r)
		}
	})
}

// tnode lease run ends its command after a refusal, so a guesser at its address must not cause one.
func TestThrottledLeaseRequestIsRetried(t *testing.T) {
	h := newLoginHost()
	h.guessUntilThrottled(t, "10.0.0.7")
	server, err := New(DefaultConfig(), discardLog)
	if err != nil {
		t.Fatal(err)
	}
	RegisterLeases(server, h.Authenticator, nil, nil)

	r := httptest.NewRequestWithContext(contextFrom(t, "10.0.0.7"), http.MethodPost, LeasePath, nil)
	r.SetBasicAuth("app", "right")
	w := httptest.NewRecorder()
	server.routes[len(server.routes)-1].handler.ServeHTTP(w, r)
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "too many wrong passwords") {
		t.Errorf("got status %d: %s", w.Code, w.Body)
	}
}
