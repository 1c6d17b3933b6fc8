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
		token, err := a.Token(t.Context(), "anna")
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
		for i := range 1000 {
			ctx := contextFrom(t, fmt.Sprintf("10.1.%d.%d", i/250, i%250))
			if a.Check(ctx, "eve", "stolen") != nil || a.Check(ctx, "anna", "a guess") == nil {
				t.Fatal("wrong result of a login")
			}
		}
		for _, message := range []string{msgLoginAccepted, msgLoginRefused} {
			if n := strings.Count(log.String(), message); n != 100 {
				t.Errorf("%d records %q, want 100", n, message)
			}
		}
		err := a.Check(contextFrom(t, "10.0.0.7"), "anna", "hers")
		if !strings.Contains(log.String(), `msg="login accepted" user=anna from=10.0.0.7`) {
			t.Errorf("the login of another account is not logged; its result is %v", err)
		}
	})
}
