package hosttest

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestEndpoints sends requests to the paths of the command line and the console, with and without the right.
func TestEndpoints(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		host := testhost.Start(t)
		host.Exec("CREATE DATABASE d VGROUPS 1 KEEP 36500", "CREATE TABLE d.t (ts TIMESTAMP, v INT)", "INSERT INTO d.t VALUES (1, 1) (2, 2) (3, 3)",
			"CREATE USER app PASS 'taosdata' SYSINFO 0")
		for _, c := range []struct {
			request, body string // the user, the method and the path
			status        int
			want          string
		}{
			{"root GET status", "", 200, `"service":`},
			{"app GET status", "", 403, "Permission denied"},
			{"nobody GET status", "", 401, ""},
			{"app GET site_links", "", 403, "Permission denied"},
			{"root GET vnodes", "", 200, `"rows":3`},
			{"root GET history?span=0s", "", 400, "invalid span"},
			{"root GET safe?host=1", "", 200, `"safe":false`},
			{"root GET safe?host=none", "", 400, "none"},
			{"root GET settings/dropGrace", "", 403, "run this command on a data host"},
			{"root POST alerts/test", "[]", 403, "run this command on a data host"},
			{"root GET summary?database=d", "", 200, `"rows":3`},
			{"root GET summary?database=d&oldest=2", "", 200, `"rows":2`},
			{"root GET summary?database=d&oldest=2&before=3", "", 200, `"rows":1`},
			{"root GET summary?database=d&oldest=x&before=3", "", 200, "must be numeric"},
			{"root GET summary?database=d&from=x", "", 200, "must be numeric"},
			{"app GET summary?database=d", "", 403, "Permission denied"},
			{"root GET backup", "", 200, `"app"`},
			{"app GET backup?database=d", "", 403, "Permission denied"},
			{"root POST backup/done", "d", 200, `{"code":0}`},
			{"root POST backup/x", "", 200, "invalid number"},
			{"app POST backup/2", "", 403, "Permission denied"},
			{"root POST restore-site", `{"database":"d"}`, 200, "restore a site"},
		} {
			words := strings.Fields(c.request)
			status, got, err := apitest.Request(host.Hosts[0], words[1], "/api/v1/"+words[2], words[0], "taosdata", c.body)
			if status != c.status || !strings.Contains(got, c.want) {
				t.Errorf("%s: got %d %.300s, %v; want %d with %s", c.request, status, got, err, c.status, c.want)
			}
		}
		for _, path := range []string{"backup?database=d", "summary?database=d"} {
			if _, got := host.Request("GET", "/api/v1/"+path, ""); strings.Contains(got, `"app"`) || strings.Contains(got, `"next"`) {
				t.Errorf("%s: got %s, want neither accounts nor a further page", path, got)
			}
		}
	})
}

func TestJSONValues(t *testing.T) {
	for _, f := range []float64{0, 0.5, 1, -9_999_999, 1e7, 1e-6, 9e-7, 1e-10, 9e20, 1e21, 1e100} {
		want, err := json.Marshal(f)
		if got := api.AppendJSONFloat(nil, f, 64); err != nil || string(got) != string(want) {
			t.Errorf("%v: got %s, want %s, %v", f, got, want, err)
		}
	}
	for text, want := range map[string]string{"a\"\\ \x1f\n\x7fé": "a\"\\ \x1f\n\x7fé", "a\xffb\x80\ufffd": "a\ufffdb\ufffd\ufffd"} {
		var got string
		encoded := api.AppendJSONString(nil, text)
		if err := json.Unmarshal(encoded, &got); err != nil || got != want || !utf8.Valid(encoded) {
			t.Errorf("%q: got %s, %v", text, encoded, err)
		}
	}
}

func TestStrictStatus(t *testing.T) {
	for code, want := range map[uint16]int{
		errcode.Syntax: 400, errcode.OutOfService: 403, errcode.CutOff: 502,
		errcode.UserExists - 1: 500, errcode.UserExists: 401, errcode.AuthFailure: 401, errcode.AuthFailure + 1: 500,
	} {
		if got := api.Describe(&outcome.CodedError{Code: code}); got.StrictStatus != want || got.Status != http.StatusOK {
			t.Errorf("code %#x: got %+v, want the strict status %d", code, got, want)
		}
	}
}
