package api

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLoginsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := newFakeUsers()
		users.set("anna", "hers")
		a, log := newLoggedAuthenticator(users)
		token, err := a.tokenFor(t.Context(), "anna")
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			name         string
			pause        time.Duration
			from, header string
			logged       bool
		}{
			{"first request", 0, "10.0.0.7", basic("anna:hers"), true},
			{"still active", loginIdleTime - time.Second, "10.0.0.7", basic("anna:hers"), false},
			{"active for longer than the idle time", loginIdleTime - time.Second, "10.0.0.7", basic("anna:hers"), false},
			{"after a pause", loginIdleTime, "10.0.0.7", basic("anna:hers"), true},
			{"token from another address", 0, "10.0.0.8", "Taosd " + token, true},
			{"wrong password", 0, "10.0.0.9", basic("anna:wrong"), false},
			{"refused default password", 0, "10.0.0.9", basic("root:taosdata"), false},
		} {
			time.Sleep(step.pause)
			log.Reset()
			_, err := a.authenticate(contextFrom(t, step.from), step.header)
			if logged := strings.Contains(log.String(), msgLoginAccepted); logged != step.logged {
				t.Errorf("%s: got %v and the log %q", step.name, err, log)
			}
		}
	})
}

// Many addresses can neither flood the log, nor hide the login of another account.
func TestLoginRecordsAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := newFakeUsers()
		users.set("anna", "hers")
		users.set("eve", "stolen")
		a, log := newLoggedAuthenticator(users)
		for i := range 5000 {
			ctx := contextFrom(t, manyAddresses(i))
			if a.check(ctx, "eve", "stolen") != nil || a.check(ctx, "anna", "a guess") == nil {
				t.Fatal("wrong result of a login")
			}
		}
		for message, want := range map[string]int{msgLoginAccepted: 4000, msgLoginRefused: 100} {
			if n := strings.Count(log.String(), message); n != want {
				t.Errorf("%d records %q, want %d", n, message, want)
			}
		}
		err := a.check(contextFrom(t, "10.0.0.7"), "anna", "hers")
		if !strings.Contains(log.String(), `msg="login accepted" user=anna from=10.0.0.7`) {
			t.Errorf("the login of another account is not logged; its result is %v", err)
		}
	})
}

// manyAddresses returns the i-th of 62,500 addresses.
func manyAddresses(i int) string { return fmt.Sprintf("10.1.%d.%d", i/250, i%250) }

// A client whose login exceeded the rate limit must not stay unrecorded for as long as it is active.
func TestOmittedLoginIsLoggedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := newFakeUsers()
		users.set("eve", "stolen")
		a, log := newLoggedAuthenticator(users)
		logIn := func(from string) {
			if err := a.check(contextFrom(t, from), "eve", "stolen"); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 5000 {
			logIn(manyAddresses(i))
		}
		logIn("10.0.0.7")
		time.Sleep(time.Minute)
		logIn("10.0.0.7")
		if n := strings.Count(log.String(), "user=eve from=10.0.0.7"); n != 1 {
			t.Errorf("%d records of the last client, want 1", n)
		}
	})
}

// Requests for other names must not hide that an account's password is guessed, or that it gets a token.
func TestFloodHidesNoOtherAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := newFakeUsers()
		users.set("anna", "hers")
		users.set("eve", "stolen")
		a, log := newLoggedAuthenticator(users)
		try := func(from, guessed, tokenOwner string) {
			ctx := contextFrom(t, from)
			if a.check(ctx, guessed, "a guess") == nil {
				t.Fatal("a wrong password was accepted")
			}
			if _, err := a.tokenFor(ctx, tokenOwner); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 200 {
			try(manyAddresses(i), fmt.Sprint("unknown", i), "eve")
		}
		if n := strings.Count(log.String(), msgLoginRefused); n != 100 {
			t.Errorf("%d records of unknown names, want 100", n)
		}
		try("10.0.0.7", "anna", "anna")
		for _, want := range []string{`"login refused" user=anna`, `"token issued" user=anna`} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("the log lacks %s", want)
			}
		}
	})
}
