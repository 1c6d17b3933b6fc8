package meta

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestPasswords(t *testing.T) {
	h, err := HashPassword("taosdata")
	if err != nil {
		t.Fatal(err)
	}
	v := &View{Users: []User{{Name: "root", Hash: h, Enabled: true}, {Name: "shut", Hash: h}}}
	verify := func(name, password string) bool {
		u, _ := v.User(name)
		return u.VerifyPassword(password)
	}
	if !verify("root", "taosdata") {
		t.Error("the right password was refused")
	}
	for _, c := range [][2]string{{"root", "taosdatb"}, {"root", ""}, {"boot", "taosdata"}, {"shut", "taosdata"}, {"", ""}, {"root", strings.Repeat("x", 1000)}} {
		if verify(c[0], c[1]) {
			t.Errorf("%q with %q was accepted", c[0], c[1])
		}
	}
	if _, err := HashPassword(""); err == nil {
		t.Error("an empty password was hashed")
	}
}

// FuzzHash checks that parseHash accepts only canonical hashes with the standard cost.
func FuzzHash(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(testHash)
	f.Add("$argon2id$v=19$m=8,t=1,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=8,t=1,p=1 and more$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=4294967295,t=1,p=1$AAAA$AAAA")
	f.Fuzz(func(t *testing.T, s string) {
		h, err := parseHash(s)
		if err != nil {
			return
		}
		if h.String() != s {
			t.Errorf("%q was read as %q", s, h)
		}
		if h.memoryKiB != argonMemoryKiB || h.passes != argonPasses {
			t.Errorf("%q was accepted", s)
		}
	})
}
