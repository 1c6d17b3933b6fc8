package rest

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// No refusal has status 200, and none but that of the runner lets the statement run.
func TestCSVRefusals(t *testing.T) {
	for _, c := range []struct {
		query, header, method string
		err                   error
		status                int
		want                  string
	}{
		{query: "", status: 400, want: "parameter q"},
		{query: "q=DROP+DATABASE+d", status: 400, want: "other than SELECT"},
		{query: "q=INSERT+INTO+t+SELECT+*+FROM+u", status: 400, want: "other than SELECT"},
		{query: "q=SELECT+1;DROP+DATABASE+d", status: 400},
		{query: "q=SELECT%20a+b%20FROM%20t", status: 400, want: "%2B"},
		{query: "q=SELECT+a+FROM+t+WHERE+a&4", status: 400, want: "%26"},
		{query: "q=SELECT+a%", status: 400, want: "%25"},
		{query: "q=SELECT+1&q=SELECT+2", status: 400, want: "repeated"},
		{query: "q=SELECT+1&delimiter=x", status: 400, want: "'tab'"},
		{query: "q=SELECT+1&decimal_comma=yes", status: 400, want: "true or false"},
		{query: "q=SELECT+1&conn_tz=Mars", status: 400, want: "time zone"},
		{query: "q=SELECT+1", method: "POST", status: 405},
		{query: "q=SELECT+1", header: "Sec-Fetch-Site: cross-site", status: 403},
		{query: "q=SELECT+1", header: "Sec-Fetch-Site: same-site", status: 403},
		{query: "q=SELECT+1", header: "Origin: http://other.example.org", status: 403},
		{query: "q=SELECT+1", header: "Authorization: ", status: 401},
		{query: "q=SELECT+1", header: "Authorization: " + basicAuth("root:wrong"), status: 401},
		{query: "q=SELECT+1", header: "Sec-Fetch-Site: none", err: meta.Errorf(errcode.Denied, "no grant"), status: 403, want: "no grant"},
		{query: "q=SELECT+1", err: meta.Errorf(errcode.NoTable, "no table"), status: 404},
		{query: "q=SELECT+1", err: meta.Errorf(errcode.CutOff, "no master"), status: 503},
		{query: "q=SELECT+1", err: &sql.Error{Code: errcode.NoMemory, Text: "no memory"}, status: 503},
		{query: "q=SELECT+1", err: &sql.Error{Code: errcode.QueryTimeout, Text: "too long"}, status: 503},
	} {
		runner, server := newTestServer(t, Config{})
		runner.err = c.err
		r := httptest.NewRequest(cmp.Or(c.method, http.MethodGet), "/rest/csv/d?"+c.query, nil)
		r.Header.Set("Authorization", rootAuth)
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}

		w := httptest.NewRecorder()
		server.ServeHTTP(w, r)
		asksForLogin := w.Header().Get("WWW-Authenticate") != ""
		hasRun := runner.statement != ""
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) || hasRun != (c.err != nil) || asksForLogin != (c.status == 401) {
			t.Errorf("%+v: got %d %q, and ran %q", c, w.Code, w.Body, runner.statement)
		}
	}
}

// Valid parameters keep their meaning when a program encodes them again.
func FuzzCSVParams(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("q=SELECT%201&delimiter=;&decimal_comma&raw_text=0&conn_tz=Europe/Berlin")
	f.Fuzz(func(t *testing.T, raw string) {
		p, err := parseCSVParams(raw)
		if err != nil {
			return
		}
		again, err := parseCSVParams(url.Values{
			"q": {p.statement}, "delimiter": {string(p.format.Delimiter)},
			"decimal_comma": {fmt.Sprint(p.format.DecimalComma)}, "raw_text": {fmt.Sprint(p.format.RawText)},
		}.Encode())
		if err != nil || again.statement != p.statement || again.format != p.format {
			t.Errorf("%q: got %+v, and then %+v and %v", raw, p, again, err)
		}
	})
}
