package e2e

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestPipeWithInterval uses the longest interval, so any step that waits for it fails. The sink's
// name does not resolve, so the pipe and tnode pipe reach it only through the proxy.
func TestPipeWithInterval(t *testing.T) {
	t.Parallel()
	hub, atHub := startSingle(t)
	var deliveries atomic.Int64
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Host = hub.HTTP
		if strings.HasSuffix(r.In.URL.Path, "/deliver") {
			deliveries.Add(1)
		}
	}, Transport: &http.Transport{DisableKeepAlives: true}})
	t.Cleanup(proxy.Close)
	env := []string{"HTTP_PROXY=" + proxy.URL, "NO_PROXY=", "no_proxy="}
	site := newHost(t, "", "")
	site.Env = env
	site.Start()
	atSite := dial(t, site)
	awaitServing(t, site)
	query(t, atHub, "CREATE USER piper PASS 'known to the pipe'")
	query(t, atHub, "CREATE DATABASE plant VGROUPS 1")
	query(t, atHub, "GRANT REPLICATE ON plant.* TO piper")
	query(t, atSite, "CREATE DATABASE plant VGROUPS 1")
	query(t, atSite, "CREATE TABLE plant.t (ts TIMESTAMP, v VARCHAR(16000))")
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("known to the pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	pipe := func(command string, args ...string) string {
		t.Helper()
		args = append([]string{"pipe", command, "-f", site.HTTP, "--sink-user", "piper", "--sink-password-file", password}, args...)
		cmd := exec.CommandContext(t.Context(), programs.Path("tnode"), args...)
		cmd.Env = append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("tnode %s: %v: %s", args, err, out)
		}
		return string(out)
	}
	pipe("start", "-t", "http://hub.invalid:6041", "--interval", "30m", "--merge", "plant")
	awaitCell(t, atSite, "SHOW PIPES", "interval_seconds", "1800")

	rows := 0
	insert := func(value string) {
		rows++
		query(t, atSite, fmt.Sprintf("INSERT INTO plant.t VALUES (NOW - %ds, '%s')", 1000*rows, value))
	}
	atLeast := func(n int) func() bool {
		return func() bool {
			result, err := atHub.Query(t.Context(), "SELECT ts FROM plant.t")
			return err == nil && len(result.Data) >= n
		}
	}
	before := deliveries.Load()
	for range 50 {
		insert("small")
	}
	pipe("stop")
	if !atLeast(rows)() {
		t.Error("tnode pipe stop has left rows waiting")
	}
	if n := deliveries.Load() - before; n > 3 { // a first batch, and a heartbeat and a batch for the stop
		t.Errorf("50 inserts took %d deliveries", n)
	}

	pipe("restart")
	insert("starts an interval")
	await(t, "the first row arrives at once", atLeast(rows))
	waiting := rows + 1
	noise := make([]byte, 16000)
	for range 120 {
		for i := range noise {
			noise[i] = byte('a' + rand.N(26))
		}
		insert(string(noise))
	}
	await(t, "a full batch leaves at once", atLeast(waiting))
	pipe("restart")
	await(t, "tnode pipe restart sends the rest", atLeast(rows))

	const sites = "SELECT * FROM information_schema.ins_replication_sites WHERE db_name = 'plant' AND interval_seconds = 1800"
	awaitCell(t, atHub, sites+" AND bytes > 1000000 AND lag_seconds < 1800", "state", "connected")
	await(t, "the metrics list the site", func() bool {
		return strings.Contains(statusAndMetrics(t, hub), `tnode_source_lag_seconds{group="2"}`)
	})

	// The hub restarts two hours later, without the site.
	site.Stop()
	hub.Stop()
	hub.SetClock(2 * time.Hour)
	hub.Start()
	awaitAlarm := func(active bool) {
		t.Helper()
		await(t, fmt.Sprint("NO_DATA is ", active), func() bool {
			alarms, err := atHub.Query(t.Context(), "SHOW ALARMS")
			return err == nil && strings.Contains(fmt.Sprint(alarms), "NO_DATA") == active
		})
	}
	awaitAlarm(true)
	awaitCell(t, atHub, sites, "state", "silent")
	query(t, atHub, "ALTER DATABASE plant MAX_SILENCE 7d")
	awaitCell(t, atHub, sites, "state", "late")
	query(t, atHub, "ALTER DATABASE plant MAX_SILENCE DEFAULT")
	query(t, atHub, "ALTER DATABASE plant REPLICATE 0")
	awaitAlarm(false)
}

// statusAndMetrics returns the output of tnode status --json and of /metrics for a host.
func statusAndMetrics(t *testing.T, p *process) string {
	t.Helper()
	response, err := http.Get("http://" + p.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	metrics, _ := io.ReadAll(response.Body)
	_, status := runTnode(t, "status", "--json", "-h", p.HTTP)
	return status + string(metrics)
}
