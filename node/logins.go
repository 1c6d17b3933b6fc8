package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file carries verified logins between the data hosts (node/api/verified.go). Each host keeps one
// long poll open at every other host. A login thus arrives at once, and an idle cluster sends nothing.
//
// The calls use the direct connection between two hosts. Its keys are ephemeral, so neither the
// cluster's secret nor a backup decrypts recorded traffic.

// methodLogins waits for the logins that a host has recorded after a cursor.
const methodLogins rpc.Direct[api.LoginCursor, api.SharedLogins] = "logins.await"

// loginBackoff gives the pause between two calls. Its minimum batches the logins of a burst.
var loginBackoff = rate.Backoff{Min: 20 * time.Millisecond, Max: time.Second}

// A loginExchange connects the Authenticator of this host to those of the others.
type loginExchange struct {
	auth *api.Authenticator
	host *host.Host
	net  *peer.Net
}

// run follows the metadata until ctx ends. It polls each other data host, and removes revoked logins.
func (e *loginExchange) run(ctx context.Context) error {
	polls := map[id.UUID]func(){} // the values stop the polls
	for ctx.Err() == nil {
		changed := e.host.Watch()
		e.auth.ForgetRevoked()

		others := e.otherHosts()
		for _, u := range others {
			if polls[u] == nil {
				polls[u] = loop.Go(ctx, func(ctx context.Context) { e.poll(ctx, u) })
			}
		}
		for u, stop := range polls {
			if !slices.Contains(others, u) {
				stop()
				delete(polls, u)
			}
		}

		select {
		case <-changed:
		case <-ctx.Done():
		}
	}

	for _, stop := range polls {
		stop()
	}
	return nil
}

// otherHosts returns the other data hosts that have joined, whether or not they are connected.
func (e *loginExchange) otherHosts() (list []id.UUID) {
	for _, d := range e.host.View().CurrentDnodes() {
		if !d.UUID.IsZero() && d.UUID != e.host.Self() {
			list = append(list, d.UUID)
		}
	}
	return list
}

// poll adopts the logins of one host until ctx ends. It does not report a failed call: that host is
// offline, which has its own alarm.
func (e *loginExchange) poll(ctx context.Context, from id.UUID) {
	var cursor api.LoginCursor
	var pause time.Duration
	for loop.Pause(ctx, pause) == nil {
		pause = loginBackoff.Next(pause)
		logins, err := methodLogins.Call(ctx, e.net.Call, from, cursor)
		if err == nil && e.auth.AdoptLogins(logins) {
			cursor, pause = logins.Cursor, loginBackoff.Min
		}
	}
}

// serve is the handler of methodLogins. The cluster's secret is not enough to call it, because a
// dropped host still has that. The check follows the wait, during which the caller may be dropped.
func (e *loginExchange) serve(ctx context.Context, from id.UUID, request []byte) ([]byte, error) {
	_, await := methodLogins.Serve(e.auth.AwaitLogins)
	response, err := await(ctx, from, request)
	if !slices.Contains(e.otherHosts(), from) {
		return nil, errors.New("share logins: the caller is not a data host of this cluster")
	}
	return response, err
}
