package influx

import (
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Removing the optional escapes first and the others later gives the result of one pass, which is how InfluxDB reads a measurement.
func FuzzOptionalEscapes(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`a\=b\\"c\ d\,\\\=\`))
	all := byteSet{'=': true, '"': true, ',': true, ' ': true}
	f.Fuzz(func(t *testing.T, text []byte) {
		plain := optionalInNames.unescape(slices.Clone(text))
		if got, want := measurementOf(plain), string(all.unescape(slices.Clone(text))); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
		if changed := len(plain) < len(text); changed != optionalInNames.isEscapedIn(text) {
			t.Errorf("%q becomes %q, but isEscapedIn disagrees", text, plain)
		}
	})
}
