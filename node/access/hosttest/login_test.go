package hosttest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A request may wait between its login and its authorization, for example for memory or for its body.
func TestRequestEndsWithItsLogin(t *testing.T) {
	t.Parallel()
	c := testhost.Start(t)
	c.Exec("CREATE DATABASE d")
	rights := c.Services(0).Access
	for user, statements := range map[string][]string{
		"changed":   {"ALTER USER changed PASS 'another1'"},
		"disabled":  {"ALTER USER disabled ENABLE 0"},
		"recreated": {"DROP USER recreated", "CREATE USER recreated PASS 'another1' SUPER 1"},
	} {
		c.Exec("CREATE USER "+user+" PASS 'original'", "GRANT ALL ON d.* TO "+user)
		s := access.Session{User: user}
		s.Login = new(rights.UserOf(s))
		if err := rights.Allow(t.Context(), s, access.RequestName("test")); err != nil || !rights.AllowsAllTables(s, "d") {
			t.Fatalf("%s is refused before the change: %v", user, err)
		}

		c.Exec(statements...)
		if err := rights.Allow(t.Context(), s, access.RequestName("test")); !errors.Is(err, outcome.ErrNotRun) {
			t.Errorf("%s: got %v, want an error after which a collector keeps its batch", user, err)
		}
		if rights.AllowsAllTables(s, "d") {
			t.Errorf("%s may still insert", user)
		}
	}
}

// changeDuring repeats steal in several goroutines, and changes the password of viewer meanwhile. It returns when
// they have stopped. steal reports whether it has succeeded.
func changeDuring(t *testing.T, c *testhost.Cluster, password string, steal func(thief int) bool) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()

	inside, enter := context.WithCancel(ctx)
	defer enter()
	for thief := range thieves {
		all.Go(func() {
			for ctx.Err() == nil {
				if steal(thief) {
					enter()
				}
			}
		})
	}
	programs.Await(t, "a thief has got in", func() bool { return inside.Err() != nil })
	c.Exec("ALTER USER viewer PASS '" + password + "'")
}

const (
	thieves = 8
	rounds  = 10
)

func TestTokenDoesNotOutlivePassword(t *testing.T) {
	t.Parallel()
	c := testhost.Start(t)
	h := c.Hosts[0]
	c.Exec("CREATE USER viewer PASS 'password0'")
	for round := range rounds {
		var last [thieves]struct{ Token string }
		changeDuring(t, c, fmt.Sprint("password", round+1), func(thief int) bool {
			status, answer, _ := apitest.Request(h, http.MethodPost, "/api/v1/login?display=1", "viewer", fmt.Sprint("password", round), "")
			return status == http.StatusOK && json.Unmarshal([]byte(answer), &last[thief]) == nil
		})

		for _, login := range last {
			r, _ := http.NewRequest(http.MethodGet, "http://"+h.HTTP+"/api/v1/backup", nil)
			r.Header.Set("Authorization", "Taosd "+login.Token)
			if status, _ := testhost.Do(t, r); status != http.StatusUnauthorized {
				t.Fatalf("after change %d, a token of the former password gets status %d", round+1, status)
			}
		}
	}
}

// The thief keeps setting the stolen password again.
func TestThiefCannotUndoPasswordChange(t *testing.T) {
	t.Parallel()
	c := testhost.StartPair(t)
	c.Exec("CREATE USER viewer PASS 'original'")
	for round := range rounds {
		c.Exec("ALTER USER viewer PASS 'stolen one'")
		changeDuring(t, c, "a new one", func(thief int) bool {
			_, answer, _ := apitest.Request(c.Hosts[thief%2], http.MethodPost, "/rest/sql", "viewer", "stolen one", "ALTER USER viewer PASS 'stolen one'")
			return strings.HasPrefix(answer, `{"code":0,`)
		})

		c.Exec("GRANT READ ON *.* TO viewer") // follows the thief's statements in the log
		programs.Await(t, fmt.Sprint("the operator's password is in force after change ", round+1), func() bool {
			return c.Services(0).Access.UserOf(access.Session{User: "viewer"}).VerifyPassword("a new one")
		})
	}
}
