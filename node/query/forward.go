package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file takes a statement from the coordinator, the host that received it, to the leaders of
// its vgroups. The result from one vgroup is called a part. fetchPart obtains it in two steps:
//
//  1. It calls runPart on the local replica.
//  2. If that replica cannot serve the request, or the outcome is unknown, it forwards the request
//     to the leader. There, runForwardedPart calls runPart.
//
// A write keeps its statement ID when it is resent, so it is applied at most once. If any attempt
// may have taken effect, the error must not report that the statement was not run.
//
// The file keeps no state. Request.Share is the memory reserved for the statement on this host.
// The coordinator and a remote leader each reserve and release their own.

// fetchPart runs r on the leader of its vgroup. It tries the local replica first.
func (e *Engine) fetchPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	p, err := e.runPart(ctx, r)
	if err == nil || !route.Forwardable(err) {
		return p, err
	}
	reservation := memory.Reservation{Share: r.Share}
	defer reservation.Release()
	if err := reservation.GrowTo(ctx, 2*int64(exec.PageBytes+len(r.Text))); err != nil { // twice: encoded and decoded
		return nil, err
	}
	if p, err = e.router.Forward(ctx, r.Group, route.MethodPart, r.Encode(), err); err != nil {
		return nil, err
	}
	return p, retainPart(ctx, &reservation, p)
}

// retainPart transfers the memory of p from reservation to the statement's Share, so that it
// stays reserved after reservation is released.
func retainPart(ctx context.Context, reservation *memory.Reservation, p *route.Part) error {
	bytes := int64(p.Bytes())
	if err := reservation.GrowTo(ctx, bytes); err != nil {
		return err
	}
	reservation.TransferToShare(bytes)
	return nil
}

// fetchParts runs the same statement on several vgroups and returns their parts in
// order, or the most severe error.
func (e *Engine) fetchParts(ctx context.Context, r *route.Request, groups []id.Group) ([]*route.Part, error) {
	parts := make([]*route.Part, len(groups))
	errs := make([]error, len(groups))
	route.FanOut(len(groups), func(i int) {
		one := *r
		one.Group = groups[i]
		parts[i], errs[i] = e.fetchPart(ctx, &one)
	})
	if err := route.MostSevere(errs); err != nil {
		return nil, partialWriteError(r, parts, err)
	}
	return parts, nil
}

// partialWriteError applies UnknownIfPartial to err if r is a write that has succeeded in some vgroups.
func partialWriteError(r *route.Request, parts []*route.Part, err error) error {
	return route.UnknownIfPartial(!r.ID.IsZero() && slices.ContainsFunc(parts, func(p *route.Part) bool { return p != nil }), err)
}

// forwardedAccount is the account that is charged for the memory of forwarded requests, because a
// request does not name its user. No user's name has a colon.
const forwardedAccount = ":forwarded"

// runForwardedPart calls runPart for another host, with a separate memory reservation.
func (e *Engine) runForwardedPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	return withForwardedShare(ctx, e, len(r.Text), func(ctx context.Context, share *memory.Share) (*route.Part, error) {
		r.Share = share
		return e.runPart(ctx, r)
	})
}

// withForwardedShare runs a request from another host, whose statement is textBytes long.
func withForwardedShare[T any](ctx context.Context, e *Engine, textBytes int, run func(context.Context, *memory.Share) (*T, error)) (*T, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	share, err := e.memory.Begin(ctx, forwardedAccount, e.firstShare(textBytes), end)
	if err != nil {
		return nil, err
	}
	defer share.Release()
	result, err := run(ctx, share)
	if abortErr := share.Aborted(); err != nil && abortErr != nil {
		return nil, abortErr
	}
	return result, err
}

// runPart runs a request on this host's replica.
func (e *Engine) runPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	v, ok := e.cluster.Vnode(r.Group)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if r.Parsed == nil {
		var err error
		if r.Parsed, err = sql.Parse(r.Text); err != nil {
			return nil, err
		}
	}
	switch q := r.Parsed.(type) {
	case *sql.Select:
		return nil, &sql.Error{Code: sql.CodeNotSupported, Text: "the master of this table runs a newer version, with another protocol for queries: finish the upgrade of all hosts"}
	case *sql.Describe:
		return route.DescribePart(ctx, v, q.Table.Name)
	case *sql.Show:
		return e.showPart(ctx, v, q, r.Share)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return retryOnSchemaChange(func() (*route.Part, error) { return e.tablesPart(ctx, v, r) })
	case sql.Change:
		return retryOnSchemaChange(func() (*route.Part, error) { return changePart(ctx, v, q.Target(), r) })
	case *sql.UndropOrPurge:
		return e.undropOrPurgePart(ctx, v, r, *q)
	}
	return nil, sql.Unsupported("forwarding of " + r.Text)
}
