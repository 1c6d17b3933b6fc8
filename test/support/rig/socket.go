package rig

import (
	"context"
	"net"
	"net/http"

	"github.com/tarbitrator/tarbitrator/node/api"
)

// OverSocket returns an HTTP client that connects to the Unix socket of a data host, whatever the URL.
func (r *Rig) OverSocket(name string) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return api.DialSocket(ctx, r.DataDir(name)) },
	}}
}
