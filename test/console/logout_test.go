package console

import (
	"net/http"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestLogOut(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 2).Start()
	c.AwaitSettled()
	p := open(t, c.Hosts[0].HTTP)
	logIn := func() (token string) {
		p.logIn("root", "taosdata").expect("#identity", "root at")
		return p.MustEval(`() => JSON.parse(localStorage.login).token`).Str()
	}

	token := logIn()
	p.visit("Log out")
	for _, h := range c.Hosts {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+h.HTTP+"/api/v1/status", nil)
		must(t, err)
		r.Header.Set("Authorization", "Taosd "+token)
		response, err := http.DefaultClient.Do(r)
		must(t, err)
		must(t, response.Body.Close())
		if response.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s answers the token with status %d", h.HTTP, response.StatusCode)
		}
	}

	logIn()
	c.Arbitrator.Stop()
	c.Hosts[1].Stop()
	p.press("Log out")
	p.expect("#banner", "logged out only in this browser", "for up to an hour", "A new password for root")
	p.expect("#login", "Log in")
	p.capture("logout-without-master")
	if stored := p.MustEval(`() => localStorage.login ?? ''`).Str(); stored != "" {
		t.Error("the browser still has the token")
	}
}
