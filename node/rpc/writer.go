package rpc

import (
	"context"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file passes the client of a write along with its calls. node/host uses it to enforce new
// access rules, and the leader to charge the client's account.

// A Writer is the client of a write, with the View in which its request was authorized.
type Writer struct {
	User  string
	Token meta.Token // zero if the client has not logged in with one
	View  *meta.View
}

type (
	writerKey        struct{} // for the Writer of a write that this host coordinates
	forwardedUserKey struct{} // for the user of a write from another host
)

// WithWriter marks the requests that Host.Forward sends with the returned context as writes of a user.
// v must not be newer than the View that authorizes them.
func WithWriter(ctx context.Context, v *meta.View, user string, token meta.Token) context.Context {
	return context.WithValue(ctx, writerKey{}, Writer{user, token, v})
}

// LocalWriter returns the arguments of WithWriter, if it was called on this host.
func LocalWriter(ctx context.Context) (Writer, bool) {
	w, ok := ctx.Value(writerKey{}).(Writer)
	return w, ok
}

// WithForwardedUser returns the context for the handler of a write that another host has forwarded.
func WithForwardedUser(ctx context.Context, user string) context.Context {
	return context.WithValue(ctx, forwardedUserKey{}, user)
}

// WriterOf returns the user that was given to WithWriter, on this host or the forwarding one, or "".
func WriterOf(ctx context.Context) string {
	if w, ok := LocalWriter(ctx); ok {
		return w.User
	}
	user, _ := ctx.Value(forwardedUserKey{}).(string)
	return user
}
