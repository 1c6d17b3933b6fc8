package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// loginHost is the Authenticator of one host, with its own copy of the accounts.
type loginHost struct {
	*Authenticator
	accounts *fakeUsers
}

// newLoginHost returns a host on which the account app has the password "right".
func newLoginHost() loginHost {
	accounts := newFakeUsers()
	accounts.set("app", "right")
	return loginHost{NewAuthenticator(accounts, secret, discardLog), accounts}
}

func (h loginHost) mustAccept(t *testing.T, from, password string) {
	t.Helper()
	if err := h.check(contextFrom(t, from), "app", password); err != nil {
		t.Fatalf("password %q from %s: %v", password, from, err)
	}
}

// guessUntilThrottled returns the error that an address gets after too many wrong passwords.
func (h loginHost) guessUntilThrottled(t *testing.T, from string) (err error) {
	t.Helper()
	for n := range freeFailuresPerAccount + 1 {
		err = h.check(contextFrom(t, from), "app", fmt.Sprint("guess ", n))
	}
	if _, throttled := errors.AsType[*TooManyGuessesError](err); !throttled {
		t.Fatalf("guesses from %s: got %v, want a wait", from, err)
	}
	return err
}

// fetch returns the changes after a cursor, as another host decodes them. There must be some.
func (h loginHost) fetch(t *testing.T, after LoginCursor) (decoded SharedLogins) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	logins, err := h.AwaitLogins(ctx, after)
	if err != nil {
		t.Fatalf("no changes after %v", after)
	}

	text, err := json.Marshal(logins)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &decoded); err != nil {
		t.Fatal(err)
	}
	return decoded
}

// sharedPair returns two hosts. Only the first has seen a login of app, from 10.0.0.7.
func sharedPair(t *testing.T) (a, b loginHost) {
	t.Helper()
	a, b = newLoginHost(), newLoginHost()
	a.mustAccept(t, "10.0.0.7", "right")
	if !b.AdoptLogins(a.fetch(t, LoginCursor{})) {
		t.Fatal("the login was not adopted")
	}
	return a, b
}

func TestSharedLoginOutlivesItsHost(t *testing.T) {
	_, b := sharedPair(t)
	restarted := newLoginHost()
	restarted.AdoptLogins(b.fetch(t, LoginCursor{}))

	for _, h := range []loginHost{b, restarted} {
		h.mustAccept(t, "10.0.0.7", "right")
		h.mustAccept(t, "10.0.0.8", "right")
		if n := h.accounts.compared.Load(); n != 0 {
			t.Errorf("%d comparisons, want 0", n)
		}
	}
}

// A revocation waits neither for the exchange nor for ForgetRevoked, and a late message does not undo it.
func TestRevocationEndsSharedLogin(t *testing.T) {
	for name, revoke := range map[string]func(*fakeUsers){
		"new password":        func(u *fakeUsers) { u.set("app", "new") },
		"dropped or disabled": func(u *fakeUsers) { delete(u.users, "app") },
	} {
		t.Run(name, func(t *testing.T) {
			a, b := sharedPair(t)
			open := contextFrom(t, "10.0.0.7")
			if err := errors.Join(b.check(open, "app", "right"), checkLogin(open)); err != nil {
				t.Fatal(err)
			}

			revoke(b.accounts)
			if b.AdoptLogins(a.fetch(t, LoginCursor{})) {
				t.Error("a revoked login was adopted")
			}
			if err := checkLogin(open); !errors.Is(err, ErrAuthFailed) {
				t.Errorf("open connection: got %v, want %v", err, ErrAuthFailed)
			}
			if err := b.check(contextFrom(t, "10.0.0.7"), "app", "right"); !errors.Is(err, ErrAuthFailed) {
				t.Errorf("new connection: got %v, want %v", err, ErrAuthFailed)
			}

			b.ForgetRevoked()
			if n := len(b.mu.verified); n != 0 {
				t.Errorf("%d entries remain", n)
			}
		})
	}
}

// An account is created while its password waits to be hashed. The fingerprint is then that of a missing
// account, and must not admit the client once the account is missing again.
func TestLoginDuringCreationIsNotRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := pausedUsers{newFakeUsers(), make(chan struct{})}
		a := NewAuthenticator(users, secret, discardLog)
		go a.check(t.Context(), "app", "right") // either result is correct
		synctest.Wait()
		users.set("app", "right")
		close(users.resume)
		synctest.Wait()

		delete(users.users, "app")
		if err := a.check(t.Context(), "app", "right"); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("got %v, want %v", err, ErrAuthFailed)
		}
	})
}

func TestHostWithOldMetadataAdoptsLater(t *testing.T) {
	a, b := newLoginHost(), newLoginHost()
	a.accounts.set("app", "new")
	a.mustAccept(t, "10.0.0.7", "new")
	if b.AdoptLogins(a.fetch(t, LoginCursor{})) {
		t.Error("a login with another stored hash counts as adopted")
	}

	b.accounts.set("app", "new")
	if !b.AdoptLogins(a.fetch(t, LoginCursor{})) {
		t.Error("the login was not adopted")
	}
	b.mustAccept(t, "10.0.0.7", "new")
	if n := b.accounts.compared.Load(); n != 0 {
		t.Errorf("%d comparisons, want 0", n)
	}
}

// A guesser gets the same answer to a shared password as to a wrong one, even at the address that has used it.
func TestSharedLoginIsNoOracle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := sharedPair(t)
		for _, from := range []string{"10.0.0.7", "10.0.0.9"} {
			want := b.guessUntilThrottled(t, from)
			if got := b.check(contextFrom(t, from), "app", "right"); got == nil || got.Error() != want.Error() {
				t.Errorf("from %s: got %v, want %v", from, got, want)
			}
		}
	})
}

// A generated password without a fast hash passes the limits only if it is shared. A typed one of the same form never does.
func TestUnconvertedPasswordPassesIfShared(t *testing.T) {
	a, office := newLoginHost(), contextFrom(t, "10.0.0.7")
	passwords := map[string]string{
		"shared": a.accounts.addFormerCollector("shared"),
		"silent": a.accounts.addFormerCollector("silent"),
		"person": "CORRECTHORSEBATTERYSTAPLES",
	}
	a.accounts.set("person", passwords["person"])
	if err := errors.Join(a.check(office, "shared", passwords["shared"]), a.check(office, "person", passwords["person"])); err != nil {
		t.Fatal(err)
	}

	b := NewAuthenticator(a.accounts, secret, discardLog)
	b.AdoptLogins(a.fetch(t, LoginCursor{}))
	fillQueue(b)
	for user, want := range map[string]error{"shared": nil, "silent": ErrOverloaded, "person": ErrOverloaded} {
		if err := b.check(office, user, passwords[user]); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", user, err, want)
		}
	}
}

func TestWrongPasswordIsNotShared(t *testing.T) {
	a := newLoginHost()
	_ = a.guessUntilThrottled(t, "10.0.0.9") // it checks the error
	a.mustAccept(t, "10.0.0.7", "right")
	if got := a.fetch(t, LoginCursor{}).Accounts; len(got) != 1 {
		t.Errorf("got %v, want one account", got)
	}
}

// Neither repeated logins nor the echo of the other host end the wait. A new account does, and is sent alone.
func TestOnlyChangesAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := sharedPair(t)
		cursor := a.fetch(t, LoginCursor{}).Cursor
		received := make(chan SharedLogins)
		go func() {
			logins, _ := a.AwaitLogins(t.Context(), cursor) // an error leaves it empty
			received <- logins
		}()

		time.Sleep(time.Hour)
		a.mustAccept(t, "10.0.0.8", "right")
		a.AdoptLogins(b.fetch(t, LoginCursor{}))
		synctest.Wait()
		if err := a.check(t.Context(), "root", "taosdata"); err != nil {
			t.Fatal(err)
		}
		if got := slices.Collect(maps.Keys((<-received).Accounts)); !slices.Equal(got, []string{"root"}) {
			t.Errorf("got the accounts %v, want only root", got)
		}

		restarted := newLoginHost()
		restarted.mustAccept(t, "10.0.0.9", "right")
		if got := restarted.fetch(t, cursor).Accounts; len(got) != 1 {
			t.Errorf("with a cursor from before the restart: got %v, want one account", got)
		}
	})
}

// The hosts of a rolling upgrade exchange this message.
func TestSharedLoginsFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newLoginHost()
		a.process = "P"
		a.mustAccept(t, "10.0.0.7", "right")

		const want = `{"Cursor":{"Process":"P","Sequence":1},"Accounts":{"app":{"Fingerprint":` +
			`[3,181,254,101,154,181,210,107,111,46,65,44,47,36,217,243,159,17,77,183,108,38,87,174,222,159,46,36,192,84,223,25],` +
			`"HashDigest":` +
			`[90,11,12,110,63,162,91,249,63,246,230,251,126,161,192,188,171,200,3,50,223,63,10,209,200,253,236,178,188,122,44,1]}}}`
		if got, err := json.Marshal(a.fetch(t, LoginCursor{})); err != nil || string(got) != want {
			t.Errorf("got %s, %v\nwant %s", got, err, want)
		}
	})
}

// After a restart of the whole site, all gateways behind one address arrive together. Each is accepted
// or gets a retryable error, and each password is hashed once.
func TestColdStartRefusesNoGateway(t *testing.T) {
	const gateways = 400
	users := pausedUsers{newFakeUsers(), make(chan struct{})}
	a := NewAuthenticator(users, secret, discardLog)
	for n := range gateways {
		users.set(fmt.Sprint("gateway", n), "right")
	}

	results := make(chan error, gateways)
	for waiting := gateways; waiting > 0; waiting -= maxComparing {
		for n := range gateways {
			go func() { results <- a.check(contextFrom(t, "10.0.0.7"), fmt.Sprint("gateway", n), "right") }()
		}
		queued := min(waiting, maxComparing)
		for n := range gateways {
			if n == gateways-queued { // only the queue is left
				for range queued {
					users.resume <- struct{}{}
				}
			}
			if err := <-results; err != nil && !errors.Is(err, ErrOverloaded) {
				t.Fatalf("got %v, want success or %v", err, ErrOverloaded)
			}
		}
	}
	if n := users.compared.Load(); n != gateways {
		t.Errorf("%d comparisons, want %d", n, gateways)
	}
}
