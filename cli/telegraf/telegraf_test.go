package telegraf

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestNeedsRenewal(t *testing.T) {
	for c, want := range map[[2]string]bool{
		{"1.37.2", ""}: false, {"1.38.0", ""}: true, {"1.41.0", "no"}: false, {"1.42.1", "1.41"}: false,
		{"1.41.0", "1.38"}: true, {"1.40.2", "1.38"}: false, {"1.37.2", "1.38"}: true, {"unknown", ""}: false,
	} {
		if got := NeedsRenewal(c[0], c[1]); got != want {
			t.Errorf("%q: got %t", c, got)
		}
	}
}

func FuzzVersion(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("v1.41.0-rc1")
	f.Fuzz(func(t *testing.T, text string) {
		if v, err := ParseVersion(text); err == nil && (v == 0 || !strings.Contains(text, v.String())) {
			t.Errorf("%q is read as %s", text, v)
		}
	})
}
