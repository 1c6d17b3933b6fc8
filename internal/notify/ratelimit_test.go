package notify

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// limitedBench returns a bench whose webhook refuses with status 429 and Retry-After.
func limitedBench(t *testing.T, seconds string) *bench {
	b := &bench{t: t}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", seconds)
		b.webhook(http.StatusTooManyRequests)(w, r)
	}))
	t.Cleanup(server.Close)
	b.start(server.URL)
	return b
}

// admit lets the receiver accept n more messages.
func (b *bench) admit(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.words, b.quota = nil, n
}

// ageHold lets d pass for the rate limit.
func (b *bench) ageHold(d time.Duration) { b.hold = hold{b.hold.since.Add(-d), b.hold.until.Add(-d)} }

func (b *bench) countRequests() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.requests
}

func TestRateLimitOnlyDelaysAlerts(t *testing.T) {
	b := limitedBench(t, "60")
	for i := range 6 {
		b.queue("raised", fmt.Sprint("high", i), "line=2")
	}
	b.admit(2)
	b.step()
	b.expect("", "raised: high0 line=2", "raised: high1 line=2")

	// The limit applies to all alarms, and the cluster's alert then goes first.
	b.admit(2)
	b.raise(alarm.DiskFull, "dnode 1")
	b.ageHold(30 * time.Second)
	b.step()
	expect.Equal(t, b.countRequests(), 3)
	b.ageHold(30 * time.Second)
	b.step()
	b.expect("", "raised: DISK_FULL dnode 1 (critical)", "raised: high2 line=2")

	// A backlog may take longer than toleratedRateLimit, as long as it shrinks.
	for i := 3; i < 6; i++ {
		b.admit(1)
		b.ageHold(time.Minute)
		b.step()
		b.expect("", fmt.Sprintf("raised: high%d line=2", i))
	}
}

func TestLastingRateLimitIsFailure(t *testing.T) {
	for seconds, tolerated := range map[string]int{"50": 2, "121": 0} {
		b := limitedBench(t, seconds)
		b.words = []string{""}
		b.queue("raised", "high", "line=2")
		for range tolerated {
			b.step()
			b.expect("")
			b.ageHold(50 * time.Second)
		}
		b.step()
		b.expect("dnode 1")

		// The retries of a failure wait as told too.
		b.repair()
		b.retryAt(time.Now())
		b.step()
		b.expect("dnode 1")
		b.ageHold(maxRateWait)
		b.step()
		b.expect("", "raised: high line=2")
	}
}

// Once a limit counts as a failure, an alert that always meets it holds up only its own alarm.
func TestAlertThatIsAlwaysLimitedLetsOthersPass(t *testing.T) {
	b := limitedBench(t, "60")
	b.words = []string{"raised: too_warm"}
	b.queue("raised", "too_warm", "room=1")
	b.queue("cleared", "too_warm", "room=1")
	b.queue("raised", "tank_full", "tank=1")
	for range 6 {
		b.ageHold(time.Minute)
		b.stepLater()
	}
	b.expect("dnode 1", "raised: tank_full tank=1")

	b.repair()
	b.ageHold(time.Minute)
	b.stepLater()
	b.expect("", "raised: too_warm room=1", "cleared: too_warm room=1")
}

func TestTestMessageWaitsForRateLimit(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer server.Close()
	b := &bench{t: t}
	b.start(server.URL)
	results, err := b.n.Test(t.Context(), nil)
	vtest.Must(t, err)
	expect.Equal(t, results[0].Error, "")
	b.expect("")
}

func TestRetryAfter(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"30": 30 * time.Second, "1.5": 1500 * time.Millisecond, "0": time.Second, "1e30": maxRateWait, "1961": maxRateWait,
		"": defaultRateWait, "soon": defaultRateWait, "-1": defaultRateWait, "NaN": defaultRateWait,
		"Fri, 31 Dec 1999 23:59:59 GMT": defaultRateWait, "Fri, 31 Dec 2199 23:59:59 GMT": maxRateWait,
	} {
		if got := retryAfter("/api/webhooks/1/token/slack", http.Header{"Retry-After": {text}}); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
	for text, want := range map[string]time.Duration{"2": 2 * time.Second, "43500": 43500 * time.Millisecond} {
		h := http.Header{"Retry-After": {text}, "X-Ratelimit-Reset-After": {"2"}}
		if got := retryAfter("/api/webhooks/1/token/slack", h); got != want {
			t.Errorf("%q from Discord: got %v, want %v", text, got, want)
		}
	}
}

func FuzzRetryAfter(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range []string{"1.5", "Inf", "Fri, 31 Dec 2199 23:59:59 GMT"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if wait := retryAfter("/", http.Header{"Retry-After": {text}}); wait < time.Second || wait > maxRateWait {
			t.Errorf("%q: got %v", text, wait)
		}
	})
}

func TestLongAlertFitsNtfy(t *testing.T) {
	got := make(chan message, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m message
		json.NewDecoder(r.Body).Decode(&m)
		got <- m
	}))
	defer server.Close()
	alert := &ValueAlert{Alarm: "memory", State: "raised", Object: strings.Repeat("é", 1000), Trend: "http://a/" + strings.Repeat("t", 900)}
	for i := range 20 {
		alert.Lines = append(alert.Lines, fmt.Sprintf("gateway-%d,%s: 99", i, strings.Repeat("é", 120)))
	}
	sent := valueMessage(alert, Duty{})

	vtest.Must(t, Target{URL: server.URL + "/topic?tpl=1&t={{.subject}}&m={{.description}}"}.postWebhook(t.Context(), sent))
	m := <-got
	hasEnds := strings.HasPrefix(m.Description, alert.Lines[0]+"\n") && strings.HasSuffix(m.Description, alert.Lines[19])
	if len(m.Subject) > 1024 || len(m.Subject+m.Description+m.Trend) > 4096 || !hasEnds {
		t.Errorf("ntfy got a title of %d bytes, and a message of %d:\n%s", len(m.Subject), len(m.Description), m.Description)
	}

	vtest.Must(t, Target{URL: server.URL}.postWebhook(t.Context(), sent))
	expect.Equal(t, (<-got).Description, sent.Description)
}
