package hosttest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestGrafanaPlugin replays requests of TDengine's Grafana plugin with an account that may only read.
// The plugin expands macros in the browser for panels, and in its backend for alerts. Both forms of
// each request must get the recorded response.
func TestGrafanaPlugin(t *testing.T) {
	t.Parallel()
	h, root := testhost.Single(t)
	browser := strings.NewReplacer("$from", "'2026-03-01T00:00:00.000Z'", "$to", "'2026-03-01T00:00:01.400Z'", "$interval", "500a")
	backend := strings.NewReplacer("$from", "'2026-03-01T00:00:00Z'", "$to", "'2026-03-01T00:00:01.400123456Z'", "$interval", "0.5s")
	datadriven.RunTest(t, "testdata/grafana_plugin.txt", func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "setup" {
			for statement := range strings.Lines(d.Input) {
				programs.Query(t, root, statement)
			}
			return ""
		}
		send := func(macros *strings.Replacer) string {
			status, body, err := apitest.Request(h, http.MethodPost, "/rest/sql", "grafana", "a long one", macros.Replace(d.Input))
			if err != nil || status != http.StatusOK || !strings.HasPrefix(body, `{"code":0,`) {
				t.Errorf("%s: status %d, error %v: %s", d.Pos, status, err, body)
			}
			return body
		}
		panel := send(browser)
		if alert := send(backend); alert != panel {
			t.Errorf("%s: the response to the backend differs: %s", d.Pos, alert)
		}
		return panel
	})
}
