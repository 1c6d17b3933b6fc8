package api

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// AlertTestPath is the endpoint of tnode alerts. It takes a list of notify.Target and returns a list
// of notify.Result, both as JSON.
const AlertTestPath = "/api/v1/alerts/test"

// RegisterAlertTest registers AlertTestPath. It serves only root on the Unix socket, because a
// request makes the hosts connect to any address.
func RegisterAlertTest(server *Server, auth *Authenticator, test func(context.Context, []notify.Target) []notify.Result) {
	server.Handle(AlertTestPath, auth.guard(http.MethodPost, func(w http.ResponseWriter, r *http.Request, s access.Session) error {
		if err := requireLocalRoot(r, s); err != nil {
			return err
		}
		targets, err := notify.ReadTargets(r.Body)
		if err != nil {
			return &outcome.CodedError{Code: errcode.Unreadable, Text: err.Error()}
		}
		w.Header().Set("Content-Type", "application/octet-stream") // see client.Post
		return json.NewEncoder(w).Encode(test(r.Context(), targets))
	}))
}
