package peer

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestSecretIsNotPrinted(t *testing.T) {
	if printed := fmt.Sprint(Secret{1}) + slog.AnyValue(Secret{1}).String(); strings.Contains(printed, "1") {
		t.Errorf("a secret is printed: %s", printed)
	}
}

// FuzzSecret checks that text is either rejected or survives a round trip.
func FuzzSecret(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	b, _ := Secret{1, 2}.MarshalText()
	f.Add(b)
	f.Add([]byte("0a"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var s Secret
		if s.UnmarshalText(b) != nil {
			return
		}
		if again, _ := s.MarshalText(); string(again) != strings.ToLower(string(b)) {
			t.Errorf("%q was read as %q", b, again)
		}
	})
}
