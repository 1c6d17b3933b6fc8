package conf

import (
	"slices"
	"strings"
	"testing"
)

// A joining host must run the same alertCommand as the host that has invited it, and no other.
func TestJoiningHostInheritsAdmissionLine(t *testing.T) {
	for text, want := range map[string]string{"": "", "remoteAdmission 0": "0", "remoteAdmission 1": "1"} {
		c, _, err := Parse(FileName, strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		c.FileText = text
		if got := c.Inherited(); !slices.Contains(got, Setting{"remoteAdmission", want}) {
			t.Errorf("%q: got %v, want the value %q", text, got, want)
		}
	}
}
