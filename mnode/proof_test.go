package mnode

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestProof(t *testing.T) {
	u := id.UUID{0x3f, 0x9a, 0x1c, 0x22, 0x07, 0xbe, 0x55, 0xd1, 0x90, 0xac, 0xff}
	proof := Proof(u)
	if want := "3f9a-1c22-07be-55d1-90ac"; proof != want {
		t.Errorf("got %q, want %q", proof, want)
	}
	for _, input := range []string{proof, strings.ToUpper(proof), strings.ReplaceAll(proof, "-", " "), u.String(), proof[:19]} {
		digits, err := parseProof(input)
		if err != nil || !strings.HasPrefix(u.String(), digits) {
			t.Errorf("%q reads as %q, %v", input, digits, err)
		}
	}
	for _, input := range []string{"", "3f9a", proof[:18], "3f9a-1c22-07be-55dx", u.String() + "00"} {
		if digits, err := parseProof(input); err == nil {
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

// Only the directory that matches the proof is admitted. Without a proof, any host that is vouched
// for is admitted.
func TestCheckAdmission(t *testing.T) {
	u := id.UUID{0x3f, 0x9a, 0x1c, 0x22, 0x07, 0xbe, 0x55, 0xd1, 0x90, 0xac, 0xff}
	for name, c := range map[string]struct {
		typed   string
		vouched bool
		want    bool
	}{
		"its proof":                  {u.String()[:20], false, true},
		"another's proof":            {strings.Repeat("0", 20), false, false},
		"another's proof, vouched":   {strings.Repeat("0", 20), true, false},
		"no proof":                   {"", false, false},
		"no proof, but vouched for":  {"", true, true},
		"its proof, and vouched for": {u.String()[:20], true, true},
	} {
		d := Dnode{ID: 2, EndPoint: "b:6030", Proof: c.typed}
		if got := checkAdmission(d, u, c.vouched) == nil; got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
