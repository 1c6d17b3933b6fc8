package hosttest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// The handlers of line protocol refuse a batch without Retry-After. Package api tests the refusals before any handler.
func TestRefusedLinesGetNoRetryAfter(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d VGROUPS 1", "ALTER DATABASE d READONLY 1", "CREATE USER app PASS 'something'", "GRANT ALL ON d.* TO app")

		for _, path := range []string{"/write?db=d", "/api/v2/write?bucket=d", "/influxdb/v1/write?db=d", "/influxdb/v1/api/v2/write?bucket=d", "/api/v3/write_lp?db=d"} {
			response, err := http.Post("http://app:something@"+c.Hosts[0].HTTP+path, "text/plain", strings.NewReader("m v=1"))
			vtest.Must(t, err)
			response.Body.Close()
			if response.StatusCode != http.StatusServiceUnavailable || response.Header.Get("Retry-After") != "" {
				t.Errorf("%s: got %s with %v, want 503 without Retry-After", path, response.Status, response.Header)
			}
		}
	})
}
