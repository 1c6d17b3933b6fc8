package api

import (
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/web"
)

// This file holds what only web browsers need: static pages, a login with a token, and
// protection against cross-site request forgery (CSRF) and DNS rebinding.
// It keeps no state, and sets no cookies.

const (
	loginPath = "/api/v1/login"
	// loginLifetime is how long a token from loginPath is valid. It cannot be extended.
	loginLifetime = time.Hour
	// displayLifetime replaces it for a wall display, which must not need a visit until it is revoked.
	displayLifetime = 10 * 365 * 24 * time.Hour
)

// crossOrigin refuses a cross-origin POST from a browser. Such a request could
// carry a password that the browser has cached. Other clients lack the headers that it examines.
var crossOrigin = http.NewCrossOriginProtection()

// mayBeRebound reports whether r may come from a web page whose name was pointed to this machine
// (DNS rebinding). Such a request is local and has the page's own origin. Only its Host header reveals it.
func (s *Server) mayBeRebound(r *http.Request, conn *clientConn) bool {
	name := (&url.URL{Host: r.Host}).Hostname()
	address, _ := netip.ParseAddr(name) // invalid for a name
	if address.IsLoopback() || strings.EqualFold(name, "localhost") {
		return false
	}
	if hasOrigin(r) {
		return true
	}
	// Tools on a data host connect to its fqdn or to its address.
	own, _ := netip.ParseAddrPort(conn.LocalAddr().String())
	isOwnAddress := address.IsValid() && address == own.Addr()
	return !isOwnAddress && !strings.EqualFold(name, s.config.FQDN)
}

// hasOrigin reports whether r has the header that a browser adds to every POST and WebSocket.
func hasOrigin(r *http.Request) bool { return r.Header.Get("Origin") != "" }

// HandlePages registers h for the paths of the console and its manual. These are served even while the
// host is not ready, so that a page can show the reason. HandlePages must be called before Run.
func (s *Server) HandlePages(h http.Handler) { s.pages = h }

// HelpPath is the path of the manual.
const HelpPath = "/help"

func isPage(path string) bool {
	return path == "/" || path == HelpPath || strings.HasPrefix(path, web.Prefix) || strings.HasPrefix(path, "/images/")
}

// serveBrowser refuses a cross-origin request or serves a page. It reports whether it has responded.
// For a request of the console, it presets the challenge to Taosd, the scheme of tokens.
func (s *Server) serveBrowser(w http.ResponseWriter, r *http.Request) bool {
	if err := crossOrigin.Check(r); err != nil {
		http.Error(w, "request from another web site refused; a reverse proxy must preserve the Host header", http.StatusForbidden)
		return true
	}
	if s.pages != nil && isPage(r.URL.Path) {
		s.pages.ServeHTTP(w, r)
		return true
	}
	if r.Header.Get("X-Requested-With") == "tnode-console" {
		// A Basic challenge would open the browser's own password dialog over the login form.
		w.Header().Set("WWW-Authenticate", "Taosd")
	}
	return false
}

// RegisterLogin registers POST /api/v1/login, which exchanges a password for a token.
// Unlike TDengine's endpoints, it answers a wrong password with status 401.
func RegisterLogin(server *Server, auth *Authenticator) {
	server.Handle(loginPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			w.Header().Set("Allow", http.MethodPost)
			http.Error(w, "send a POST", http.StatusMethodNotAllowed)
			return
		}
		kind, lifetime := loginToken, loginLifetime
		if r.URL.Query().Get("display") == "1" {
			kind, lifetime = displayToken, displayLifetime
		}
		token, err := auth.logIn(r, kind, lifetime)
		if err != nil {
			f := Describe(err)
			if !errors.Is(err, ErrOverloaded) {
				f.Status = http.StatusUnauthorized
				SetChallenge(w)
			}
			writeFailure(w, r, f)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		writeJSON(w, map[string]any{"token": token, "expires_in": lifetime.Seconds()})
	}))
}

// logIn checks the password in r, and issues a token.
func (a *Authenticator) logIn(r *http.Request, kind tokenKind, lifetime time.Duration) (string, error) {
	s, err := a.Authenticate(r)
	if err != nil {
		return "", err
	}
	return a.issueToken(r.Context(), s, kind, lifetime)
}
