package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file ends a login token before its expiry. The metadata records that (meta.Logouts), so every host refuses
// the token, also after a restart.

const (
	logoutPath = "/api/v1/logout"
	// logoutTimeout outlasts an election, and ends before the console stops waiting.
	logoutTimeout = 10 * time.Second
	// maxLogoutsInProgress keeps an account that logs in and out in a loop from filling the queue of the mnode.
	maxLogoutsInProgress = 8
)

// Logouts stores the tokens that have been logged out. *host.Host implements it.
type Logouts interface {
	View() *meta.View
	// Exec returns once all reachable hosts enforce the command.
	Exec(context.Context, command.Command) error
}

// RegisterLogout registers POST /api/v1/logout, which ends the token in the request's Authorization header, and makes
// auth refuse such tokens. Status 200 and 401 both mean that the token is invalid. It must be called before Server.Run.
func RegisterLogout(server *Server, auth *Authenticator, logouts Logouts) {
	auth.logouts = logouts
	gate := memory.NewGate(maxLogoutsInProgress)
	server.Handle(logoutPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			w.Header().Set("Allow", http.MethodPost)
			http.Error(w, "send a POST", http.StatusMethodNotAllowed)
			return
		}
		err := auth.logOut(r, gate)
		if err == nil {
			writeJSON(w, struct{}{})
			return
		}

		f := Describe(err)
		f.Status = http.StatusServiceUnavailable
		if errors.Is(err, ErrAuthScheme) || errors.Is(err, ErrAuthFailed) {
			f.Status = http.StatusUnauthorized
			SetChallenge(w)
		}
		writeFailure(w, r, f)
	}))
}

// logOut ends the token of r. It needs only a correct MAC: a token that is refused for the moment, because of
// a clock or a grant, could otherwise become valid again.
func (a *Authenticator) logOut(r *http.Request, gate *memory.Gate) error {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Taosd") {
		return fmt.Errorf("%w: send the token to end, as Authorization: Taosd TOKEN", ErrAuthScheme)
	}
	id, account, err := a.verifyToken(strings.TrimSpace(token))
	if err != nil || a.isLoggedOut(id) {
		a.logRefusedToken(r.Context(), account.Name, "invalid or revoked")
		return ErrAuthFailed
	}

	s, err := beginSession(r, access.Session{User: id.User}, nil)
	if err != nil {
		return err
	}

	// People close the browser right after they log out.
	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(r.Context()), logoutTimeout, outcome.ErrWaitTimeout)
	defer cancel()
	err = access.WithGate(ctx, gate, s, "logouts", func() error { return a.logouts.Exec(ctx, command.LogOut{Token: id}) })
	if a.isLoggedOut(id) { // even if another host does not know it yet
		a.logFor(s.User).Info("token logged out", "user", s.User, "from", s.Address, "display", id.Display)
	}
	if outcome.MayHaveTakenEffect(err) { // its text advises a retry, and the browser has dropped the token
		return &outcome.CodedError{Code: outcome.Coded(err).Code, Text: "no master has answered in time"}
	}
	return err
}

func (a *Authenticator) logoutsOf(owner meta.TokenOwner) meta.Logouts {
	if a.logouts == nil {
		return meta.Logouts{}
	}
	return a.logouts.View().LogoutsOf(owner)
}

func (a *Authenticator) isLoggedOut(id meta.Token) bool {
	return a.logoutsOf(id.TokenOwner).Covers(id.TokenID)
}
