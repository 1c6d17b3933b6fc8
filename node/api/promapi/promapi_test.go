package promapi_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestPromQLRequests replays the requests of Grafana's Prometheus data source, and checks how tables
// appear as metrics.
func TestPromQLRequests(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t, "statementMemory 64MiB")
	datadriven.RunTest(t, "testdata/requests", func(t *testing.T, d *datadriven.TestData) string {
		lines := strings.Split(d.Input, "\n")
		if d.Cmd == "sql" {
			for _, statement := range lines {
				programs.Query(t, root, statement)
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
		status, answer, err := apitest.Request(h, d.Cmd, path, user, "taosdata", body)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(status, " ", answer)
	})
}

func promQuery(h *programs.Process, expression string) string {
	_, answer, err := apitest.Request(h, http.MethodPost, "/prometheus/d/api/v1/query", "root", "taosdata", "query="+url.QueryEscape(expression))
	if err != nil {
		return err.Error()
	}
	return answer
}

// TestPromQLSharesMemory runs queries that each take half of the budget, and so the large-query slot,
// before their SELECT statements ask for more. All must succeed, one after the other.
func TestPromQLSharesMemory(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t, "statementMemory 64MiB", "maxRetryWaitTime 300000")
	programs.Query(t, root, "CREATE DATABASE d VGROUPS 2")
	programs.Query(t, root, "CREATE STABLE d.s (ts TIMESTAMP, v INT) TAGS (n INT)")
	rows := apitest.FormatList(50, fmt.Sprintf("(%d+#a,1)", time.Now().Add(-time.Hour).UnixMilli()))
	for half := range 2 {
		statement := []byte("INSERT INTO")
		for i := range 600 {
			statement = fmt.Appendf(statement, " d.t%d_%d USING d.s TAGS (1) VALUES %s", half, i, rows)
		}
		programs.Query(t, root, string(statement))
	}
	var queries sync.WaitGroup
	for range 8 {
		queries.Go(func() {
			if answer := promQuery(h, `sum(sum_over_time(s_v{n!~"\\pL{128}"}[1d]))`); !strings.Contains(answer, `"60000"`) {
				t.Errorf("got %s", answer)
			}
		})
	}
	queries.Wait()
}

func TestKillPromQL(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t, "statementMemory 2GiB")
	programs.Query(t, root, "CREATE DATABASE d VGROUPS 1")
	answer := make(chan string, 1)
	go func() { // 5 billion points, in 50 calls
		answer <- promQuery(h, strings.Repeat(`max_over_time(stddev_over_time(vector(time())[4h:1s])[2h:1s]) + `, 50)+"1")
	}()
	var ids []string
	programs.Await(t, "the query is listed", func() bool {
		ids = programs.Column(t, programs.Query(t, root, "SHOW QUERIES"), "kill_id")
		return len(ids) > 0
	})
	programs.Query(t, root, "KILL QUERY '"+ids[0]+"'")
	if got := <-answer; !strings.Contains(got, "KILL QUERY") {
		t.Errorf("got %s", got)
	}
}

func TestPromQLRefusesSlowPatterns(t *testing.T) {
	t.Parallel()
	h, c := testhost.Single(t, "statementMemory 1GiB")
	programs.Query(t, c, "CREATE DATABASE d")
	long := fmt.Sprintf(`label_join(label_replace(vector(1),"a","%s","",""),"b",""%s)`, strings.Repeat("a", 10_000), strings.Repeat(`,"a"`, 90))
	for _, expression := range []string{
		fmt.Sprintf(`label_replace(%s,"c","x","b","%sb")`, long, strings.Repeat("a*", 10_000)),
		fmt.Sprintf(`x{a=~"(?:%sb){1000}"}`, strings.Repeat("a*", 100)),
	} {
		apitest.CheckPost(t, h, "/prometheus/d/api/v1/query", "query="+expression, 422, "simpler pattern")
	}
}
