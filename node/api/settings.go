package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/outcome"
)

const (
	settingsPath           = "/api/v1/settings/"
	maxSettingRequestBytes = 1 << 20
)

// Settings reads and changes any cluster setting. *settings.Service implements it.
type Settings interface {
	Get(ctx context.Context, name string) (string, error)
	Set(ctx context.Context, s access.Session, name string, change client.SettingChange) error
}

// RegisterSettings registers these endpoints, which serve only root on the Unix socket:
//
//	GET  /api/v1/settings/NAME   returns the value, even a secret one
//	POST /api/v1/settings/NAME   applies the client.SettingChange in the body
func RegisterSettings(server *Server, auth *Authenticator, settings Settings) {
	serve := func(w http.ResponseWriter, r *http.Request, s access.Session) error {
		return serveSetting(w, r, s, settings)
	}
	server.Handle(settingsPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := http.MethodGet
		if r.Method != method {
			method = http.MethodPost
		}
		auth.guard(method, serve).ServeHTTP(w, r)
	}))
}

func serveSetting(w http.ResponseWriter, r *http.Request, s access.Session, settings Settings) error {
	if err := requireLocalRoot(r, s); err != nil {
		return err
	}
	name := strings.TrimPrefix(r.URL.Path, settingsPath)
	w.Header().Set("Content-Type", "application/octet-stream")
	if r.Method == http.MethodGet {
		value, err := settings.Get(r.Context(), name)
		if err == nil {
			io.WriteString(w, value) //nolint:errcheck // the client has gone
		}
		return err
	}
	var change client.SettingChange
	if err := json.NewDecoder(io.LimitReader(r.Body, maxSettingRequestBytes)).Decode(&change); err != nil {
		return &outcome.CodedError{Code: errcode.Unreadable, Text: "read the new value: " + err.Error()}
	}
	return settings.Set(r.Context(), s, name, change)
}

// requireLocalRoot rejects all requests but those of root on the Unix socket.
func requireLocalRoot(r *http.Request, s access.Session) error {
	if !overSocket(r.Context()) || s.User != superUser {
		return &outcome.CodedError{Code: errcode.Denied, Text: "Permission denied: run this command on a data host, as the machine's root"}
	}
	return nil
}
