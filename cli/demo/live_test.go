package demo

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
)

// TestTraffic checks that traffic reads the byte counters of an arbitrator.Status.
func TestTraffic(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/status" {
			http.NotFound(w, r)
			return
		}
		if err := json.NewEncoder(w).Encode(arbitrator.Status{Sent: 300, Received: 12}); err != nil {
			t.Error(err)
		}
	}))
	defer s.Close()
	p := &process{name: "arbitrator", http: strings.TrimPrefix(s.URL, "http://")}
	if got, err := p.traffic(t.Context()); err != nil || got != 312 {
		t.Errorf("got %d bytes, %v, want 312", got, err)
	}
}
