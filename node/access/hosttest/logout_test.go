package hosttest

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// logInAsViewer returns a token of the account viewer, whose password is "something".
func logInAsViewer(t *testing.T, h *programs.Process, query string) string {
	t.Helper()
	_, answer, err := apitest.Request(h, http.MethodPost, "/api/v1/login"+query, "viewer", "something", "")
	var login struct{ Token string }
	if err != nil || json.Unmarshal([]byte(answer), &login) != nil || login.Token == "" {
		t.Fatalf("log in: %s, %v", answer, err)
	}
	return login.Token
}

func postWithToken(t *testing.T, h *programs.Process, path, token, body string) (status int, answer string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.HTTP+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Taosd "+token)
	return testhost.Do(t, r)
}

func acceptsToken(t *testing.T, h *programs.Process, token string) bool {
	t.Helper()
	_, answer := postWithToken(t, h, "/rest/sql", token, "SELECT SERVER_VERSION()")
	accepted := strings.HasPrefix(answer, `{"code":0,`)
	if !accepted && !strings.Contains(answer, "Authentication failure") {
		t.Fatalf("neither accepted nor refused: %s", answer)
	}
	return accepted
}

func mustLogOut(t *testing.T, h *programs.Process, token string) {
	t.Helper()
	if status, answer := postWithToken(t, h, "/api/v1/logout", token, ""); status != http.StatusOK {
		t.Fatalf("log out: status %d, %s", status, answer)
	}
}

func TestLogOutEndsTheTokenOnBothHosts(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		a, b := c.Hosts[0], c.Hosts[1]
		c.Exec("CREATE USER viewer PASS 'something'", "CREATE DATABASE d REPLICA 2 VGROUPS 1", "GRANT READ ON d.* TO viewer")
		c.AwaitHealthy()
		valid := map[string]bool{}
		for _, query := range []string{"", "?display=1"} {
			ended := logInAsViewer(t, a, query)
			valid[ended], valid[logInAsViewer(t, a, query)] = false, true
			mustLogOut(t, a, ended)
		}
		check := func(when string, hosts ...*programs.Process) {
			t.Helper()
			for token, want := range valid {
				for _, h := range hosts {
					if got := acceptsToken(t, h, token); got != want {
						t.Errorf("%s: %s accepts a token: %v, want %v", when, h.HTTP, got, want)
					}
				}
			}
		}
		check("at once", b, a)

		a.Stop()
		check("after a failover", b)
		missed := logInAsViewer(t, b, "")
		mustLogOut(t, b, missed)
		valid[missed] = false

		a.Start()
		c.AwaitHealthy()
		check("after a restart", a, b)
	})
}

func TestLogOut(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		c.Exec("CREATE USER viewer PASS 'something'", "CREATE DATABASE d VGROUPS 1")

		bubble.Step(t, "needs a valid token", func(t *testing.T) {
			token := logInAsViewer(t, h, "")
			for _, wrong := range []string{"", "!", token[:20], "B" + token[1:]} {
				if status, answer := postWithToken(t, h, "/api/v1/logout", wrong, ""); status != http.StatusUnauthorized {
					t.Errorf("%q: status %d, %s", wrong, status, answer)
				}
			}
			if status, answer := c.Request(http.MethodPost, "/api/v1/logout", ""); !strings.Contains(answer, "Taosd TOKEN") {
				t.Errorf("with a password: status %d, %s", status, answer)
			}

			mustLogOut(t, h, token)
			h.AwaitLog(`msg="token logged out" user=viewer`)
			if status, answer := postWithToken(t, h, "/api/v1/logout", token, ""); status != http.StatusUnauthorized {
				t.Errorf("a second time: status %d, %s", status, answer)
			}
		})

		bubble.Step(t, "ends a suspended display", func(t *testing.T) {
			token := logInAsViewer(t, h, "?display=1")
			c.Exec("GRANT WRITE ON d.* TO viewer")
			mustLogOut(t, h, token)
			c.Exec("REVOKE WRITE ON d.* FROM viewer")
			if acceptsToken(t, h, token) {
				t.Error("the token is valid again")
			}
		})

		bubble.Step(t, "ends a running request", func(t *testing.T) {
			rights := c.Services(0).Access
			s := access.Session{User: "viewer", Token: true}
			s.TokenID.User, s.TokenID.Expires, s.TokenID.Nonce = s.User, 1<<40, 1
			permit := rights.NewPermit(s)
			if err := errors.Join(permit.Check(t.Context()), c.Services(0).Cluster.Exec(t.Context(), command.LogOut{Token: s.TokenID})); err != nil {
				t.Fatal(err)
			}
			if err := rights.Allow(t.Context(), s, access.RequestName("test")); !errors.Is(err, outcome.ErrNotRun) || permit.Check(t.Context()) == nil {
				t.Errorf("the request continues: %v", err)
			}
		})

		bubble.Step(t, "in a loop", func(t *testing.T) {
			display, first := logInAsViewer(t, h, "?display=1"), logInAsViewer(t, h, "")
			mustLogOut(t, h, first)
			for range meta.MaxLogouts + 1 { // these last longer than a login to the console
				_, answer, err := apitest.Request(h, http.MethodGet, "/rest/login/viewer/something", "", "", "")
				var login struct{ Desc string }
				if err := errors.Join(err, json.Unmarshal([]byte(answer), &login)); err != nil {
					t.Fatal(err)
				}
				mustLogOut(t, h, login.Desc)
			}
			if acceptsToken(t, h, first) || !acceptsToken(t, h, display) || !acceptsToken(t, h, logInAsViewer(t, h, "")) {
				t.Error("want the first token refused, and that of the display and a new one accepted")
			}
		})
	})
}
