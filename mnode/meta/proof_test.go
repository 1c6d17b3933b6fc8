package meta

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestProof(t *testing.T) {
	u := id.UUID{0x3f, 0x9a, 0x1c, 0x22, 0x07, 0xbe, 0x55, 0xd1, 0x90, 0xac, 0xff}
	proof := Proof(u)
	if want := "3f9a-1c22-07be-55d1-90ac"; proof != want {
		t.Errorf("got %q, want %q", proof, want)
	}
	for _, input := range []string{proof, strings.ToUpper(proof), strings.ReplaceAll(proof, "-", " "), u.String(), proof[:19]} {
		digits, err := ParseProof(input)
		if err != nil || !strings.HasPrefix(u.String(), digits) {
			t.Errorf("%q reads as %q, %v", input, digits, err)
		}
	}
	for _, input := range []string{"", "3f9a", proof[:18], "3f9a-1c22-07be-55dx", u.String() + "00"} {
		if digits, err := ParseProof(input); err == nil {
			t.Errorf("%q reads as %q", input, digits)
		}
	}
}

func TestLoopback(t *testing.T) {
	for endPoint, want := range map[string]bool{
		"localhost:6030": true, "127.0.0.3:6030": true, "[::1]:6030": true,
		"10.0.0.1:6030": false, "a.example.com:6030": false, "[fe80::1]:6030": false, "127.0.0.1": false,
	} {
		if got := Loopback(endPoint); got != want {
			t.Errorf("%s: %v, want %v", endPoint, got, want)
		}
	}
}

// FuzzProof checks that ParseProof accepts only a sufficiently long prefix of a UUID.
func FuzzProof(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(Proof(uuidA))
	f.Add("3F9A 1C22:07be-55d1")
	f.Fuzz(func(t *testing.T, input string) {
		digits, err := ParseProof(input)
		if err != nil {
			return
		}
		whole := digits + strings.Repeat("0", 2*len(id.UUID{})-len(digits))
		if u, err := id.ParseUUID(whole); err != nil || u.String() != whole || len(digits) < minProofDigits {
			t.Errorf("%q was read as %q: %v", input, digits, err)
		}
	})
}
