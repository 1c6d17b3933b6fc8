package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/internal/notify"
)

// This file implements both ends of administrative requests. The HTTP port may be open to the network,
// so they need a token, which the server writes into its data directory at each start. Only
// root and the directory's owner can read it, and they could delete the votes anyway.

const (
	tokenFile             = "admin.token"
	adminTimeout          = notify.TestTimeout + 5*time.Second
	maxAdminResponseBytes = 1 << 20
)

// withAdmin extends public by handlers that need the token, given by their patterns. If the token
// cannot be written, no client knows it, and the arbitrator still votes.
func withAdmin(public http.Handler, admin map[string]http.HandlerFunc, dataDir string, log *slog.Logger) http.Handler {
	token, file := rand.Text(), filepath.Join(dataDir, tokenFile)
	os.Remove(file) // an existing file would keep its mode
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		log.Warn("cannot write the token; the commands forget and alerts are unavailable until a restart", "err", err)
	}

	mux := http.NewServeMux()
	mux.Handle("/", public)
	for pattern, handler := range admin {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
				http.Error(w, "wrong token: --data-dir must be the directory of this arbitrator", http.StatusForbidden)
				return
			}
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(adminTimeout)) // fails only if the client has disconnected
			handler(w, r)
		})
	}
	return mux
}

// callAdmin sends a request with the token to the running arbitrator, and returns the response body.
func callAdmin(ctx context.Context, conf config, method, path string, body []byte) ([]byte, error) {
	token, err := os.ReadFile(filepath.Join(conf.dataDir, tokenFile))
	if err != nil {
		return nil, fmt.Errorf("%w: run this on the arbitrator's machine, as root or as the owner of its --data-dir", err)
	}

	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+conf.http+path, bytes.NewReader(body))
	if err != nil {
		return nil, usageError("http %q: %w", conf.http, err)
	}
	req.Header.Set("Authorization", "Bearer "+string(token))

	resp, err := new(http.Transport).RoundTrip(req) // the token must not pass through a proxy
	if err != nil {
		return nil, cli.Exit(fmt.Errorf("no response from the arbitrator at %s: %w", conf.http, err), exitUnreachable)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, cli.Exit(errorText(resp), exitFailed)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxAdminResponseBytes))
}
