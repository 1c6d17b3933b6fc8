package status

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

// Check returns the monitoring plugin exit code of the most severe condition.
func TestCheck(t *testing.T) {
	alarms := func(levels ...string) (list []client.Alarm) {
		for _, l := range levels {
			list = append(list, client.Alarm{Code: "X", Level: l, Object: "dnode 2", Description: "w", Action: "n"})
		}
		return list
	}
	for _, c := range []struct {
		name   string
		code   int
		answer any
		want   Verdict
		words  string
	}{
		{"healthy", 200, client.Status{Service: "full", Mode: "sync"}, OK, "OK: service full, data sync, alarms: 0"},
		{"a notice", 200, client.Status{Service: "full", Alarms: alarms("notice")}, OK, "X dnode 2 (notice): w; action: n"},
		{"equal alarms", 200, client.Status{Service: "full", Alarms: alarms("notice", "notice")}, OK, "alarms: 2\nX dnode 2, dnode 2 (notice)"},
		{"a warning", 200, client.Status{Service: "degraded", Alarms: alarms("warning", "notice")}, Warning, "WARNING"},
		{"the worst first", 200, client.Status{Service: "full", Alarms: alarms("critical", "warning")}, Critical, "CRITICAL"},
		{"no master, and no alarm yet", 200, client.Status{Service: "none"}, Critical, "CRITICAL"},
		{"a host that serves nothing", 503, map[string]any{"code": 32, "desc": "this host is starting"}, Critical, "this host is starting"},
		{"a wrong password", 401, "Authentication failure", Unknown, "UNKNOWN"},
		{"an account without SYSINFO", 403, "Permission denied", Unknown, "UNKNOWN"},
	} {
		t.Run(c.name, func(t *testing.T) {
			host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.code)
				json.NewEncoder(w).Encode(c.answer)
			}))
			defer host.Close()
			check(t, strings.TrimPrefix(host.URL, "http://"), c.want, c.words)
		})
	}
	check(t, closed, Unknown, "UNKNOWN")
}

func check(t *testing.T, host string, want Verdict, words string) {
	t.Helper()
	config := client.DefaultConfig()
	config.EndPoints = []string{host}
	var out strings.Builder
	if got := Check(t.Context(), config, &out); got != want || !strings.Contains(out.String(), words) {
		t.Errorf("got %v, want %v and %q in\n%s", got, want, words, &out)
	}
}
