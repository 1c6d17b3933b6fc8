package api

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// generate gives an account a generated password with its fast hash.
func (b *fakeUsers) generate(user string) (password string) {
	password = meta.GeneratePassword()
	b.set(user, password)
	b.change(user, func(u *meta.User) { u.FastHash = meta.FastHash(u.Hash, password) })
	return password
}

// addFormerCollector creates an account as tnode collector add did at level 5.
func (b *fakeUsers) addFormerCollector(user string) (password string) {
	password = rand.Text()
	b.set(user, password)
	b.change(user, func(u *meta.User) { u.Grants = []meta.Grant{{Database: "plant", Insert: true}} })
	return password
}

// Wrong passwords of the generated form are limited like any others, and do not delay the right one.
func TestGeneratedPasswordNeverWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users, office := newFakeUsers(), contextFrom(t, "10.0.0.7")
		password := users.generate("line2")
		a := NewAuthenticator(users, secret, discardLog)
		for range 1000 {
			if err := a.check(office, "line2", meta.GeneratePassword()); !errors.Is(err, ErrAuthFailed) {
				t.Fatalf("got %v, want %v", err, ErrAuthFailed)
			}
		}

		fillQueue(a)
		if err := a.check(office, "line2", password); err != nil {
			t.Error(err)
		}
		if n := users.compared.Load(); n != freeFailuresPerAccount {
			t.Errorf("%d comparisons, want %d", n, freeFailuresPerAccount)
		}
	})
}

// The refusal of a wrong password must not reveal whether the account exists, or how its password is stored.
func TestRefusalsCostTheSame(t *testing.T) {
	users := newFakeUsers()
	users.set("typed", "my own")
	users.generate("generated")
	users.addFormerCollector("former")
	disabled := users.generate("disabled")
	users.change("disabled", func(u *meta.User) { u.Enabled = false })
	a := NewAuthenticator(users, secret, discardLog)

	for _, user := range []string{"missing", "typed", "generated", "former", "disabled"} {
		for _, password := range []string{"a guess", rand.Text(), meta.GeneratePassword(), disabled} {
			before := users.compared.Load()
			got := Describe(a.check(contextFrom(t, "10.0.0.7"), user, password))
			if n := users.compared.Load() - before; n != 1 || got.Code != errcode.AuthFailure || got.Text != ErrAuthFailed.Error() {
				t.Errorf("%s with %q: got %+v after %d comparisons, want a plain refusal after one", user, password, got, n)
			}
		}
	}
	if len(users.toConvert) > 0 {
		t.Errorf("wrong passwords convert %v", users.toConvert)
	}
}

func TestOnlyGeneratedPasswordsConvert(t *testing.T) {
	users := newFakeUsers()
	passwords := map[string]string{
		"former":    users.addFormerCollector("former"),
		"converted": users.generate("converted"),
		"level5":    meta.GeneratePassword(),
		"person":    "CORRECTHORSEBATTERYSTAPLES",
	}
	users.set("level5", passwords["level5"])
	users.set("person", passwords["person"])
	a := NewAuthenticator(users, secret, discardLog)

	for user, password := range passwords {
		for range 2 { // the first conversion may fail, or precede level 6
			if err := a.check(t.Context(), user, password); err != nil {
				t.Errorf("%s: %v", user, err)
			}
		}
	}
	slices.Sort(users.toConvert)
	if got, want := fmt.Sprint(users.toConvert), "[former former level5 level5]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
