package id

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzUUID checks that any text that parses as a UUID is that UUID's String, ignoring case.
func FuzzUUID(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(UUID{1, 0xfe}.String())
	f.Add("0A000000000000000000000000000000")
	f.Add("0a")
	f.Fuzz(func(t *testing.T, s string) {
		var u UUID
		if err := u.UnmarshalText([]byte(s)); err == nil && u.String() != strings.ToLower(s) {
			t.Errorf("%q was read as %s", s, u)
		}
	})
}
