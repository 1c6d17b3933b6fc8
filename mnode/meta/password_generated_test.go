package meta

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

const (
	formerPassword    = "Q7MZK2VD4XHW3NBYTRC6LFEAGS" // in the short form
	generatedPassword = "tnode_" + formerPassword + "e10f58ed"
)

func TestGeneratePassword(t *testing.T) {
	password := GeneratePassword()
	if !regexp.MustCompile(`^tnode_[A-Z2-7]{26}[0-9a-f]{8}$`).MatchString(password) || password == GeneratePassword() {
		t.Errorf("got %q", password)
	}
	if !IsGeneratedPassword(password) {
		t.Errorf("%q is not recognized", password)
	}
	for i := range password {
		for _, other := range []string{password[:i], password[:i] + "!" + password[i+1:], password + password[i:]} {
			if IsGeneratedPassword(other) {
				t.Errorf("%q counts as generated", other)
			}
		}
	}
}

func TestWhichPasswordsCountAsGenerated(t *testing.T) {
	insert := []Grant{{Database: "plant", Insert: true}}
	for name, c := range map[string]struct {
		account       User
		hasFormerForm bool
	}{
		"collector":          {User{Grants: insert}, true},
		"pipe":               {User{Name: sql.PipeAccountPrefix("7", "twin") + "00ff"}, true},
		"hand-made writer":   {User{Sysinfo: true, Grants: insert}, false},
		"reader":             {User{Grants: []Grant{{Read: true}}}, false},
		"promoted collector": {User{Super: true, Grants: insert}, false},
		"missing":            {User{}, false},
	} {
		for password, want := range map[string]bool{
			generatedPassword:               true,
			formerPassword:                  c.hasFormerForm,
			formerPassword + "A":            false,
			strings.ToLower(formerPassword): false,
			"CORRECT HORSE BATTERY STAP":    false,
			"tnode_" + formerPassword:       false,
		} {
			if got := c.account.IsGenerated(password); got != want {
				t.Errorf("%s with %q: got %v, want %v", name, password, got, want)
			}
		}
	}
}

// Directories and backups hold the fast hash, so it must never change.
func TestFastHash(t *testing.T) {
	u := User{Enabled: true, Hash: testHash, FastHash: "3b8834fee856ba4683d37b29b777ca14d25d18844f2ecf3647dcf5f2b2d269a0"}
	if !u.MatchesFastHash(generatedPassword) || CheckFastHash(u.FastHash) != nil {
		t.Errorf("got %s, want %s", FastHash(u.Hash, generatedPassword), u.FastHash)
	}
	if u.MatchesFastHash(GeneratePassword()) {
		t.Error("another password matches")
	}
	for name, other := range map[string]User{
		"disabled":          {Hash: u.Hash, FastHash: u.FastHash},
		"another slow hash": {Enabled: true, Hash: u.Hash + "A", FastHash: u.FastHash},
		"no fast hash":      {Enabled: true, Hash: u.Hash},
	} {
		if other.MatchesFastHash(generatedPassword) {
			t.Errorf("%s: the password matches", name)
		}
	}
}
