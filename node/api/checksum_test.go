package api

import (
	"net/url"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzChecksumRequest checks that a page token cannot change the database or the time range.
func FuzzChecksumRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("eyJHcm91cCI6MywiQ3Vyc29yIjp7fX0")
	f.Fuzz(func(t *testing.T, token string) {
		r, err := checksumRequest(url.Values{"database": {"d"}, "oldest": {"-5"}, "before": {"7"}, "from": {token}})
		if err == nil && (r.Database != "d" || r.Span.From != -5 || r.Span.To != 7) {
			t.Errorf("got %+v", r)
		}
	})
}
