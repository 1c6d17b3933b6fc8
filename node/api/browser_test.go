package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func serveWithHeader(s *Server, method, path, header, value string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
	r.Header.Set(header, value)
	s.ServeHTTP(w, r)
	return w
}

func TestLoginTokenIsShortLived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, auth := newTestServer(t, func(*Config) {}), NewAuthenticator(newFakeUsers(), secret, discardLog)
		RegisterLogin(s, auth)
		var login struct{ Token string }
		if err := json.Unmarshal(serveWithHeader(s, "POST", loginPath, "Authorization", basic("root:taosdata")).Body.Bytes(), &login); err != nil {
			t.Fatal(err)
		}
		time.Sleep(59 * time.Minute)
		if _, err := auth.checkToken(t.Context(), login.Token); err != nil {
			t.Errorf("the token is refused after 59 minutes: %v", err)
		}
		if w := serveWithHeader(s, "POST", loginPath, "Authorization", "Taosd "+login.Token); w.Code != http.StatusUnauthorized {
			t.Errorf("renewing a token: got status %d, want 401", w.Code)
		}
		time.Sleep(time.Minute)
		if _, err := auth.checkToken(t.Context(), login.Token); !errors.Is(err, ErrAuthFailed) {
			t.Errorf("after an hour: got %v, want %v", err, ErrAuthFailed)
		}
	})
}

func TestDisplayTokenLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := newFakeUsers()
		users.set("wall", "secret")
		s, auth := newTestServer(t, func(*Config) {}), NewAuthenticator(users, secret, discardLog)
		RegisterLogin(s, auth)
		const path = loginPath + "?display=1"
		var login struct{ Token string }
		if err := json.Unmarshal(serveWithHeader(s, "POST", path, "Authorization", basic("wall:secret")).Body.Bytes(), &login); err != nil {
			t.Fatal(err)
		}
		short, err := auth.tokenFor(t.Context(), "wall")
		if err != nil {
			t.Fatal(err)
		}
		for name, header := range map[string]string{
			"root": basic("root:taosdata"), "a wrong password": basic("wall:wrong"),
			"a login token": "Taosd " + short, "a display token": "Taosd " + login.Token,
		} {
			if w := serveWithHeader(s, "POST", path, "Authorization", header); w.Code != http.StatusUnauthorized {
				t.Errorf("%s: got status %d, want 401", name, w.Code)
			}
		}
		time.Sleep(9 * 365 * 24 * time.Hour)
		if session, err := auth.checkToken(t.Context(), login.Token); err != nil || !session.Token {
			t.Errorf("after nine years: got %+v and %v", session, err)
		}
	})
}

func TestCrossOriginPostIsRefused(t *testing.T) {
	s := newTestServer(t, func(*Config) {})
	s.Handle("/write", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, c := range []struct {
		header, value string
		want          int
	}{
		{"User-Agent", "curl", 200},
		{"Origin", "http://example.com", 200},
		{"Origin", "http://example.com:3000", 403},
		{"Origin", "null", 403},
		{"Sec-Fetch-Site", "cross-site", 403},
	} {
		if w := serveWithHeader(s, "POST", "/write", c.header, c.value); w.Code != c.want {
			t.Errorf("%s: %s: got status %d, want %d", c.header, c.value, w.Code, c.want)
		}
	}
}

func TestPagesNeedNoReadiness(t *testing.T) {
	s := newTestServer(t, func(*Config) {})
	s.HandlePages(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.SetReady(func(context.Context) error { return errors.New("starting") })
	for path, want := range map[string]int{"/": 200, "/assets/main.js": 200, statusPath: 503} {
		if w := serveWithHeader(s, "GET", path, "Accept", "*/*"); w.Code != want {
			t.Errorf("%s: got status %d, want %d", path, w.Code, want)
		}
	}
}
