package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file takes a statement from the coordinator, the host that received it, to the leaders of
// its vgroups. The result from one vgroup is called a part. FetchPart obtains it in two steps:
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

// FetchPart runs r on the leader of its vgroup. It tries the local replica first.
func (e *Engine) FetchPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	return route.LocalFirst(
		func() (*route.Part, error) { return e.runPart(ctx, r) },
		func(localErr error) (*route.Part, error) { return e.forwardPart(ctx, r, localErr) })
}

// forwardPart sends r to the leader of its vgroup, after the local attempt has failed with localErr.
func (e *Engine) forwardPart(ctx context.Context, r *route.Request, localErr error) (*route.Part, error) {
	r.Rules = e.router.ZoneRules(r.Time.Zone)
	if r.Share == nil {
		return e.router.Forward(ctx, r.Group, route.MethodPart, r.Encode(), localErr)
	}
	buffers := 2 * int64(exec.PageBytes+len(r.Text)) // twice: encoded and decoded
	if err := r.Share.Take(ctx, buffers); err != nil {
		return nil, err
	}
	defer r.Share.Return(buffers)
	leave, err := e.enterForwarding(ctx, r.Account)
	if err != nil {
		return nil, err
	}
	defer leave()
	p, err := e.router.Forward(ctx, r.Group, route.MethodPart, r.Encode(), localErr)
	if err != nil {
		return nil, err
	}
	return p, r.Share.Take(ctx, int64(p.Bytes()))
}

// maxForwardedReads bounds the requests that the queries of a host have sent to others. A connection
// carries 512 calls at a time, and writes need the rest.
const maxForwardedReads = 128

// enterForwarding waits until an account may send a further read to another host.
func (e *Engine) enterForwarding(ctx context.Context, account string) (leave func(), err error) {
	cpu.Release(ctx)
	return access.Enter(ctx, e.forwarding, access.Session{User: account}, 1, "queries of other hosts")
}

// FetchParts runs the same statement on several vgroups and returns their parts in
// order, or the most severe error.
func (e *Engine) FetchParts(ctx context.Context, r *route.Request, groups []id.Group) ([]*route.Part, error) {
	parts := make([]*route.Part, len(groups))
	errs := make([]error, len(groups))
	cpu.Release(ctx)
	route.FanOut(len(groups), func(i int) {
		ctx := cpu.Fork(ctx)
		defer cpu.Release(ctx)
		one := *r
		one.Group = groups[i]
		parts[i], errs[i] = e.FetchPart(ctx, &one)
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

// forwardedAccount is the account that is charged for the memory of forwarded requests, followed by the
// user if the request names one. It differs from that user's account, whose queries may be waiting for
// the other host while they hold all that it may have. No user's name has a colon.
const forwardedAccount = "forwarded:"

// runForwardedPart calls runPart for another host, with a separate memory reservation.
func (e *Engine) runForwardedPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	account := forwardedAccount + rpc.WriterOf(ctx)
	return withShare(ctx, e, account, len(r.Text), func(ctx context.Context, share *memory.Share) (*route.Part, error) {
		r.Share = share
		return e.runPart(ctx, r)
	})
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
	if h := e.partHandlers[kindOf(r.Parsed)]; h != nil {
		return h(ctx, v, r)
	}
	switch q := r.Parsed.(type) {
	case *sql.Describe:
		return route.DescribePart(ctx, v, q.Table.Name)
	case *sql.Show:
		return e.showPart(ctx, v, q, r.Share)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return RetryOnSchemaChange(func() (*route.Part, error) { return e.tablesPart(ctx, v, r) })
	case sql.Change:
		return RetryOnSchemaChange(func() (*route.Part, error) { return e.changePart(ctx, v, q.Target(), r) })
	}
	return nil, sql.Unsupported("forwarding of " + r.Text)
}
