package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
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
			if n := len(b.mu.verified) + len(b.mu.knownClients); n != 0 {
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

// A guesser gets the same answer to a shared password as to a wrong one. The client that has used the
// password gets in, even if a device at its own address is throttled.
func TestSharedLoginIsNoOracle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := sharedPair(t)
		want := b.guessUntilThrottled(t, "10.0.0.9")
		if got := b.check(contextFrom(t, "10.0.0.9"), "app", "right"); got == nil || got.Error() != want.Error() {
			t.Errorf("throttled address: got %v, want %v", got, want)
		}
		_ = b.guessUntilThrottled(t, "10.0.0.7") // it checks the error

		fillQueue(b.Authenticator)
		if err := b.check(contextFrom(t, "10.0.0.8"), "app", "right"); !errors.Is(err, ErrOverloaded) {
			t.Errorf("unknown client and a full queue: got %v, want %v", err, ErrOverloaded)
		}
		b.mustAccept(t, "10.0.0.7", "right")
	})
}

func TestWrongPasswordIsNotShared(t *testing.T) {
	a := newLoginHost()
	_ = a.guessUntilThrottled(t, "10.0.0.9") // it checks the error
	a.mustAccept(t, "10.0.0.7", "right")
	if got := a.fetch(t, LoginCursor{}).Accounts; len(got) != 1 || len(got["app"].Clients) != 1 {
		t.Errorf("got %v, want one client", got)
	}
}

// Logins on one host keep a client known on the other. An address that no longer logs in becomes unknown.
func TestKnownClientExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := sharedPair(t)
		a.mustAccept(t, "10.0.0.8", "right")
		time.Sleep(knownFor)
		a.mustAccept(t, "10.0.0.7", "right")
		b.AdoptLogins(a.fetch(t, LoginCursor{}))

		fillQueue(b.Authenticator)
		b.mustAccept(t, "10.0.0.7", "right")
		if err := b.check(contextFrom(t, "10.0.0.8"), "app", "right"); !errors.Is(err, ErrOverloaded) {
			t.Errorf("former client: got %v, want %v", err, ErrOverloaded)
		}
	})
}

// Neither repeated logins nor the echo of the other host end the wait. A new client does, and is sent alone.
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
		a.mustAccept(t, "10.0.0.7", "right")
		a.AdoptLogins(b.fetch(t, LoginCursor{}))
		synctest.Wait()
		a.mustAccept(t, "10.0.0.8", "right")
		if got := fmt.Sprint((<-received).Accounts["app"].Clients); !strings.Contains(got, "10.0.0.8") || strings.Contains(got, "10.0.0.7") {
			t.Errorf("got the clients %s, want only 10.0.0.8", got)
		}

		restarted := newLoginHost()
		restarted.mustAccept(t, "10.0.0.9", "right")
		if got := restarted.fetch(t, cursor).Accounts; len(got) != 1 {
			t.Errorf("with a cursor from before the restart: got %v, want one account", got)
		}
	})
}

// The hosts of a rolling upgrade exchange this message. A client on the Unix socket has the address "".
func TestSharedLoginsFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newLoginHost()
		a.process = "P"
		a.mustAccept(t, "10.0.0.7", "right")
		if err := a.check(t.Context(), "app", "right"); err != nil {
			t.Fatal(err)
		}

		const want = `{"Cursor":{"Process":"P","Sequence":2},"Accounts":{"app":{"Fingerprint":` +
			`[3,181,254,101,154,181,210,107,111,46,65,44,47,36,217,243,159,17,77,183,108,38,87,174,222,159,46,36,192,84,223,25],` +
			`"HashDigest":` +
			`[90,11,12,110,63,162,91,249,63,246,230,251,126,161,192,188,171,200,3,50,223,63,10,209,200,253,236,178,188,122,44,1],` +
			`"Clients":{"":"2000-01-01T00:00:00Z","10.0.0.7/32":"2000-01-01T00:00:00Z"}}}}`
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
	for waiting := gateways; waiting > 0; waiting -= maxUnknown {
		for n := range gateways {
			go func() { results <- a.check(contextFrom(t, "10.0.0.7"), fmt.Sprint("gateway", n), "right") }()
		}
		queued := min(waiting, maxUnknown)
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
