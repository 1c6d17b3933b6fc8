package client

import (
	"io"
	"net/http"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestChanges(t *testing.T) {
	host := func(header, body string) string {
		return serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Changed-Values", header)
			io.WriteString(w, body)
		}).addr()
	}
	const header = "count=3, first=1799575535000000001, last=1799575535000000003"
	const first, last = 1799575535000000001, 1799575535000000003
	good := host(header, affectedRowsBody)

	for name, test := range map[string]struct {
		hosts []string
		want  Changes
	}{
		"success":            {[]string{good}, Changes{3, first, last, false}},
		"no header":          {[]string{serve(t, respondWith(affectedRowsBody)).addr()}, Changes{}},
		"invalid header":     {[]string{host("3", affectedRowsBody)}, Changes{Incomplete: true}},
		"partial write":      {[]string{host(header, `{"code":9731,"desc":"no table"}`)}, Changes{3, first, last, false}},
		"refused connection": {[]string{closedPort(t), good}, Changes{3, first, last, false}},
		"lost response":      {[]string{serve(t, hangUp).addr(), good}, Changes{3, first, last, true}},
		"lost leader":        {[]string{host("count=1, first=7, last=7", `{"code":2307,"desc":"unknown"}`), good}, Changes{4, 7, last, true}},
	} {
		var got Changes
		_, err := dial(t, test.hosts...).Exec(WithChanges(t.Context(), &got), "INSERT INTO d.t VALUES (1, 1)")
		if got != test.want {
			t.Errorf("%s: got %+v and %v, want %+v", name, got, err, test.want)
		}
	}
}

func FuzzChanges(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("count=3, first=5, last=7")
	f.Fuzz(func(t *testing.T, header string) {
		var sum Changes
		noteChanges(WithChanges(t.Context(), &sum), header)
		if sum.Incomplete && sum != (Changes{Incomplete: true}) {
			t.Errorf("the invalid header %q has added %+v", header, sum)
		}
	})
}
