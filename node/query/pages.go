package query

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file carries the fragments of a query (see package plan) to the leaders of the vgroups, and
// runs them there. Each page is a separate request. So maxRetryWaitTime bounds the wait for one page
// and not the whole query, and a change of leader repeats at most one page.

// maxPageDuration is how long a leader works on one page.
const maxPageDuration = time.Second

// open returns a function that fetches pages for each vgroup with matching tables.
func (s *selection) open(
	db meta.Database, t *plan.Table, r route.PageRequest, leaf *exec.Leaf, missing missingColumns,
) (fetches []exec.Fetch) {
	names := leaf.Names
	if !t.Super {
		names = []string{t.Name.Name}
	}
	groups := db.Groups
	if names != nil {
		wanted := map[id.Group]bool{}
		for _, name := range names {
			wanted[route.ShardOf(name, db.Groups)] = true
		}
		groups = slices.DeleteFunc(slices.Clone(groups), func(g id.Group) bool { return !wanted[g] })
	} else if leaf.Aggregation != nil && leaf.TagMatches == nil {
		r.Slices = s.slicesFor(groups)
	}
	fragment := r.Fragment
	for _, g := range groups {
		r.Fragment = withNulls(fragment, missing[g])
		if leaf.Reducer != nil {
			r.Sampling = s.sampling.In(g, db.Groups)
		}
		for r.Slice = range r.Slices {
			fetches = append(fetches, s.fetcher(db, g, r))
		}
	}
	return fetches
}

// minSliceTables is the least number of tables for which another core is worth a request.
const minSliceTables = 64

// slicesFor returns into how many concurrent requests the aggregation of each vgroup is divided, so
// that a few vgroups can use many cores.
func (e *Engine) slicesFor(groups []id.Group) int {
	v, ok := e.cluster.Vnode(groups[0])
	if !ok {
		return 1
	}
	tables, _ := v.Counts()
	return max(1, min(e.cpu.Slots()/len(groups), tables/minSliceTables, route.MaxSlices))
}

func (s *selection) pageRequest(fragment *sql.Select) route.PageRequest {
	return route.PageRequest{
		Fragment: fragment, Time: s.env.Time, User: s.env.User, Database: s.env.Database,
		Duration: min(s.config.PageDuration, s.config.MaxWait/8), Slices: 1,
		TagHint: s.tagHint,
	}
}

// fetcher returns the function that fetches the pages of a request from the leader of g.
func (s *selection) fetcher(db meta.Database, g id.Group, first route.PageRequest) exec.Fetch {
	horizon := s.horizons.of(g, &first)
	return func(ctx context.Context, m *alloc.Allocator, after *route.Position, bytes int) (_ *route.Page, err error) {
		defer recoverQuery(s.log, &err)
		defer alloc.Recover(&err)

		r := first
		r.After, r.Bytes = after, min(bytes, s.config.PageBytes)
		if after != nil {
			r.Schema = 0 // a later ALTER matters only if it changes the columns of the pages
		}

		ctx, cancel := s.WithMaxWait(ctx)
		defer cancel()
		p, err := s.fetchAtHorizon(ctx, m, g, &r, horizon)
		if route.IsSuperseded(err) && s.running.pins.has(db.Groups) {
			r.After = &route.Position{Time: math.MinInt64} // the start, as a continuation
			p, err = s.fetchAtHorizon(ctx, m, g, &r, horizon)
		}
		if err == nil {
			s.running.pins.add(db.Groups)
			s.running.rowsRead.Add(p.RowsRead)
		}
		return p, err
	}
}

// horizons makes all scans of one table in a plan, such as the branches of a UNION, see the same child
// tables with the same tags. See route.TableSet. It is safe for concurrent use.
type horizons struct {
	oneScan bool     // the slices of a single scan have no tables in common, so they need not agree
	byScope sync.Map // horizonScope to *atomic.Uint64, which is zero until the first page arrives
}

type horizonScope struct {
	group id.Group
	table string
	slice int
}

// of returns the horizon for the pages of r in g.
func (h *horizons) of(g id.Group, r *route.PageRequest) *atomic.Uint64 {
	scope := horizonScope{group: g, table: r.Fragment.From.Table.Name}
	if h.oneScan {
		scope.slice = r.Slice
	}
	horizon, _ := h.byScope.LoadOrStore(scope, new(atomic.Uint64))
	return horizon.(*atomic.Uint64)
}

// fetchAtHorizon is fetchPage at a shared horizon. Of concurrent first pages, the fastest sets the
// horizon, and those with another one are fetched again.
func (s *selection) fetchAtHorizon(
	ctx context.Context, m *alloc.Allocator, g id.Group, r *route.PageRequest, horizon *atomic.Uint64,
) (*route.Page, error) {
	r.Horizon = horizon.Load()
	p, err := s.fetchPage(ctx, m, g, r)
	if err != nil || r.Horizon != 0 {
		return p, err
	}

	horizon.CompareAndSwap(0, p.Horizon)
	r.Horizon = horizon.Load()
	if r.Horizon == p.Horizon {
		return p, nil
	}
	return s.fetchPage(ctx, m, g, r)
}

// fetchPage runs r on the leader of g. It tries the local replica first.
func (s *selection) fetchPage(ctx context.Context, m *alloc.Allocator, g id.Group, r *route.PageRequest) (*route.Page, error) {
	return route.LocalFirst(
		func() (*route.Page, error) { return s.localPage(ctx, m, g, r) },
		func(localErr error) (*route.Page, error) {
			if errors.Is(localErr, context.Canceled) && ctx.Err() != nil {
				return nil, localErr
			}
			return s.forwardPage(ctx, m, g, r)
		})
}

// forwardPage sends r to the leader of g.
func (s *selection) forwardPage(ctx context.Context, m *alloc.Allocator, g id.Group, r *route.PageRequest) (*route.Page, error) {
	buffers := m.Fork(ctx)
	defer buffers.Release()
	buffers.Charge(2 * int64(r.Bytes+s.running.textBytes)) // twice: encoded and decoded
	r.Rules = s.router.ZoneRules(r.Time.Zone)
	request := r.Encode()
	leave, err := s.enterForwarding(ctx, s.session.Account())
	if err != nil {
		return nil, err
	}
	defer leave()
	response, err := s.cluster.Forward(ctx, g, route.MethodPage, request)
	if err != nil {
		return nil, err
	}
	p, err := route.DecodePage(response)
	if err != nil {
		return nil, err
	}
	buffers.Release()
	m.Charge(alloc.Size[col.Values](len(p.Columns)) + int64(len(response)))
	return p, nil
}

// handlePage serves route.MethodPage.
func (e *Engine) handlePage(ctx context.Context, g id.Group, body []byte) (*route.Page, error) {
	user := route.PageRequestUser(body)
	ctx = e.cpu.Begin(ctx, user)
	return withShare(ctx, e, forwardedAccount+user, len(body), func(ctx context.Context, share *memory.Share) (_ *route.Page, err error) {
		defer recoverQuery(e.log, &err)
		defer alloc.Recover(&err)
		if err := cpu.Yield(ctx); err != nil {
			return nil, err
		}
		r, err := route.DecodePageRequest(body)
		if err != nil {
			return nil, err
		}
		r.Time.Zone = e.router.SenderZone(r.Time.Zone)
		if r.After != nil { // the query is not a short one
			cpu.AddUsed(ctx, r.Duration)
		}
		cpu.Release(ctx)
		return e.localPage(ctx, alloc.From(ctx, share), g, r)
	})
}

// localPage runs r on this host's replica, which must lead its group. It allocates the page from m.
func (e *Engine) localPage(ctx context.Context, m *alloc.Allocator, g id.Group, r *route.PageRequest) (*route.Page, error) {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	// Both forms of read confirm leadership and wait for all acknowledged writes.
	read := v.Read
	if r.After != nil { // a query finishes on its original vgroups, even after a split
		read = v.ReadIgnoringSeal
	}
	if err := read(ctx); err != nil {
		return nil, err
	}
	planMemory := m.Fork(ctx)
	defer planMemory.Release()
	env := &expr.Env{Time: r.Time, User: r.User, Database: r.Database, Memory: planMemory, Cancelled: exec.CancelCheck(ctx)}
	if r.Fragment.From.Table == presenceTable {
		p, err := presencePage(ctx, m, v, env, r)
		return p, causeOr(ctx, err)
	}
	if r.Fragment.From.Table.Database == sql.InformationSchema {
		p, err := catalogPage(ctx, m, v, env, r)
		return p, causeOr(ctx, err)
	}
	env.Precision, env.Time.FixedDays = v.Precision(), true
	env.Time.Reading = sql.ReadAsStored // the coordinator has accepted the constants
	return RetryOnSchemaChange(func() (*route.Page, error) { return tablePage(ctx, m, v, env, r) })
}

// tablePage compiles a fragment with the current schema of its table, and runs it.
func tablePage(ctx context.Context, m *alloc.Allocator, v *vnode.Vnode, env *expr.Env, r *route.PageRequest) (*route.Page, error) {
	src, err := sourceOf(v, r.Fragment.From.Table.Name)
	if r.Schema != 0 && (err != nil || r.Schema != src.declaration().Fingerprint()) {
		return nil, fault.ErrSchemaChanged
	}
	if err != nil {
		return nil, err
	}

	schema := src.declaration()
	if r.Merged != nil {
		schema = *r.Merged
	}
	leaf, err := plan.Leaf(r.Fragment, r.Groups, env, schema)
	if err != nil { // the coordinator has compiled the same fragment
		return nil, causeOr(ctx, fault.ErrSchemaChanged)
	}

	if r.Merged != nil {
		if err := leaf.Bind(r.Fragment.From.Table.Database, src.Schema); err != nil {
			return nil, err
		}
	}
	if r.Sampling != nil {
		if err := samples.Attach(env.Memory, leaf, *r.Sampling, env.Precision); err != nil {
			return nil, err
		}
	}

	return leaf.Page(ctx, m, exec.Source(*src), r)
}
