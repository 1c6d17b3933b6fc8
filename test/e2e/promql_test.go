package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// TestPromQLRequests replays the requests of Grafana's Prometheus data source, and checks how tables
// appear as metrics.
func TestPromQLRequests(t *testing.T) {
	t.Parallel()
	h, root := startSingle(t, "statementMemory 64MiB")
	datadriven.RunTest(t, "testdata/promql", func(t *testing.T, d *datadriven.TestData) string {
		lines := strings.Split(d.Input, "\n")
		if d.Cmd == "sql" {
			for _, statement := range lines {
				query(t, root, statement)
			}
			return ""
		}
		user, db, form := "root", "d", url.Values{}
		d.MaybeScanArgs(t, "user", &user)
		d.MaybeScanArgs(t, "db", &db)
		for _, line := range lines {
			name, value, _ := strings.Cut(line, "=")
			form.Add(name, value)
		}
		path, body := "/prometheus/"+db+"/api/v1/"+d.CmdArgs[0].Key, form.Encode()
		if d.Cmd == http.MethodGet {
			path, body = path+"?"+body, ""
		}
		status, answer, err := httpRequest(h, d.Cmd, path, user, "taosdata", body)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(status, " ", answer)
	})
}

func promQuery(h *process, expression string) string {
	_, answer, err := httpRequest(h, http.MethodPost, "/prometheus/d/api/v1/query", "root", "taosdata", "query="+url.QueryEscape(expression))
	if err != nil {
		return err.Error()
	}
	return answer
}

// TestPromQLSharesMemory runs queries that each take half of the budget, and so the large-query slot,
// before their SELECT statements ask for more. All must succeed, one after the other.
func TestPromQLSharesMemory(t *testing.T) {
	t.Parallel()
	h, root := startSingle(t, "statementMemory 64MiB", "maxRetryWaitTime 300000")
	query(t, root, "CREATE DATABASE d VGROUPS 2")
	query(t, root, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (n INT)")
	rows := formatList(50, fmt.Sprintf("(%d+#a,1)", time.Now().Add(-time.Hour).UnixMilli()))
	for half := range 2 {
		statement := []byte("INSERT INTO")
		for i := range 600 {
			statement = fmt.Appendf(statement, " d.t%d_%d USING d.s TAGS (1) VALUES %s", half, i, rows)
		}
		query(t, root, string(statement))
	}
	runConcurrently(t, 8, func(int) error {
		if answer := promQuery(h, `sum(sum_over_time(s_v{n!~"\\pL{128}"}[1d]))`); !strings.Contains(answer, `"60000"`) {
			return fmt.Errorf("got %s", answer)
		}
		return nil
	})
}

func TestKillPromQL(t *testing.T) {
	t.Parallel()
	h, root := startSingle(t, "statementMemory 2GiB")
	query(t, root, "CREATE DATABASE d VGROUPS 1")
	answer := make(chan string, 1)
	go func() { // 5 billion points, in 50 calls
		answer <- promQuery(h, strings.Repeat(`max_over_time(stddev_over_time(vector(time())[4h:1s])[2h:1s]) + `, 50)+"1")
	}()
	var ids []string
	programs.Await(t, "the query is listed", func() bool {
		ids = programs.Column(t, query(t, root, "SHOW QUERIES"), "kill_id")
		return len(ids) > 0
	})
	query(t, root, "KILL QUERY '"+ids[0]+"'")
	if got := <-answer; !strings.Contains(got, "KILL QUERY") {
		t.Errorf("got %s", got)
	}
}

// Each expression takes Prometheus's own code many seconds, without a check for cancellation.
func TestPromQLStopsAtTimeout(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t, "statementMemory 4GiB", "queryTimeout 1s")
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
		answer := promQuery(h, expression)
		t.Logf("%.40q: %.150s after %s", expression, answer, time.Since(began))
		if time.Since(began) > 8*time.Second { // allows for a busy machine
			t.Error("the query ignored its timeout")
		}
	}
}

func TestPromQLRefusesSlowPatterns(t *testing.T) {
	t.Parallel()
	h, c := startSingle(t, "statementMemory 1GiB")
	query(t, c, "CREATE DATABASE d")
	long := fmt.Sprintf(`label_join(label_replace(vector(1),"a","%s","",""),"b",""%s)`, strings.Repeat("a", 10_000), strings.Repeat(`,"a"`, 90))
	for _, expression := range []string{
		fmt.Sprintf(`label_replace(%s,"c","x","b","%sb")`, long, strings.Repeat("a*", 10_000)),
		fmt.Sprintf(`x{a=~"(?:%sb){1000}"}`, strings.Repeat("a*", 100)),
	} {
		checkPost(t, h, "/prometheus/d/api/v1/query", "query="+expression, 422, "simpler pattern")
	}
}
