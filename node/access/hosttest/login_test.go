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
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A request may wait between its login and its authorization, for example for memory or for its body.
func TestRequestEndsWithItsLogin(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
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
	})
}

// changeDuring repeats steal in several goroutines, and calls change once it has succeeded. It returns when
// they have stopped. steal reports whether it has succeeded.
func changeDuring(t *testing.T, change func(), steal func(thief int) bool) {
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
	change()
}

const (
	thieves = 8
	rounds  = 10
)

func TestTokenDoesNotOutlivePassword(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec("CREATE USER viewer PASS 'password0'")
		for round := range rounds {
			var last [thieves]struct{ Token string }
			change := func() { c.Exec(fmt.Sprintf("ALTER USER viewer PASS 'password%d'", round+1)) }
			changeDuring(t, change, func(thief int) bool {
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
	})
}

// The thief keeps setting root's stolen password again. The operator's change must succeed at once, and must last.
func TestThiefCannotUndoPasswordChange(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		operator := testhost.DialSocket(t, c.Hosts[1])
		setPassword := func(password string) {
			t.Helper()
			if _, err := operator.PostOnce(t.Context(), "/rest/sql", []byte("ALTER USER root PASS '"+password+"'")); err != nil {
				t.Fatal(err)
			}
		}
		for round := range rounds {
			setPassword("stolen one")
			changeDuring(t, func() { setPassword("a new one") }, func(thief int) bool {
				_, answer, _ := apitest.Request(c.Hosts[thief%2], http.MethodPost, "/rest/sql", "root", "stolen one", "ALTER USER root PASS 'stolen one'")
				return strings.HasPrefix(answer, `{"code":0,`)
			})

			programs.Query(t, operator, fmt.Sprintf("ALTER CLUSTER NAME 'round %d'", round)) // follows the thief's statements in the log
			if !c.Services(1).Access.UserOf(access.Session{User: "root"}).VerifyPassword("a new one") {
				t.Fatalf("the thief has undone change %d", round+1)
			}
		}
	})
}
