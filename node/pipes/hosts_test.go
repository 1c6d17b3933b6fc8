package pipes

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

type urls = map[id.Host]string

func pipeTo(url string) meta.Pipe { return meta.Pipe{Sink: meta.PipeSink{URLs: []string{url}}} }

func TestDiscoverHosts(t *testing.T) {
	const b1, b2 = "http://b1:6041", "http://b2:7041"
	both := urls{1: b1, 2: b2}
	for _, c := range []struct {
		name, given string
		known       meta.KnownSink
		named, want urls
	}{
		{name: "a pair", given: "http://10.0.0.1:6041", named: both, want: both},
		{name: "a single host", given: "http://10.0.0.1:6041", named: urls{1: b1}},
		{name: "a proxy", given: "http://proxy:8080", named: both},
		{name: "remote loopback addresses", given: b1, named: urls{1: "http://localhost:6041", 2: "http://127.0.0.1:7041"}},
		{name: "no https", given: "https://b1:6041", named: urls{1: "https://b1:6041", 2: b2}, want: urls{1: "https://b1:6041"}},
		{"one URL is unknown", b1, meta.KnownSink{Cluster: 8, URLs: both}, urls{1: b1, 2: ""}, both},
		{"the configured host was dropped", b1, meta.KnownSink{Cluster: 8, URLs: both}, urls{2: b2}, urls{2: b2}},
		{"another cluster", b1, meta.KnownSink{Cluster: 9, URLs: both}, urls{1: b1, 2: ""}, urls{1: b1}},
	} {
		p := pipeTo(c.given)
		p.Known = c.known
		if got := discoverHosts(p, replication.HandshakeResponse{Cluster: 8, Hosts: c.named}); !maps.Equal(got.URLs, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got.URLs, c.want)
		}
	}
}

// FuzzLearned checks that an https pipe discovers only https hosts, and that discovery is
// idempotent.
func FuzzLearned(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("http://b2:6041")
	f.Add("HTTPS://u:p@b2:6041/x")
	f.Fuzz(func(t *testing.T, named string) {
		p, w := pipeTo("https://b1:6041"), replication.HandshakeResponse{Cluster: 8, Hosts: urls{1: "https://b1:6041", 2: named}}
		p.Known = discoverHosts(p, w)
		if url, ok := p.Known.URLs[2]; ok && !strings.HasPrefix(url, "https://") || !discoverHosts(p, w).Equal(p.Known) {
			t.Errorf("got %v, then %v", p.Known, discoverHosts(p, w))
		}
	})
}

// An unreachable host must not hide the refusal of a reachable one. A request to a discovered host
// names the expected cluster.
func TestHandshakeTriesEveryHost(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		body, _ = replication.Decompress(body)
		body, _ = replication.EncodeResponse(0, &replication.Failure{Cause: replication.Refused, Text: string(body)})
		_, _ = w.Write(body)
	}))
	defer echo.Close()
	c := NewClient(pipeTo("http://127.0.0.1:1").Sink)
	defer c.Close()
	c.known = func() meta.KnownSink { return meta.KnownSink{Cluster: 8, URLs: urls{2: echo.URL}} }
	for range 3 {
		if _, err := c.Handshake(t.Context(), replication.HandshakeRequest{}); err == nil || !strings.Contains(err.Error(), `"To":8`) {
			t.Errorf("got %v, want the refusal of the discovered host", err)
		}
	}
}

// Following a redirect would send the password to an address that no operator has configured.
func TestRedirectIsNotFollowed(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	defer other.Close()
	sink := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
	defer sink.Close()
	c := NewClient(pipeTo(sink.URL).Sink)
	defer c.Close()
	if _, err := c.Handshake(t.Context(), replication.HandshakeRequest{}); err == nil {
		t.Error("got no error")
	}
}
