package backups

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// proxiedTool returns a Tool for a host, and the number of its SQL statements. With failing, a request
// for a list of super tables fails.
func proxiedTool(t *testing.T, address string, failing bool) (*Tool, *atomic.Int64) {
	var statements atomic.Int64
	proxy := bubble.NewServer(t, &httputil.ReverseProxy{Transport: http.DefaultClient.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: address})
		if strings.HasPrefix(r.In.URL.Path, "/rest/sql") {
			statements.Add(1)
		}
		if failing {
			r.Out.URL.RawQuery = strings.TrimSuffix(r.Out.URL.RawQuery, "&stables")
		}
	}})
	config := client.DefaultConfig()
	config.EndPoints = []string{proxy.Listener.Addr().String()}
	config.Dial = network.ClientDial()
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return New(c, tempFile(t)), &statements
}

func TestSuperTablesAreCreatedTogether(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		host := testhost.Start(t)
		h := realHost{t, host.Client}
		const stables = 24
		h.exec("CREATE DATABASE d VGROUPS 2")
		for i := range stables {
			var columns strings.Builder
			for c := range backup.MaxStablesBytes / stables / 50 { // they need two requests
				fmt.Fprintf(&columns, ", c%060d INT", c)
			}
			h.exec(fmt.Sprintf("CREATE STABLE d.s%d (ts TIMESTAMP, v INT%s) TAGS (site VARCHAR(%d))", i, &columns, i+1))
			if i%2 == 0 {
				h.exec(fmt.Sprintf("INSERT INTO d.p%d USING d.s%[1]d TAGS ('a') (ts, v) VALUES (NOW, %[1]d)", i))
			}
		}
		dir := h.save("")
		contents := func(database string) string {
			const where = " WHERE db_name = '%s' ORDER BY 1, 2"
			columns := programs.Query(t, h.client, fmt.Sprintf("SELECT table_name, col_name, col_type FROM information_schema.ins_columns"+where, database))
			tags := programs.Query(t, h.client, fmt.Sprintf("SELECT table_name, tag_type FROM information_schema.ins_tags"+where, database))
			return fmt.Sprint(columns.Data, tags.Data, programs.Query(t, h.client, "SELECT ts, v FROM "+database+".s8").Data)
		}

		tool, statements := proxiedTool(t, host.Hosts[0].HTTP, false)
		if err := tool.Restore(t.Context(), dir, Selection{As: "fresh"}); err != nil || statements.Load() >= stables/2 {
			t.Errorf("got %v after %d statements", err, statements.Load())
		}
		if contents("fresh") != contents("d") {
			t.Error("the restored database differs")
		}

		// Other kinds of tables have taken two names, and one super table exists with fewer columns.
		var results []string
		for _, failing := range []bool{false, true} {
			name := fmt.Sprint("into_", failing)
			h.exec("CREATE DATABASE "+name+" VGROUPS 3", "CREATE TABLE "+name+".s3 (ts TIMESTAMP, v INT)",
				"CREATE STABLE "+name+".s8 (ts TIMESTAMP, v INT) TAGS (site VARCHAR(1))", "CREATE TABLE "+name+".s20 USING "+name+".s8 TAGS ('b')")
			tool, _ := proxiedTool(t, host.Hosts[0].HTTP, failing)
			err := tool.Restore(t.Context(), dir, Selection{As: name, Merge: true})
			h.wantError(err, name+".s3: ")
			h.wantError(err, name+".s20: ")
			results = append(results, strings.ReplaceAll(fmt.Sprint(err), name, "")+contents(name))
		}
		if results[0] != results[1] {
			t.Errorf("together: %.500s\none at a time: %.500s", results[0], results[1])
		}

		for _, body := range []string{
			"DROP STABLE d.s1", "CREATE TABLE d.t (ts TIMESTAMP, v INT)", "CREATE STABLE fresh.t (ts TIMESTAMP, v INT) TAGS (t INT)",
			"CREATE STABLE d.t (ts TIMESTAMP, v INT) TAGS (t INT)" + strings.Repeat(" ", backup.MaxStablesBytes),
		} {
			_, err := h.client.PostOnce(t.Context(), "/api/v1/restore/d?stables", []byte(body))
			h.wantError(err, "not supported")
		}
	})
}
