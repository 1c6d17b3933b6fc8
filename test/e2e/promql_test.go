package e2e

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Each expression takes Prometheus's own code many seconds, without a check for cancellation.
func TestPromQLStopsAtTimeout(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t, "statementMemory 4GiB", "queryTimeout 1s")
	query(t, c, "CREATE DATABASE d VGROUPS 1")
	query(t, c, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (a VARCHAR(16000))")
	query(t, c, "INSERT INTO d.t USING d.s TAGS ('"+strings.Repeat("0", 16_000)+"') VALUES (NOW - 1s, 1)")
	repeat := strings.Repeat
	for _, expression := range []string{
		`s_v{a=~ # backtracks` + "\n" + `"` + repeat(".*0(", 24) + ".*x" + repeat(")", 24) + `"}`,
		`s_v{a=~"(?:` + repeat("0*", 30) + `){1000}x"}`,
		`s_v{a=~"` + repeat(`\\S`, 8000) + `"}`,
		`s_v{a=~"(?i)` + repeat("[B-\U0001e942]", 3000) + `"}`,
		`label_replace(s_v, "b", "", "a", "` + repeat("(0*)", 1500) + `x")`,
		`max_over_time(quantile_over_time(0.5, sin(vector(time()))[6h:1s])[6h:1s])`,
	} {
		began := time.Now()
		_, answer := post(t, h, "/prometheus/d/api/v1/query", "query="+url.QueryEscape(expression))
		t.Logf("%.40q: %.150s after %s", expression, answer, time.Since(began))
		if time.Since(began) > 8*time.Second { // allows for a busy machine
			t.Error("the query ignored its timeout")
		}
	}
}
