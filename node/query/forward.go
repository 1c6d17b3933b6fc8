package query

import (
	"context"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file sends a statement from the coordinator, the host that received it, to the leaders of
// vgroups, and serves it there. Each leader returns its share of the result, called a part.
// Engine.fetchPart tries the local replica, and forwards the request if another host leads the vgroup or
// the outcome is unknown.
//
// A write keeps its statement ID when it is resent, so it is applied at most once. If any attempt
// may have taken effect, the error must not report that the statement was not run.

// Handlers returns the handlers for RPCs from other hosts, by method name. Each call addresses
// a vgroup that this host leads.
func (e *Engine) Handlers() map[string]host.Handler {
	handlers := map[string]host.Handler{
		route.MethodPart: route.PartHandler(func(ctx context.Context, g id.Group, body []byte) (*route.Part, error) {
			r, err := route.DecodeRequest(body)
			if err != nil {
				return nil, err
			}
			r.Group, r.Time.Zone = g, e.router.SenderZone(r.Time.Zone)
			return e.runForwardedPart(ctx, r)
		}),
		ingest.MethodInsert:    route.PartHandler(e.writer.HandleInsert),
		host.MethodDefine:      route.PartHandler(e.handleDefine),
		route.MethodSuperTable: route.PartHandler(e.router.HandleSuperTable),
		MethodAlign:            e.handleAlign,
	}
	maps.Copy(handlers, e.backups.Handlers())
	return handlers
}

// forwardedAccount holds the memory of all parts that run for other hosts, because a request
// does not name its user. No user's name has a colon.
const forwardedAccount = ":forwarded"

// runForwardedPart calls runPart for another host, with a separate memory reservation.
func (e *Engine) runForwardedPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var err error
	if r.Share, err = e.memory.Begin(ctx, forwardedAccount, e.firstShare(len(r.Text)), end); err != nil {
		return nil, err
	}
	defer r.Share.Release()
	p, err := e.runPart(ctx, r)
	if abortErr := r.Share.Aborted(); err != nil && abortErr != nil {
		return nil, abortErr
	}
	return p, err
}

// fetchPart runs r on the leader of its vgroup. It tries the local replica first.
func (e *Engine) fetchPart(ctx context.Context, r *route.Request) (*route.Part, error) {
	p, err := e.runPart(ctx, r)
	if err == nil || !route.Forwardable(err) {
		return p, err
	}
	reservation := memory.Reservation{Share: r.Share}
	defer reservation.Release()
	if err := reservation.Need(ctx, 2*int64(pageBytes+len(r.Text))); err != nil { // twice: encoded and decoded
		return nil, err
	}
	if p, err = e.router.Forward(ctx, r.Group, route.MethodPart, r.Encode(), err); err != nil {
		return nil, err
	}
	return p, retainPart(ctx, &reservation, p)
}

// retainPart transfers the memory of p from reservation to the statement's share, so that it
// stays reserved after reservation is released.
func retainPart(ctx context.Context, reservation *memory.Reservation, p *route.Part) error {
	bytes := int64(p.Bytes())
	if err := reservation.Need(ctx, bytes); err != nil {
		return err
	}
	reservation.Keep(bytes)
	return nil
}

// fetchParts runs the same statement on several groups and returns their answers in
// order, or the first error.
func (e *Engine) fetchParts(ctx context.Context, r *route.Request, groups []id.Group) ([]*route.Part, error) {
	responses := make([]*route.Part, len(groups))
	errs := make([]error, len(groups))
	route.FanOut(len(groups), func(i int) {
		one := *r
		one.Group = groups[i]
		responses[i], errs[i] = e.fetchPart(ctx, &one)
	})
	if err := route.FirstError(errs); err != nil {
		return nil, partialWriteError(r, responses, err)
	}
	return responses, nil
}

// partialWriteError applies UnknownIfPartial to err if r is a write that has succeeded in some vgroups.
func partialWriteError(r *route.Request, responses []*route.Part, err error) error {
	return route.UnknownIfPartial(!r.ID.IsZero() && slices.ContainsFunc(responses, func(p *route.Part) bool { return p != nil }), err)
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
		return retryOnSchemaChange(func() (*route.Part, error) { return e.selectPart(ctx, v, r, q) })
	case *sql.Describe:
		return route.DescribePart(ctx, v, q.Table.Name)
	case *sql.Show:
		return e.showPart(ctx, v, q, r.Share)
	case *sql.CreateTable, *sql.CreateChildTables, *sql.DropTable:
		return retryOnSchemaChange(func() (*route.Part, error) { return e.tablesPart(ctx, v, r) })
	case sql.Change:
		return retryOnSchemaChange(func() (*route.Part, error) { return changePart(ctx, v, q.Target(), r) })
	case *sql.UndropOrPurge:
		return e.untrashPart(ctx, v, r, *q)
	}
	return nil, sql.Unsupported("forwarding of " + r.Text)
}
