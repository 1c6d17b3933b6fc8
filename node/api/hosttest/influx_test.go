package hosttest

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Senders make these requests before their first write, and give up unless they get status 200.
func TestInfluxDBHandshakes(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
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
	})
}

func TestInfluxDBRequests(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		host := testhost.Start(t)
		host.Exec("CREATE DATABASE d VGROUPS 1 KEEP 36500", "ALTER DATABASE d DEFAULT_POLICY 'year'", "CREATE USER app PASS 'something'")
		const all, columns = "/query?db=d&q=SELECT+v+FROM+m", `"columns":["time","v"],"values":`
		for _, c := range []struct {
			request, body string
			status        int
			want          string
		}{
			{"GET /ping?verbose=0", "", 204, ""},
			{"GET /influxdb/v1/ping?verbose=false", "", 204, ""},
			{"GET /write?db=d", "", 405, `"code":"method not allowed"`},
			{"GET /query?q=CREATE+DATABASE+e", "", 405, "POST"},
			{"POST /query?q=CREATE+DATABASE+information_schema", "", 400, "information_schema"},
			{"POST /write", "m v=1", 400, "must name a database"},
			{"POST /write?db=d&rp=autogen", "m s=\"a\nb\"\nm v=1", 400, "dropped=2"},
			{"POST /write?db=d&rp=year&precision=s", "m,k=a v=1 60\nm,k=a v=2 120\nm,k=b v=3 180", 204, ""},
			{"POST /api/v2/write?bucket=d/year&precision=h", "now v=1", 204, ""},
			{"GET /query?db=d&q=SELECT+count(v)+FROM+now+WHERE+time>now()-2h", "", 200, ",1]]"},
			{"GET " + all + "&epoch=m", "", 200, `{"results":[{"statement_id":0,"series":[{"name":"m",` + columns + "[[1,1],[2,2],[3,3]]}]}]}\n"},
			{"GET " + all + "&epoch=rfc3339&chunked=true&chunk_size=0", "", 200, `["1970-01-01T00:03:00Z",3]]}]}]}`},
			{"GET " + all + "&epoch=m&chunked=true&chunk_size=2", "", 200, `[[1,1],[2,2]],"partial":true}],"partial":true}]}` + "\n"},
			{"GET " + all + "+GROUP+BY+k&epoch=m&chunked=true&chunk_size=2", "", 200, `[[1,1],[2,2]]}],"partial":true}]}` + "\n" +
				`{"results":[{"statement_id":0,"series":[{"name":"m","tags":{"k":"b"},` + columns + "[[3,3]]}]}]}\n"},
			{"POST /query?db=d&chunked=true", "q=SELECT v FROM none;SELECT s() FROM m", 200, `{"results":[{"statement_id":0}]}` + "\n" + `{"results":[{"statement_id":1,"error":`},
			{"GET /query?q=SHOW+RETENTION+POLICIES+ON+d", "", 200, `"series":[{"columns":["name",`},
			{"GET " + all + "&epoch=d", "", 400, "epoch must be"},
			{"GET " + all + strings.Repeat("&", 254), "", 200, columns},
			{"GET " + all + strings.Repeat("&", 255), "", 400, "at most 256 parameters"},
			{"GET " + all + "&u=app&p=something", "", 403, `"code":"forbidden"`},
			{"GET /query?q=SELECT", "", 400, "error parsing query"},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			if status, got := host.Request(method, path, c.body); status != c.status || !strings.Contains(got, c.want) {
				t.Errorf("%.90s: got %d %s, want %d with %s", c.request, status, got, c.status, c.want)
			}
		}
	})
}
