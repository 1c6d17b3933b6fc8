package influx

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func telegrafRequest(path, agent, prefer string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, path, nil)
	r.Header.Set("User-Agent", agent)
	r.Header.Set("Prefer", prefer)
	return r
}

func TestCeilingOf(t *testing.T) {
	const telegraf = "Telegraf/1.37.2 Go/1.25"
	for _, c := range []struct {
		path, agent, prefer string
		want                int64
	}{
		{"/write", telegraf, "handling=lenient, ceiling=4000", 4000},
		{"/api/v2/write", telegraf, "handling=lenient, ceiling=333", 333},
		{"/api/v2/write", telegraf, "handling=lenient", 300},
		{"/api/v2/write", telegraf, "", 0},
		{"/write", telegraf, "handling=lenient", 0},
		{"/api/v2/write", "curl", "handling=lenient", 0},
		{"/write", telegraf, "ceiling=-1", 0},
	} {
		if got := ceilingOf(telegrafRequest(c.path, c.agent, c.prefer)); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func FuzzTelegraf(plain *testing.F) {
	f := fuzz.WithMutations(plain)
	f.Add("ceiling=4000", []byte("tnode_buffer,alias=a metrics_dropped=7i 1\n"))
	f.Fuzz(func(t *testing.T, prefer string, report []byte) {
		if ceiling := ceilingOf(telegrafRequest("/write", "", prefer)); ceiling < 0 {
			t.Errorf("the ceiling is %d", ceiling)
		}
		if dropped, _ := mostDropped(report); dropped < 0 {
			t.Errorf("%d metrics are dropped", dropped)
		}
	})
}
