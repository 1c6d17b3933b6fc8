package vnode

import (
	"cmp"
	"context"
)

// Scrub reads everything that this replica has on its disk and checks it. After each piece rest is
// called with its bytes: how long it takes is how gentle the scrub is.
//
// What it finds is no error: Run repairs it, and Damage tells of it until then. An error says
// why not all was read: ctx, ErrClosed, ErrReplaced, or what kept it from reading.
func (v *Vnode) Scrub(ctx context.Context, rest func(ctx context.Context, bytes int) error) error {
	return v.withState(ctx, func(ctx context.Context, s *state) error {
		err := s.store.Scrub(func(bytes int) error { return cmp.Or(rest(ctx, bytes), context.Cause(ctx)) })
		return cmp.Or(context.Cause(ctx), err)
	})
}
