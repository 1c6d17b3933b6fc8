package api

import (
	"net/url"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/health/history"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestHistoryRange(t *testing.T) {
	for query, valid := range map[string]bool{
		"": true, "span=720h&end=2026-03-01T10:00:00.5Z": true,
		"span=721h": false, "span=-1h": false, "span=1d": false, "end=": false, "end=0000-01-01T00:00:00Z": false,
	} {
		params, err := url.ParseQuery(query)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := historyRange(params); (err == nil) != valid {
			t.Errorf("%q: got the error %v", query, err)
		}
	}
}

func FuzzHistoryRange(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("24h", "2026-03-01T10:00:00+01:00")
	f.Fuzz(func(t *testing.T, spanText, endText string) {
		span, end, err := historyRange(url.Values{"span": {spanText}, "end": {endText}})
		if valid := span > 0 && span <= history.Span && end.Unix() >= 0; err == nil && !valid {
			t.Errorf("accepted the %v before %v", span, end)
		}
	})
}
