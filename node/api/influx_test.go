package api_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Senders make these requests before their first write, and give up unless they get status 200.
func TestInfluxDBHandshakes(t *testing.T) {
	t.Parallel()
	h, _ := testhost.Single(t)
	for _, tc := range []struct{ sender, method, path, encoding, want string }{
		{"Tasmota", http.MethodGet, "/ping?verbose=true", "", `{"version":"1.8.10"}`},
		{"Proxmox", http.MethodGet, "/health", "", `"status":"pass"`},
		{"influx -import", http.MethodPost, "/query?u=root&p=taosdata&q=CREATE+DATABASE+tanks+WITH+NAME+autogen", "", `"statement_id":0`},
		{"Python with gzip=True", http.MethodGet, "/query?u=root&p=taosdata&q=SHOW+DATABASES", "gzip", `[["tanks"]]`},
	} {
		request, err := http.NewRequest(tc.method, "http://"+h.HTTP+tc.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Content-Encoding", tc.encoding)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK || !strings.Contains(string(answer), tc.want) {
			t.Errorf("%s: got %s %s, %v; want %s", tc.sender, response.Status, answer, err, tc.want)
		}
	}
	apitest.CheckPost(t, h, "/query", "q=CREATE+DATABASE+tanks+WITH+NAME+hourly", 400, "a database of its own")
}
